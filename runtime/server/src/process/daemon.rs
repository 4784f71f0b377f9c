//! The `quorate serve` process: sets up logging, the admin port and signal handling, and announces when the node is
//! serving.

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

/// Runs a node as this process, until a signal stops it or it must rejoin.
///
/// Logs to stderr, prints one line on stdout once clients are served, serves the admin port on its own thread, and
/// aborts on the first panic. `load` rereads the configuration on SIGHUP.
///
/// # Errors
/// Returns a [`ServeError`], whose [`ServeError::exit_code`] is the exit code of the process.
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
        .map_err(|source| ServeError::System { what: "cannot install signal handlers", source })?;
    let metrics = Arc::new(Metrics::new(env!("CARGO_PKG_VERSION"), build_commit(), "1"));
    let (begun, pulse) = (Instant::now(), Arc::new(OnceLock::<Arc<Pulse>>::new()));
    let seen = Arc::clone(&pulse);
    // Report progress before the event loop runs, so that a node replaying a long WAL counts as alive.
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
        // The node starts only once per process, so these cells are still empty.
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
            match asked.recv().await.expect("the signal thread never exits") {
                Asked::Settings(new) => {
                    let host = host.get().expect("the stop future is polled only after the node has started");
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
    // The only line on stdout, for people and for the parent process. It is written on its own thread so that a slow or
    // absent reader cannot block the node.
    let line =
        format!("quorate {name} of {cluster} serves clients on {client}, peers on {peer}{admin} (after {took} ms)");
    let say = move || drop(writeln!(std::io::stdout(), "{line}"));
    drop(std::thread::Builder::new().name("announce".to_owned()).spawn(say));
    info!(ev = "node.start", name, cluster, %client, %peer, replayed, keyspaces, "serving");
}

/// Serves the admin port on its own thread, so that it responds even if the event loop hangs.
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
            error!(ev = "admin", "the admin server has failed: {error}");
        }
    };
    let thread = std::thread::Builder::new().name("admin".to_owned()).spawn(report);
    thread.map_err(|source| ServeError::System { what: "cannot start the admin thread", source })?;
    Ok(bound)
}
