//! Configuration reload: applies changes to `[log]`, `[tls]`, most of `[limits]`, `timeouts.idle_client`,
//! `redis.slowlog_*`, `auth.users_file` and `cluster.peer_auth` to a running node. Any other change is logged and takes
//! effect at the next restart.

use tracing::{info, warn};

use super::{limit_clients, logging};
use crate::config::{Sections, Settings};
use crate::driver::Host;
use crate::security::{Security, TlsMode};

/// Applies the reloadable settings of `new`, updates `running` to match, and logs which changes were applied and which
/// need a restart. `host` is `None` while the node is still starting.
pub(super) fn apply(running: &mut Settings, new: Settings, host: Option<&Host>, security: &Security) {
    let before = running.sections.clone();
    let Sections { log, listen, limits, tls, auth, cluster, timeouts, redis, .. } = new.sections.clone();
    if let Some(host) = host {
        limit_clients(host, limits.max_clients);
        host.set_limits(new.session, limits.waiting.bytes(), limits.peer_buffer.bytes());
        let applied = &mut running.sections.limits;
        (applied.max_clients, applied.max_inflight) = (limits.max_clients, limits.max_inflight);
        (applied.max_batch, applied.client_buffers) = (limits.max_batch, limits.client_buffers);
        (applied.waiting, applied.peer_buffer) = (limits.waiting, limits.peer_buffer);
        running.sections.timeouts.idle_client = timeouts.idle_client;
        host.configure_slowlog(redis.slowlog_threshold.0, redis.slowlog_length);
        let applied = &mut running.sections.redis;
        (applied.slowlog_threshold, applied.slowlog_length) = (redis.slowlog_threshold, redis.slowlog_length);
    }
    logging::reconfigure(&log);
    running.sections.log = log;
    // A file that has lost its contents is valid too, so protection ends only if a key says so.
    let drops_tls = new.security_sources().tls_mode == TlsMode::Off && tls.mode != "off";
    if !drops_tls || matches!(security.tls_mode(), TlsMode::Off | TlsMode::Accept) {
        running.sections.tls = tls;
    }
    // A requirement that relies on a secret or an address that needs a restart would lock out all members.
    if cluster.peer_auth == "optional" || (&new.secret, &listen.peer) == (&running.secret, &before.listen.peer) {
        running.sections.cluster.peer_auth = cluster.peer_auth;
    }
    // The new file may rely on a password or a listen address that needs a restart, so never end up without logins.
    if !auth.users_file.is_empty() || running.password.is_some() {
        running.sections.auth.users_file = auth.users_file;
    }
    security.reconfigure(running.security_sources());
    match differing_keys(&before, &running.sections).as_slice() {
        [] => info!(ev = "config.reload", "configuration reloaded; no changes in the keys that can be reloaded"),
        changed => info!(ev = "config.reload", "configuration reloaded; changed: {}", changed.join(", ")),
    }
    let needs_restart = unapplied_changes(running, &new);
    if !needs_restart.is_empty() {
        warn!(ev = "config.reload", "these changes need a restart: {}", needs_restart.join(", "));
    }
}

fn differing_keys(one: &Sections, other: &Sections) -> Vec<String> {
    let keys = Sections::KEYS.iter().filter(|(section, key, _)| one.show(section, key) != other.show(section, key));
    keys.map(|(section, key, _)| format!("{section}.{key}")).collect()
}

fn unapplied_changes(running: &Settings, new: &Settings) -> Vec<String> {
    let others = [
        ("[[member]]", running.members == new.members),
        ("members, partitions or keyspaces", running.bootstrap == new.bootstrap),
        ("the password in auth.password_file", running.password == new.password),
        ("the token in auth.admin_token_file", running.admin_token == new.admin_token),
        ("the secret in cluster.secret_file", running.secret == new.secret),
    ];
    let others = others.into_iter().filter(|(_, is_same)| !is_same).map(|(what, _)| what.to_owned());
    differing_keys(&running.sections, &new.sections).into_iter().chain(others).collect()
}
