//! `quorate serve` as a process: logs, the admin port, signals, one line when it serves.

use std::cell::OnceCell;
use std::io::Write;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use quorate_console::stderr::{READER_PATIENCE, stderr};
use quorate_console::{error, info, warn};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::spawn_local;

use super::signals::{self, Asked, Ended};
use super::{ServeError, Serving, Stopped, logging, reload, serve};
use crate::admin::{self, Data, Status};
use crate::config::{Problems, Settings};
use crate::driver::{Pulse, accept_inside};
use crate::observe::metrics::Metrics;

/// Runs a node as a process of its own, until a signal ends it or it is to rejoin: logs to stderr, one line on stdout
/// when clients are served, the admin port on a thread of its own, and an abort at the first panic. `load` reads the
/// configuration again when SIGHUP asks for it.
///
/// # Errors
/// [`ServeError`]; its [`ServeError::exit_code`] is the process's.
pub fn run(
    config: Settings,
    load: impl Fn() -> Result<Settings, Problems> + Send + 'static,
) -> Result<Stopped<Ended>, ServeError> {
    logging::start(&config.sections.log);
    logging::abort_on_panic();
    for warning in &config.warnings {
        warn!(ev = "config", "{warning}");
    }
    let is_serving = Arc::new(AtomicBool::new(false));
    let mut asked = signals::listen(load, Arc::clone(&is_serving))
        .map_err(|source| ServeError::System { what: "signals cannot be listened for", source })?;
    let metrics = Arc::new(Metrics::new(env!("CARGO_PKG_VERSION"), build_commit(), "1"));
    let (begun, pulse) = (Instant::now(), Arc::new(OnceLock::<Arc<Pulse>>::new()));
    let seen = Arc::clone(&pulse);
    // A start that replays a long log is alive although nothing turns yet.
    let turns = move || seen.get().map_or_else(|| begun.elapsed().as_millis() as u64, |pulse| pulse.turns());
    let status = Status::new(Arc::clone(&metrics), config.view(), config.admin_token.clone(), turns);
    let status = Arc::new(status);
    let has_password = config.password.is_some();
    let address = config.sections.admin.enabled.then_some(config.sections.listen.admin.as_str());
    let admin = address.map(|address| serve_admin(address, Arc::clone(&status))).transpose()?;
    let opened = Arc::clone(&status);
    let (name, cluster) = (config.name.clone(), config.sections.cluster.name.clone());
    let (mut running, host) = (config.clone(), OnceCell::new());
    let started = |serving: &Serving| {
        // A second start in this process cannot be: the cells are ours.
        let _ = pulse.set(serving.host.pulse());
        let _ = host.set(Rc::clone(&serving.host));
        opened.follow(serving.host.watch_cluster());
        opened.storage_is_open();
        let (door, asked) = unbounded_channel();
        spawn_local(accept_inside(Rc::clone(&serving.host), asked, "http"));
        opened.open_data(Data { door, has_password });
        is_serving.store(true, Ordering::Relaxed);
        announce(&name, &cluster, serving, admin);
    };
    let stop = async {
        loop {
            match asked.recv().await.expect("the thread that hears signals never ends") {
                Asked::Settings(new) => {
                    let host = host.get().expect("it is waited for once the node serves");
                    reload::apply(&mut running, *new, host);
                }
                Asked::End(ended) => {
                    status.is_draining();
                    return ended;
                }
            }
        }
    };
    let ended = serve(config, metrics, started, stop);
    stderr().flush(READER_PATIENCE);
    ended
}

fn build_commit() -> &'static str {
    option_env!("QUORATE_COMMIT").unwrap_or("unknown")
}

fn announce(name: &str, cluster: &str, serving: &Serving, admin: Option<SocketAddr>) {
    let Serving { client, peer, took, replayed, keyspaces, .. } = serving;
    let took = took.as_millis();
    let admin = admin.map(|address| format!(", admin http://{address}")).unwrap_or_default();
    // The one line on stdout, for people and for whoever started this process. It is no matter of the node's whether
    // they take it, or when.
    let line =
        format!("quorate {name} of {cluster} serves clients on {client}, peers on {peer}{admin} (after {took} ms)");
    let say = move || drop(writeln!(std::io::stdout(), "{line}"));
    drop(std::thread::Builder::new().name("announce".to_owned()).spawn(say));
    info!(ev = "node.start", name, cluster, %client, %peer, replayed, keyspaces, "serving");
}

/// The admin port on a thread of its own, so that it answers also when the driver hangs.
fn serve_admin(address: &str, status: Arc<Status>) -> Result<SocketAddr, ServeError> {
    let bind = |source| ServeError::Bind { what: "health checks", address: address.to_owned(), source };
    let listener = admin::bind(address).map_err(bind)?;
    let bound = listener.local_addr().map_err(bind)?;
    let serve = move || -> std::io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            admin::spawn(listener, status)?;
            std::future::pending().await
        })
    };
    let report = move || {
        if let Err(error) = serve() {
            error!(ev = "admin", "the admin port does not answer: {error}");
        }
    };
    let thread = std::thread::Builder::new().name("admin".to_owned()).spawn(report);
    thread.map_err(|source| ServeError::System { what: "the admin thread cannot be started", source })?;
    Ok(bound)
}
