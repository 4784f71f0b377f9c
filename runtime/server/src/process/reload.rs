//! What a running node takes over from a configuration that was read again: `[log]` and `[limits]`. Everything else that
//! changed is named, and waits for a restart.

use std::rc::Rc;

use quorate_console::{info, warn};

use super::{clients_max, logging};
use crate::config::{Sections, Settings};
use crate::driver::Host;

/// Sections that take effect at once.
const RELOADED: [&str; 2] = ["log", "limits"];

/// Takes over what can be taken over, and says what was and what was not. `running` is what the node runs on.
pub(super) fn apply(running: &mut Settings, new: Settings, host: &Rc<Host>) {
    let (changed, waiting) = changes(running, &new);
    let limits = &new.sections.limits;
    host.set_clients_max(clients_max(limits.max_clients));
    host.set_limits(new.session, limits.waiting.bytes(), limits.peer_buffer.bytes());
    logging::change(&new.sections.log);
    running.sections.log = new.sections.log;
    running.sections.limits = new.sections.limits;
    match changed.as_slice() {
        [] => info!(ev = "config.reload", "the configuration was read again; nothing in [log] or [limits] has changed"),
        changed => info!(ev = "config.reload", "the configuration was read again; changed: {}", changed.join(", ")),
    }
    if !waiting.is_empty() {
        warn!(ev = "config.reload", "needs a restart: {}", waiting.join(", "));
    }
}

/// Which keys differ: those that take effect at once, and those that need a restart.
fn changes(running: &Settings, new: &Settings) -> (Vec<String>, Vec<String>) {
    let differs = |(section, key, _): &&(&str, &str, &str)| {
        running.sections.show(section, key) != new.sections.show(section, key)
    };
    let (changed, mut waiting): (Vec<_>, Vec<_>) =
        Sections::KEYS.iter().filter(differs).partition(|(section, ..)| RELOADED.contains(section));
    let name = |keys: Vec<&(&str, &str, &str)>| -> Vec<String> {
        keys.into_iter().map(|(section, key, _)| format!("{section}.{key}")).collect()
    };
    let mut waiting = name(std::mem::take(&mut waiting));
    for (what, is_same) in [
        ("[[member]]", running.members == new.members),
        ("members, partitions or keyspaces", running.founding == new.founding),
        ("the password in auth.password_file", running.password == new.password),
        ("the token in auth.admin_token_file", running.admin_token == new.admin_token),
        ("the secret in cluster.secret_file", running.secret == new.secret),
    ] {
        if !is_same {
            waiting.push(what.to_owned());
        }
    }
    (name(changed), waiting)
}
