//! Configuration reload: applies changes to `[log]` and `[limits]` to a running node. Any other change is logged and
//! takes effect at the next restart.

use std::rc::Rc;

use quorate_console::{info, warn};

use super::{clients_max, logging};
use crate::config::{Sections, Settings};
use crate::driver::Host;

/// The sections that take effect without a restart.
const RELOADABLE_SECTIONS: [&str; 2] = ["log", "limits"];

/// Applies the reloadable settings of `new`, updates `running` to match, and logs which changes were applied and which
/// need a restart.
pub(super) fn apply(running: &mut Settings, new: Settings, host: &Rc<Host>) {
    let (changed, needs_restart) = changes(running, &new);
    let limits = &new.sections.limits;
    host.set_clients_max(clients_max(limits.max_clients));
    host.set_limits(new.session, limits.waiting.bytes(), limits.peer_buffer.bytes());
    logging::reconfigure(&new.sections.log);
    running.sections.log = new.sections.log;
    running.sections.limits = new.sections.limits;
    match changed.as_slice() {
        [] => info!(ev = "config.reload", "configuration reloaded; no changes in [log] or [limits]"),
        changed => info!(ev = "config.reload", "configuration reloaded; changed: {}", changed.join(", ")),
    }
    if !needs_restart.is_empty() {
        warn!(ev = "config.reload", "these changes need a restart: {}", needs_restart.join(", "));
    }
}

/// Returns the keys that differ: first those that take effect immediately, then those that need a restart.
fn changes(running: &Settings, new: &Settings) -> (Vec<String>, Vec<String>) {
    let differs = |(section, key, _): &&(&str, &str, &str)| {
        running.sections.show(section, key) != new.sections.show(section, key)
    };
    let (changed, mut needs_restart): (Vec<_>, Vec<_>) =
        Sections::KEYS.iter().filter(differs).partition(|(section, ..)| RELOADABLE_SECTIONS.contains(section));
    let name = |keys: Vec<&(&str, &str, &str)>| -> Vec<String> {
        keys.into_iter().map(|(section, key, _)| format!("{section}.{key}")).collect()
    };
    let mut needs_restart = name(std::mem::take(&mut needs_restart));
    for (what, is_same) in [
        ("[[member]]", running.members == new.members),
        ("members, partitions or keyspaces", running.founding == new.founding),
        ("the password in auth.password_file", running.password == new.password),
        ("the token in auth.admin_token_file", running.admin_token == new.admin_token),
        ("the secret in cluster.secret_file", running.secret == new.secret),
    ] {
        if !is_same {
            needs_restart.push(what.to_owned());
        }
    }
    (name(changed), needs_restart)
}
