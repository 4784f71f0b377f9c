//! Server lifecycle: from settings to a serving node, and on to a graceful shutdown.
//!
//! ```text
//! bind (to fail early) -> recover the disk -> bootstrap, resume, or stay fenced -> serve -> drain -> flush -> exit
//! ```
//!
//! The node runs in a single-threaded runtime on the thread that calls [`serve`]. Other threads wait for disk I/O, hash
//! passwords and serve gRPC.
//!
//! [`run`] is the complete `quorate serve` process: logging, the admin endpoint, signal handling and [`serve`].
//!
//! The server refuses to start if the data directory belongs to another node or another bootstrap configuration, if
//! another process is using it, or if the log has lost data that no other node holds. Each error states the problem,
//! the location and the remedy.

mod address_record;
mod admission_record;
mod auto_bootstrap;
mod daemon;
mod data_dir;
mod default_user;
mod identity_record;
mod join;
mod lease_settings;
mod logging;
mod permissions;
mod preflight;
mod quarantine;
mod recover;
mod reload;
mod signals;

pub use daemon::run;
pub use data_dir::locate_data_dir;
pub use preflight::check_data_dir;
pub use signals::ShutdownSignal;

use std::future::Future;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::Node;
use quorate_core::types::id::NodeId;
use quorate_core::wire::Names;
use quorate_storage::alarms::{AlarmKind, Alarms};
use quorate_storage::describe_damage;
use quorate_storage::disk::{DirectoryError, FileDisk};
use quorate_storage::{Engine, Failure, StartError};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tracing::{error, info, warn};

use crate::config::{EngineSettings, Settings};
use crate::descriptors::{self, Budget};
use crate::driver::{Host, accept_clients, accept_cluster_clients};
use crate::grpc::GrpcServer;
use crate::observe::metrics::Metrics;
use crate::peer::{PeerHost, Peers, call, listen};
use crate::security::Security;
use crate::view::Cluster;
use recover::{Recovered, recover};

/// Information about a server that has started.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Serving {
    /// The address for client connections.
    pub client: SocketAddr,
    /// The address for peer connections.
    pub peer: SocketAddr,
    /// The address for gRPC clients, if it is enabled.
    pub grpc: Option<SocketAddr>,
    /// The time that startup took.
    pub took: Duration,
    /// The number of log records replayed.
    pub replayed: u64,
    /// A human-readable description of the keyspaces.
    pub keyspaces: String,
    /// The driver.
    pub host: Rc<Host>,
}

/// The reason for a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped<T> {
    /// The caller of [`serve`] requested the shutdown.
    Asked(T),
    /// The operator discarded the node's data, another node took the ID that it was joining with, or the replicas of
    /// `cluster.dns_name` are all empty. Restart the server immediately; it then asks to be admitted, or bootstraps.
    ToRejoin,
}

/// The reason why a server failed to start or had to stop. No guarantee applies to requests that were not acknowledged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// A listening socket could not be bound.
    #[error("cannot listen for {what} on {address}: {source}")]
    Bind {
        /// The kind of listener, such as clients or peers.
        what: &'static str,
        /// The address to bind.
        address: String,
        /// The operating system error.
        source: std::io::Error,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The stored data cannot be opened.
    #[error("the data in {} cannot be opened: {source}. Nothing was changed; fix the reported problem, or restore this \
         directory", data_dir.display())]
    Store {
        /// The affected directory.
        data_dir: PathBuf,
        /// The cause.
        source: StartError,
    },
    /// Acknowledged state was lost.
    #[error("acknowledged state may be lost: {what} of the log in {} can no longer be read. This node must not serve, \
         because it could be missing writes that it acknowledged; restore the missing data if you have a backup", log.display())]
    Lost {
        /// A description of the lost records.
        what: String,
        /// The affected directory.
        log: PathBuf,
    },
    /// The data directory belongs to another node.
    #[error("the data in {} belongs to {theirs} of cluster {cluster:016x}, but the configuration is for {ours}; check \
         the paths of the data directory and the configuration file", data_dir.display())]
    OtherNode {
        /// The affected directory.
        data_dir: PathBuf,
        /// The node that owns the data.
        theirs: NodeId,
        /// The ID of that node's cluster.
        cluster: u64,
        /// The node ID from the configuration.
        ours: NodeId,
    },
    /// The configuration has changed since the cluster was bootstrapped.
    #[error("the configured members, partitions or keyspaces differ from those that the data in {} was bootstrapped \
         with. The file describes only the bootstrap, so restore its original values. Then use quorate cluster add and \
         remove to change members, and quorate cluster keyspace to change keyspaces and their replicas; the number of \
         partitions cannot be changed", data_dir.display())]
    OtherBootstrap {
        /// The affected directory.
        data_dir: PathBuf,
    },
    /// The data directory holds data that the configured in-memory engine would ignore.
    #[error("{} holds the data of a node with a disk engine, but the configuration selects engine \"memory\", which \
         would start empty and ignore it; restore storage.engine, or choose another data directory", data_dir.display())]
    OtherEngine {
        /// The affected directory.
        data_dir: PathBuf,
    },
    /// Writes no longer reach the location that the next start will read.
    #[error("{0}. This node has stopped to avoid acknowledging writes that would be missing after a restart")]
    Storage(Failure),
    /// Another operating system call failed.
    #[error("{what}: {source}")]
    System {
        /// The operation that failed.
        what: &'static str,
        /// The operating system error.
        source: std::io::Error,
    },
}

impl ServeError {
    /// Returns whether the error means that acknowledged data was lost.
    fn is_data_loss(&self) -> bool {
        match self {
            Self::Lost { .. } => true,
            Self::Store { source, .. } => source.is_damage(),
            Self::Directory(error) => error.is_data_loss(),
            Self::Bind { .. }
            | Self::OtherNode { .. }
            | Self::OtherBootstrap { .. }
            | Self::OtherEngine { .. }
            | Self::Storage(_)
            | Self::System { .. } => false,
        }
    }

    /// Returns whether the error is transient: a retry will succeed once disk space or a file descriptor is available.
    fn is_resource_exhausted(&self) -> bool {
        match self {
            Self::Store { source, .. } => source.is_out_of_space(),
            Self::Directory(error) => error.is_resource_exhausted(),
            Self::Bind { .. }
            | Self::Lost { .. }
            | Self::OtherNode { .. }
            | Self::OtherBootstrap { .. }
            | Self::OtherEngine { .. }
            | Self::Storage(_)
            | Self::System { .. } => false,
        }
    }

    /// Returns the process exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            // The port may become free, or the address may appear, so a supervisor should restart the node.
            Self::Bind { source, .. }
                if !matches!(source.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) =>
            {
                75
            }
            Self::Bind { .. } | Self::OtherNode { .. } | Self::OtherBootstrap { .. } | Self::OtherEngine { .. } => 2,
            Self::Directory(_) | Self::Store { .. } | Self::Lost { .. } | Self::Storage(_) | Self::System { .. } => 74,
        }
    }
}

/// Serves until `stop` resolves or the node has to rejoin, then drains and shuts down gracefully. Calls `started` once,
/// when the server begins to accept clients.
///
/// # Errors
/// See [`ServeError`].
pub fn serve<T>(
    settings: Settings,
    metrics: Arc<Metrics>,
    started: impl FnOnce(&Serving),
    stop: impl Future<Output = T>,
) -> Result<Stopped<T>, ServeError> {
    descriptors::raise_limit();
    let security = settings.load_security(&metrics).map_err(invalid_configuration)?;
    serve_with(settings, metrics, security, started, stop)
}

fn invalid_configuration(source: std::io::Error) -> ServeError {
    ServeError::System { what: "invalid configuration", source }
}

/// Like [`serve`], with the security state that the admin endpoint shares.
fn serve_with<T>(
    settings: Settings,
    metrics: Arc<Metrics>,
    security: Arc<Security>,
    started: impl FnOnce(&Serving),
    stop: impl Future<Output = T>,
) -> Result<Stopped<T>, ServeError> {
    let system = |what| move |source| ServeError::System { what, source };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(system("cannot start the async runtime"))?;
    let local = LocalSet::new();
    let stopped = local.block_on(&runtime, serve_local(settings, metrics, security, started, stop));
    drop(local);
    // Do not wait for a name lookup that hangs.
    runtime.shutdown_background();
    stopped
}

async fn serve_local<T>(
    settings: Settings,
    metrics: Arc<Metrics>,
    security: Arc<Security>,
    started: impl FnOnce(&Serving),
    stop: impl Future<Output = T>,
) -> Result<Stopped<T>, ServeError> {
    let started_at = Instant::now();
    metrics.version_max.get_or_init(|| settings.sections.version_max());
    default_user::check(settings.data_dir(), &security)?;
    let listen = &settings.sections.listen;
    let (client_listener, client) = bind("clients", &listen.client).await?;
    let (peer_listener, peer) = bind("peers", &listen.peer).await?;
    let grpc = if listen.grpc.is_empty() { None } else { Some(bind("gRPC clients", &listen.grpc).await?) };
    let (grpc_listener, grpc) = grpc.unzip();
    let (cluster_listener, cluster_port) = bind_for_cluster_clients(&settings).await?.unzip();
    spawn_local(Arc::clone(&security).watch_files());
    if matches!(settings.engine, EngineSettings::Lsm(_)) {
        describe_damage(settings.data_dir()).iter().for_each(|damage| warn!(ev = "disk.corrupt", "{damage}"));
    }
    let wakeup = Arc::new(Notify::new());
    let mut stop = pin!(stop);
    let start = async {
        let settings =
            if settings.seeds.is_empty() { settings } else { join::join(settings, &security, &client_listener).await };
        metrics.shared_settings.get_or_init(|| settings.sections.cluster_wide_settings());
        let recovered = recover_when_space_allows(&settings, &wakeup, &metrics.troubles).await?;
        if matches!(recovered.engine, Engine::Disk(_)) {
            lease_settings::adopt(settings.data_dir(), &settings.node).await;
            permissions::restrict_existing_files(settings.data_dir());
        }
        Ok::<_, ServeError>((settings, recovered))
    };
    let (settings, Recovered { node, engine, replayed, was_member, peers, bootstrap }) = tokio::select! {
        biased;
        reason = &mut stop => return Ok(Stopped::Asked(reason)),
        started = start => started?,
    };
    let settings = Settings { bootstrap, ..settings };
    let timeouts = &settings.sections.timeouts;
    let cluster = Rc::new(Cluster::new(settings.view(), metrics));
    let is_durable = matches!(engine, Engine::Disk(_));
    let host = create_host(&settings, (node, engine, was_member), &cluster, wakeup, &security);
    host.set_cluster_port(cluster_port);
    if was_member {
        host.restore_cluster_identity(peers, &identity_record::read(settings.data_dir()));
    }
    if is_durable {
        spawn_local(identity_record::save_changes(settings.data_dir().to_owned(), cluster.watch()));
    }
    let keyspaces = cluster.view().keyspaces();
    let peer_task = spawn_local(run_peer_connections(
        Rc::clone(&host),
        Rc::clone(&cluster),
        peer_listener,
        timeouts.connect.to_std(),
    ));
    if !settings.seeds.is_empty() && matches!(settings.engine, EngineSettings::Lsm(_)) {
        spawn_local(join::save_member_list(settings.data_dir().to_owned(), settings.name.clone(), cluster.watch()));
    }
    spawn_local(join::find_later_members(Rc::clone(&host), Arc::clone(&security), settings.clone()));
    if matches!(settings.engine, EngineSettings::Lsm(_)) {
        spawn_local(default_user::record_once_listed(settings.data_dir().to_owned(), Arc::clone(&security)));
    }
    spawn_local(Rc::clone(&cluster).resolve_host_names());
    let _grpc = grpc_listener
        .map(|listener| GrpcServer::start(listener.into_std()?, host.service()))
        .transpose()
        .map_err(|source| ServeError::System { what: "cannot start the gRPC thread", source })?;
    let accept_task = spawn_local(accept_clients(Rc::clone(&host), client_listener));
    let cluster_task = cluster_listener.map(|listener| spawn_local(accept_cluster_clients(Rc::clone(&host), listener)));
    started(&Serving { client, peer, grpc, took: started_at.elapsed(), replayed, keyspaces, host: Rc::clone(&host) });
    let driver = Rc::clone(&host);
    let mut driver_task = spawn_local(async move { driver.run().await });
    let stopped = tokio::select! {
        biased;
        driver_result = &mut driver_task => return Err(ServeError::Storage(driver_failure(driver_result))),
        reason = &mut stop => Stopped::Asked(reason),
        () = cluster.until_rejoin_requested() => quarantine::request(settings.data_dir()).map(|()| Stopped::ToRejoin)?,
        () = join::until_id_is_taken(&settings, &security, &cluster) => Stopped::ToRejoin,
        requested = auto_bootstrap::until_restart(&settings, &security, (&host, &cluster)) => {
            requested.map(|()| Stopped::ToRejoin)?
        }
    };
    cluster_task.iter().chain([&accept_task]).for_each(JoinHandle::abort);
    drain(&host, &mut driver_task, timeouts.drain.to_std()).await?;
    peer_task.abort();
    driver_task.abort();
    if let Err(failure) = host.flush_storage() {
        error!(ev = "disk.error", "{failure}; the log will be replayed at the next start");
    }
    Ok(stopped)
}

/// Assembles the driver of a recovered node.
fn create_host(
    settings: &Settings,
    (node, engine, was_member): (Node, Engine<FileDisk>, bool),
    cluster: &Rc<Cluster>,
    wakeup: Arc<Notify>,
    security: &Arc<Security>,
) -> Rc<Host> {
    let names =
        Names { cluster: settings.sections.cluster.name.clone(), node: settings.name.clone(), ..Names::default() };
    let peers = Peers::new(settings.me, settings.bootstrap.clone(), settings.sections.limits.peer_buffer.bytes());
    let mut peers = peers.with_names(names);
    peers.set_dns_name(join::own_dns_name(settings));
    let listed = settings.members.iter().map(|member| (member.id, member.peer.clone()));
    peers.set_configured_addresses(listed.collect(), settings.seeds.clone());
    cluster.set_standing(node.standing());
    if node.disk_version() > settings.sections.version_max() {
        let version = node.disk_version();
        warn!(ev = "config", "cluster.version_max has no effect, because the disk version is already {version}");
    }
    if let Some(row) = node.cluster().and_then(|state| state.member_row(settings.me)) {
        let notes =
            cluster.metrics.admission_notes.get_or_init(|| admission_record::differences(&settings.applicant, row));
        notes.iter().for_each(|note| warn!(ev = "config", "{note}"));
    }
    let endpoint = Rc::new(settings.endpoint_sharing(Rc::clone(cluster), Arc::clone(security)));
    let is_durable = matches!(engine, Engine::Disk(_));
    let host = Host::new(node, engine, peers, endpoint, wakeup);
    host.set_default_counts(settings.default_count_prefixes.clone());
    start_recording(&host, settings);
    host.set_members(settings.members.clone(), &settings.applicant);
    if is_durable {
        host.set_data_dir(settings.data_dir());
        host.set_own_address(address_record::update(settings, was_member));
    }
    limit_clients(&host, settings.sections.limits.max_clients);
    host.set_replace_after(settings.sections.cluster.replace_after.0);
    host
}

/// Waits up to `timeout` for the requests in progress to complete.
async fn drain(
    host: &Host,
    driver_task: &mut JoinHandle<Result<(), Failure>>,
    timeout: Duration,
) -> Result<(), ServeError> {
    info!(ev = "node.stop", "stopping: no longer accepting new requests");
    tokio::select! {
        biased;
        driver_result = driver_task => return Err(ServeError::Storage(driver_failure(driver_result))),
        () = host.drain() => {}
        () = tokio::time::sleep(timeout) => {
            warn!(ev = "node.stop", clients = host.stats().clients, "drain timed out: some client requests were not answered");
        }
    }
    Ok(())
}

/// Dials peers and accepts their connections until this node is permanently fenced.
///
/// It then closes all peer connections. A fenced node must not appear to be available, or take over the connections of
/// a healthy member with the same identity.
async fn run_peer_connections(
    host: Rc<Host>,
    cluster: Rc<Cluster>,
    peer_listener: TcpListener,
    connect_timeout: Duration,
) {
    tokio::select! {
        biased;
        () = cluster.until_refused() => {}
        () = listen(Rc::clone(&host), peer_listener) => {}
        () = call(Rc::clone(&host), connect_timeout) => {}
    }
    host.peers(|peers| {
        peers.close();
        cluster.set_peers(peers.link_stats());
    });
}

/// Starts the node recording, if configured. A failure is logged and does not prevent the node from serving.
fn start_recording(host: &Host, settings: &Settings) {
    let config = &settings.sections.record;
    if config.node.is_empty() {
        return;
    }
    match host.record(Path::new(&config.node), config.max_bytes.0) {
        Ok(()) => {
            info!(ev = "record.begin", "recording to {}; replay it with: quorate replay {}", config.node, config.node)
        }
        Err(error) => warn!(ev = "record.end", "cannot record to {}: {error}", config.node),
    }
}

/// Recovers the node, retrying while the disk lacks the small amount of space that recovery needs. Exiting instead
/// would only cause a restart loop.
async fn recover_when_space_allows(
    settings: &Settings,
    wakeup: &Arc<Notify>,
    alarms: &Alarms,
) -> Result<Recovered, ServeError> {
    loop {
        match recover(settings, wakeup, alarms) {
            Err(error) if error.is_resource_exhausted() => {
                let reason = format!("this node cannot start until its disk has free space: {error}");
                alarms.raise(AlarmKind::DiskFull, settings.data_dir(), None, reason);
                tokio::time::sleep(DISK_FULL_RETRY_INTERVAL).await;
            }
            recovered => {
                alarms.clear(AlarmKind::DiskFull);
                return recovered;
            }
        }
    }
}

/// Interval between recovery attempts while the disk is full.
const DISK_FULL_RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// Extracts the failure from the driver task's result. The task ends only by failing; a panic is propagated.
fn driver_failure(driver_result: Result<Result<(), Failure>, tokio::task::JoinError>) -> Failure {
    match driver_result {
        Ok(Err(failure)) => failure,
        Ok(Ok(())) => unreachable!("the driver runs until it fails"),
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

async fn bind(what: &'static str, address: &str) -> Result<(TcpListener, SocketAddr), ServeError> {
    let bound = TcpListener::bind(address).await.and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (local, listener) = bound.map_err(|source| ServeError::Bind { what, address: address.to_owned(), source })?;
    Ok((listener, local))
}

/// Returns the listener for cluster clients and the port to announce, if one is configured.
async fn bind_for_cluster_clients(settings: &Settings) -> Result<Option<(TcpListener, u16)>, ServeError> {
    let listen = &settings.sections.listen;
    if listen.cluster_client.is_empty() {
        return Ok(None);
    }
    let (listener, address) = bind("cluster clients", &listen.cluster_client).await?;
    let advertised = listen.advertise_cluster_port;
    Ok(Some((listener, if advertised == 0 { address.port() } else { advertised })))
}

/// Limits the clients to `wanted`, or to the file descriptors that are left for them.
fn limit_clients(host: &Host, wanted: usize) {
    let members = host.watch_cluster().borrow().members().len();
    let allowed = wanted.min(Budget::current().clients(members));
    if allowed < wanted {
        warn!(
            ev = "client.limit",
            wanted, allowed, "the number of client connections is capped by the open file limit; raise that limit"
        );
    }
    host.set_clients_max(allowed);
}
