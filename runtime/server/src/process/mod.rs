//! One process: from settings to a serving node, and back to an orderly end.
//!
//! ```text
//! bind (clear errors first) -> recover the disk -> found, recover, or stay blank -> serve -> drain -> flush -> end
//! ```
//!
//! Everything of the node runs on the thread that calls [`serve`], in one single-threaded runtime; beside it there are
//! only threads that wait for the disk.
//!
//! [`run`] is the whole process as `quorate serve` means it: logs, admin port, signals, [`serve`].
//!
//! What must not start does not: a data directory of another node or another founding record, a directory that another
//! process works in, a log that has lost what nobody else holds. Each is told with what, where, and what to do.

mod daemon;
mod data_dir;
mod join;
mod lease_settings;
mod logging;
mod preflight;
mod quarantine;
mod recover;
mod reload;
mod signals;

pub use daemon::run;
pub use data_dir::locate_data_dir;
pub use preflight::check_data_dir;
pub use signals::Ended;

use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_console::{error, info, warn};
use quorate_core::io::wire::Names;
use quorate_core::types::id::NodeId;
use quorate_storage::alarms::{TroubleKind, Troubles};
use quorate_storage::disk::DirectoryError;
use quorate_storage::{Engine, Failure, StartError};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, LocalSet, spawn_local};

use crate::config::{EngineSettings, Settings};
use crate::driver::{Host, accept_clients};
use crate::observe::metrics::Metrics;
use crate::peer::{PeerHost, Peers, call, listen};
use crate::view::Cluster;
use recover::{Recovered, recover};

/// File descriptors kept for peers, files and the admin port.
const FILES_RESERVED: u64 = 64;

/// Where a started server can be reached.
#[derive(Clone, Debug)]
pub struct Serving {
    /// Clients.
    pub client: SocketAddr,
    /// Peers.
    pub peer: SocketAddr,
    /// How long the start took.
    pub took: Duration,
    /// Records that were replayed.
    pub replayed: u64,
    /// The keyspaces, as a person reads them.
    pub keyspaces: String,
    /// The driver.
    pub host: Rc<Host>,
}

/// Why a server has ended in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped<T> {
    /// Whoever runs it has asked for that.
    Asked(T),
    /// Its operator has given up its data, or another node took the id that it was joining with. It is to be started again at
    /// once, and then asks to be admitted.
    ToRejoin,
}

/// Why a server did not start, or had to stop. Nothing unacknowledged was promised to anybody.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A port cannot be had.
    #[error("cannot listen for {what} on {address}: {source}")]
    Bind {
        /// Clients or peers.
        what: &'static str,
        /// Which address.
        address: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// What is in it cannot be opened.
    #[error("the data in {} cannot be opened: {source}. Nothing was changed; mend what it names, or restore this \
             directory", data_dir.display())]
    Store {
        /// Where.
        data_dir: PathBuf,
        /// Why.
        source: StartError,
    },
    /// Acknowledged state is gone.
    #[error("acknowledged state is lost: {what} of the log in {} cannot be read any more. This node must not serve, \
             since it would deny writes that it acknowledged; put back what is missing, if there is a \
             copy of it", log.display())]
    Lost {
        /// Which records.
        what: String,
        /// Where.
        log: PathBuf,
    },
    /// The data directory belongs to somebody else.
    #[error("the data in {} belongs to {theirs} of cluster {cluster:016x}, and the configuration says that this is \
             {ours}: one of the two paths is wrong", data_dir.display())]
    OtherNode {
        /// Where.
        data_dir: PathBuf,
        /// Whose it is.
        theirs: NodeId,
        /// Of which cluster.
        cluster: u64,
        /// Who we are told to be.
        ours: NodeId,
    },
    /// The configuration changed since the cluster was founded.
    #[error("the members, partitions or keyspaces of the configuration differ from those that the data in {} was \
             founded with. Restore the configuration: members come and go by quorate cluster add and remove, and the \
             rest cannot be changed", data_dir.display())]
    OtherFounding {
        /// Where.
        data_dir: PathBuf,
    },
    /// The data directory holds what a node without a log would never look at.
    #[error("{} holds the data of a node with engine \"lsm\", and the configuration says engine \"memory\", which would \
             begin anew without it: restore storage.engine, or choose another data directory", data_dir.display())]
    OtherEngine {
        /// Where.
        data_dir: PathBuf,
    },
    /// What is written does not go where the next start will look.
    #[error("{0}. This node has stopped, so that nothing is acknowledged that the next start would not find")]
    Storage(Failure),
    /// The system refused something ordinary.
    #[error("{what}: {source}")]
    System {
        /// What was tried.
        what: &'static str,
        /// What the system said.
        source: std::io::Error,
    },
}

impl ServeError {
    /// Whether the data directory has lost something that it had acknowledged.
    fn is_damage(&self) -> bool {
        match self {
            Self::Lost { .. } => true,
            Self::Store { source, .. } => source.is_damage(),
            Self::Directory(error) => error.is_damage(),
            Self::Bind { .. }
            | Self::OtherNode { .. }
            | Self::OtherFounding { .. }
            | Self::OtherEngine { .. }
            | Self::Storage(_)
            | Self::System { .. } => false,
        }
    }

    /// Whether it will work again once there is room on the disk, or a file to spare.
    fn is_for_want_of_room(&self) -> bool {
        match self {
            Self::Store { source, .. } => source.is_for_want_of_room(),
            Self::Directory(error) => error.is_for_want_of_room(),
            Self::Bind { .. }
            | Self::Lost { .. }
            | Self::OtherNode { .. }
            | Self::OtherFounding { .. }
            | Self::OtherEngine { .. }
            | Self::Storage(_)
            | Self::System { .. } => false,
        }
    }

    /// The code that the process should end with.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Bind { .. } | Self::OtherNode { .. } | Self::OtherFounding { .. } | Self::OtherEngine { .. } => 2,
            Self::Directory(_) | Self::Store { .. } | Self::Lost { .. } | Self::Storage(_) | Self::System { .. } => 74,
        }
    }
}

/// Serves until `stop` resolves or the node is told to rejoin, then drains and ends in order. `started` is called once
/// when clients are served.
///
/// # Errors
/// [`ServeError`].
pub fn serve<T>(
    settings: Settings,
    metrics: Arc<Metrics>,
    started: impl FnOnce(&Serving),
    stop: impl Future<Output = T>,
) -> Result<Stopped<T>, ServeError> {
    let system = |what| move |source| ServeError::System { what, source };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(system("the runtime cannot be started"))?;
    let local = LocalSet::new();
    local.block_on(&runtime, serve_here(settings, metrics, started, stop))
}

async fn serve_here<T>(
    settings: Settings,
    metrics: Arc<Metrics>,
    started: impl FnOnce(&Serving),
    stop: impl Future<Output = T>,
) -> Result<Stopped<T>, ServeError> {
    let begun = Instant::now();
    metrics.shared_settings.get_or_init(|| settings.sections.shared());
    let clients = bind("clients", &settings.sections.listen.client).await?;
    let callers = bind("peers", &settings.sections.listen.peer).await?;
    let address = |listener: &TcpListener| {
        listener.local_addr().map_err(|source| ServeError::System { what: "a socket has no address", source })
    };
    let (client, peer) = (address(&clients)?, address(&callers)?);
    let wakeup = Arc::new(Notify::new());
    let mut stop = pin!(stop);
    let start = async {
        let settings = if settings.seeds.is_empty() { settings } else { join::join(settings, &clients).await };
        let recovered = recover_with_room(&settings, &wakeup, &metrics.troubles).await?;
        if matches!(recovered.engine, Engine::Disk(_)) {
            lease_settings::adopt(settings.data_dir(), &settings.node).await;
        }
        Ok::<_, ServeError>((settings, recovered))
    };
    let (settings, Recovered { node, engine, replayed, founding }) = tokio::select! {
        biased;
        reason = &mut stop => return Ok(Stopped::Asked(reason)),
        started = start => started?,
    };
    let settings = Settings { founding, ..settings };
    let (limits, timeouts) = (&settings.sections.limits, &settings.sections.timeouts);
    let names =
        Names { cluster: settings.sections.cluster.name.clone(), node: settings.name.clone(), ..Names::default() };
    let peers = Peers::new(settings.me, settings.founding.clone(), limits.peer_buffer.bytes()).with_names(names);
    let cluster = Rc::new(Cluster::new(settings.view(), metrics));
    let keyspaces = cluster.view().keyspaces();
    cluster.set_standing(node.standing());
    let host = Host::new(node, engine, peers, Rc::new(settings.endpoint(Rc::clone(&cluster))), wakeup);
    record(&host, &settings);
    host.set_members(settings.members.clone(), &settings.applicant);
    let meeting = spawn_local(meet_peers(Rc::clone(&host), Rc::clone(&cluster), callers, timeouts.connect.to_std()));
    if !settings.seeds.is_empty() && matches!(settings.engine, EngineSettings::Lsm(_)) {
        spawn_local(join::remember(settings.data_dir().to_owned(), settings.name.clone(), cluster.watch()));
    }
    host.set_clients_max(clients_max(limits.max_clients));
    host.set_replace_after(settings.sections.cluster.replace_after.0);
    let accepting = spawn_local(accept_clients(Rc::clone(&host), clients));
    started(&Serving { client, peer, took: begun.elapsed(), replayed, keyspaces, host: Rc::clone(&host) });
    let driver = Rc::clone(&host);
    let mut driving = spawn_local(async move { driver.run().await });
    let stopped = tokio::select! {
        biased;
        driven = &mut driving => return Err(ServeError::Storage(failure_of(driven))),
        reason = &mut stop => Stopped::Asked(reason),
        () = cluster.until_told_to_rejoin() => quarantine::order(settings.data_dir()).map(|()| Stopped::ToRejoin)?,
        () = join::until_id_is_taken(&settings, &cluster) => Stopped::ToRejoin,
    };
    accepting.abort();
    drain(&host, &mut driving, timeouts.drain.to_std()).await?;
    meeting.abort();
    driving.abort();
    if let Err(failure) = host.flush_storage() {
        error!(ev = "disk.error", "{failure}; the next start replays the log");
    }
    Ok(stopped)
}

/// Answers what was asked, for so long at most.
async fn drain(host: &Host, driving: &mut JoinHandle<Result<(), Failure>>, within: Duration) -> Result<(), ServeError> {
    info!(ev = "node.stop", "stopping: no new requests are taken");
    tokio::select! {
        biased;
        driven = driving => return Err(ServeError::Storage(failure_of(driven))),
        () = host.drain() => {}
        () = tokio::time::sleep(within) => {
            warn!(ev = "node.stop", clients = host.figures().clients, "some clients were not answered in time");
        }
    }
    Ok(())
}

/// Calls peers and answers their calls, until this node is refused. Then it has nothing to say to anybody, and must not look as if
/// it were there; nor take the connections of a sound member whose twin it is.
async fn meet_peers(host: Rc<Host>, cluster: Rc<Cluster>, callers: TcpListener, connect_timeout: Duration) {
    tokio::select! {
        biased;
        () = cluster.until_refused() => {}
        () = listen(Rc::clone(&host), callers) => {}
        () = call(Rc::clone(&host), connect_timeout) => {}
    }
    host.peers(|peers| {
        peers.close();
        cluster.set_peers(peers.figures());
    });
}

/// A recording that cannot begin keeps no node from serving.
fn record(host: &Host, settings: &Settings) {
    let record = &settings.sections.record;
    if record.node.is_empty() {
        return;
    }
    match host.record(Path::new(&record.node), record.max_bytes.0) {
        Ok(()) => info!(ev = "record.begin", "recorded in {}: quorate replay {}", record.node, record.node),
        Err(error) => warn!(ev = "record.end", "cannot record in {}: {error}", record.node),
    }
}

/// Recovers, as soon as the disk has the little room that it takes: to end for want of it would only have somebody start
/// this process again and again.
async fn recover_with_room(
    settings: &Settings,
    wakeup: &Arc<Notify>,
    troubles: &Troubles,
) -> Result<Recovered, ServeError> {
    loop {
        match recover(settings, wakeup, troubles) {
            Err(error) if error.is_for_want_of_room() => {
                let reason = format!("this node cannot start without room on its disk: {error}");
                troubles.begin(TroubleKind::DiskFull, settings.data_dir(), None, reason);
                tokio::time::sleep(ROOM_PAUSE).await;
            }
            recovered => {
                troubles.end(TroubleKind::DiskFull);
                return recovered;
            }
        }
    }
}

/// How often a node that has no room to start looks again.
const ROOM_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// How the driver's task ended: it runs for ever, or fails.
fn failure_of(driven: Result<Result<(), Failure>, tokio::task::JoinError>) -> Failure {
    match driven {
        Ok(Err(failure)) => failure,
        Ok(Ok(())) => unreachable!("the driver runs until it fails"),
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

async fn bind(what: &'static str, address: &str) -> Result<TcpListener, ServeError> {
    let listener = TcpListener::bind(address).await;
    listener.map_err(|source| ServeError::Bind { what, address: address.to_owned(), source })
}

/// Raises the limit of open files as far as it goes, and keeps some for everybody who is no client.
fn clients_max(wanted: usize) -> usize {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    let whole = limit.maximum.or(limit.current);
    if limit.current < whole {
        let raised = rustix::process::Rlimit { current: whole, maximum: limit.maximum };
        if setrlimit(Resource::Nofile, raised).is_ok() {
            limit.current = whole;
        }
    }
    let room = limit.current.unwrap_or(u64::MAX).saturating_sub(FILES_RESERVED).max(1);
    let allowed = wanted.min(usize::try_from(room).unwrap_or(usize::MAX));
    if allowed < wanted {
        warn!(ev = "client.limit", wanted, allowed, "fewer client connections: raise the limit of open files");
    }
    allowed
}
