//! The `quorate serve` process: sets up logging, the admin port and signal handling, and announces when the node is
//! serving.

use std::cell::OnceCell;
use std::io::Write;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use quorate_console::stderr::{READER_TIMEOUT, stderr};
use tracing::{error, info, warn};

use super::signals::{self, ShutdownSignal, SignalRequest};
use super::{ServeError, Serving, Stopped, invalid_configuration, logging, permissions, reload, serve_with};
use crate::admin::{self, Status};
use crate::build_info;
use crate::config::{Problems, Settings};
use crate::descriptors;
use crate::driver::LoopProgress;
use crate::observe::metrics::Metrics;
use crate::security::TlsMode;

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
) -> Result<Stopped<ShutdownSignal>, ServeError> {
    logging::start(&config.sections.log);
    logging::abort_on_panic();
    permissions::restrict_new_files();
    descriptors::raise_limit();
    for warning in &config.warnings {
        warn!(ev = "config", "{warning}");
    }
    let is_serving = Arc::new(AtomicBool::new(false));
    let mut receiver = signals::listen(load, Arc::clone(&is_serving))
        .map_err(|source| ServeError::System { what: "cannot install signal handlers", source })?;
    let metrics = Arc::new(Metrics::new(env!("CARGO_PKG_VERSION"), build_info::commit(), "1"));
    let (started_at, progress) = (Instant::now(), Arc::new(OnceLock::<Arc<LoopProgress>>::new()));
    let shared_progress = Arc::clone(&progress);
    // Report progress before the event loop runs, so that a node replaying a long WAL counts as alive.
    let iterations = move || {
        shared_progress.get().map_or_else(|| started_at.elapsed().as_millis() as u64, |progress| progress.iterations())
    };
    let status = Arc::new(Status::new(&config, Arc::clone(&metrics), iterations).map_err(invalid_configuration)?);
    let security = status.security();
    let address = config.sections.admin.enabled.then_some(config.sections.listen.admin.as_str());
    let admin = address.map(|address| serve_admin(address, Arc::clone(&status))).transpose()?;
    let admin_status = Arc::clone(&status);
    let (name, cluster) = (config.name.clone(), config.sections.cluster.name.clone());
    let (mut running, host) = (config.clone(), OnceCell::new());
    let started = |serving: &Serving| {
        // The node starts only once per process, so these cells are still empty.
        let _ = progress.set(serving.host.loop_progress());
        let _ = host.set(Rc::clone(&serving.host));
        admin_status.follow(serving.host.watch_cluster());
        admin_status.set_storage_open();
        admin_status.open_data(&serving.host);
        is_serving.store(true, Ordering::Relaxed);
        let scheme = if security.tls_mode() == TlsMode::Off { "http" } else { "https" };
        announce(&name, &cluster, serving, admin.map(|address| format!("{scheme}://{address}")));
    };
    let stop = async {
        loop {
            match receiver.recv().await.expect("the signal thread never exits") {
                SignalRequest::Reload(new) => reload::apply(&mut running, *new, host.get().map(Rc::as_ref), &security),
                SignalRequest::Shutdown(result) => {
                    status.set_draining();
                    return result;
                }
            }
        }
    };
    let result = serve_with(config, metrics, Arc::clone(&security), started, stop);
    stderr().flush(READER_TIMEOUT);
    result
}

fn announce(name: &str, cluster: &str, serving: &Serving, admin: Option<String>) {
    let Serving { client, peer, grpc, took, replayed, keyspaces, .. } = serving;
    let took = took.as_millis();
    let admin = admin.map_or_default(|address| format!(", admin {address}"));
    let grpc = grpc.map_or_default(|address| format!(", grpc {address}"));
    // The only line on stdout, for people and for the parent process. It is written on its own thread so that a slow or
    // absent reader cannot block the node.
    let line = format!(
        "quorate {name} of {cluster} serves clients on {client}, peers on {peer}{admin}{grpc} (after {took} ms)"
    );
    let print = move || drop(writeln!(std::io::stdout(), "{line}"));
    drop(std::thread::Builder::new().name("announce".to_owned()).spawn(print));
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
