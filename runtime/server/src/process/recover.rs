//! Startup recovery: opens the data directory, checks its owner and any data loss, and decides whether the node
//! bootstraps, recovers or joins.

use quorate_storage::DiskStore;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;

use quorate_core::Node;
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::storage_op::{IdentityRecord, IdentityStage};
use quorate_core::storage::store::Opened;
use quorate_core::storage::wal::Lost;
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{Incarnation, LogPosition, NodeId};
use quorate_storage::alarms::{AlarmKind, Alarms};
use quorate_storage::disk::{DirectoryGuard, FileDisk};
use quorate_storage::migration::Migration;
use quorate_storage::{DiskOptions, Engine, MemoryStore, StartError, Wake, marker};
use tokio::sync::Notify;
use tracing::warn;

use super::{ServeError, auto_bootstrap, quarantine};
use crate::config::{EngineSettings, Settings};
use crate::driver::log_raised_disk_version;

/// A node and its storage, recovered from the data directory.
pub(super) struct Recovered {
    pub(super) node: Node,
    pub(super) engine: Engine<FileDisk>,
    pub(super) replayed: u64,
    /// Whether the node had become a member before this start.
    pub(super) was_member: bool,
    /// The incarnation that the node last accepted of each peer.
    pub(super) peers: Vec<(NodeId, Incarnation)>,
    /// The cluster's bootstrap configuration. If the node's configuration lists no keyspaces, these come from the data
    /// directory.
    pub(super) bootstrap: BootstrapConfig,
}

/// Recovers a node from its data directory.
///
/// If the directory has lost acknowledged state and there are other members, the node starts fenced. It then neither
/// touches the data nor serves requests, but it can report the problem and be told to rejoin.
pub(super) fn recover(settings: &Settings, wakeup: &Arc<Notify>, alarms: &Alarms) -> Result<Recovered, ServeError> {
    if matches!(settings.engine, EngineSettings::Lsm(_)) {
        marker::check(settings.data_dir())?;
    }
    if let Some(aside) = quarantine::move_if_requested(settings.data_dir())? {
        warn!(
            ev = "node.rejoin",
            "the data of this node's previous incarnation was moved to {}; delete it when it is no longer needed",
            aside.display()
        );
    }
    match open(settings, wakeup, alarms) {
        Err(error) if error.is_data_loss() && settings.members.len() > 1 => {
            alarms.raise(AlarmKind::Damaged, settings.data_dir(), None, error.to_string());
            let engine = Engine::Memory(MemoryStore::default());
            Ok(Recovered {
                node: Node::fenced(),
                engine,
                replayed: 0,
                was_member: false,
                peers: Vec::new(),
                bootstrap: settings.bootstrap.clone(),
            })
        }
        opened => opened,
    }
}

/// Opens the data directory and decides how the node starts: bootstrapping, recovering, or without an identity.
fn open(settings: &Settings, wakeup: &Arc<Notify>, alarms: &Alarms) -> Result<Recovered, ServeError> {
    let seed = entropy()?;
    let Settings { me, bootstrap: configured, node: config, .. } = settings;
    let is_requested = settings.sections.cluster.bootstrap || auto_bootstrap::is_requested(settings);
    let bootstrap = is_requested && !quarantine::has_earlier_incarnation(settings.data_dir());
    let bootstrap_node = || {
        Node::bootstrap(*me, configured.clone(), config.clone(), seed)
            .with_disk_version(settings.sections.version_max())
    };
    let empty_node = || Node::join(*me, configured.clone(), config.clone(), seed);
    let options = match &settings.engine {
        EngineSettings::Memory => {
            check_no_disk_data(settings.data_dir())?;
            let node = if bootstrap { bootstrap_node() } else { empty_node() };
            let engine = Engine::Memory(MemoryStore::default());
            return Ok(Recovered {
                node,
                engine,
                replayed: 0,
                was_member: false,
                peers: Vec::new(),
                bootstrap: configured.clone(),
            });
        }
        EngineSettings::Lsm(options) => options,
    };
    let engine = settings.disk_engine();
    engine.check(settings.data_dir())?;
    migrate(settings, options)?;
    let log = settings.data_dir().join("log");
    let disk = FileDisk::open(&log, alarms)?;
    engine.record(settings.data_dir())?;
    let mut claim = DirectoryGuard::default();
    claim.add(settings.data_dir())?;
    claim.add(&log)?;
    let second = disk.clone_handle();
    let mut options = options.clone();
    options.log.salt = entropy()?;
    let driver = Arc::clone(wakeup);
    let wakeup: Wake = Arc::new(move || driver.notify_one());
    let tree = settings.data_dir().join("tree");
    let failed = |source| ServeError::Store { data_dir: settings.data_dir().to_owned(), source };
    let (mut store, opened) =
        DiskStore::open(engine, [disk, second], &tree, options, &wakeup, claim, alarms).map_err(failed)?;
    store.set_scrub_interval(std::time::Duration::from_micros(settings.sections.storage.scrub_interval.0.as_micros()));
    if let Some(threads) = NonZeroUsize::new(settings.sections.storage.read_threads) {
        store.start_read_pool(threads, &wakeup).map_err(failed)?;
    }
    let Opened { mut facts, recovered, replayed, lost, cut: torn_tail } = opened;
    check_lost(settings.data_dir(), &lost)?;
    if let Some(torn_tail) = torn_tail {
        warn!(ev = "node.start", segment = %torn_tail.segment, "truncated an unreadable write at the end of the WAL. \
             A crash during a write leaves one, and then it was never acknowledged; if there was no crash, check the disk");
    }
    // Until a node is admitted, its id is only a proposal and it holds no data.
    let is_joining =
        |identity: &&mut IdentityRecord| identity.stage == IdentityStage::Joining && !settings.seeds.is_empty();
    if let Some(identity) = facts.identity.as_mut().filter(is_joining) {
        identity.me = *me;
    }
    let mut stored_config = facts.identity.as_ref().map(|identity| identity.bootstrap.clone());
    let node = match &facts.identity {
        Some(identity) => {
            check_identity(settings, identity.me, &identity.bootstrap)?;
            match identity.stage {
                // The node was never admitted: it has waited for the other replicas, or the operator forgot
                // `cluster.bootstrap` on the first start.
                IdentityStage::Joining if bootstrap => {
                    stored_config = None;
                    bootstrap_node()
                }
                IdentityStage::Joining | IdentityStage::Bootstrapping | IdentityStage::Member => {
                    Node::recover(config.clone(), seed, &facts, recovered)
                }
            }
        }
        // Only a directory that has never been written to may bootstrap a member.
        None if bootstrap && recovered == LogPosition(0) => bootstrap_node(),
        None => empty_node(),
    };
    // The node has had no input yet, so it has stored nothing that an older release would misread.
    let is_old = facts.identity.is_some() && marker::disk_version(settings.data_dir())? < ClusterVersion::OLDEST_SERVED;
    let disk_version = marker::raise(settings.data_dir(), node.disk_version())?;
    if is_old {
        log_raised_disk_version(disk_version);
    }
    let node = node.with_disk_version(disk_version);
    // If bootstrap has just restarted, the configuration's values apply instead of the stored ones.
    let effective = stored_config
        .filter(|stored_config| may_keep_stored_keyspaces(settings, stored_config))
        .unwrap_or_else(|| configured.clone());
    let was_member = facts.identity.is_some_and(|identity| identity.stage == IdentityStage::Member);
    let peers = facts.peers.iter().map(|(peer, known)| (*peer, known.incarnation)).collect();
    Ok(Recovered { node, engine: Engine::Disk(Box::new(store)), replayed, was_member, peers, bootstrap: effective })
}

/// Migrates a data directory of format 1. A directory that the node would reject is left unchanged.
fn migrate(settings: &Settings, options: &DiskOptions) -> Result<(), ServeError> {
    let data_dir = settings.data_dir();
    let failed = |error| store_error(data_dir, error);
    let Some(migration) = Migration::open(data_dir, options).map_err(failed)? else { return Ok(()) };
    check_lost(data_dir, migration.lost())?;
    if let Some(identity) = migration.identity() {
        check_identity(settings, identity.me, &identity.bootstrap)?;
    }
    let mut options = options.clone();
    options.log.salt = entropy()?;
    migration.run(&options).map_err(failed)
}

pub(super) fn store_error(data_dir: &Path, error: StartError) -> ServeError {
    match error {
        StartError::Directory(error) => error.into(),
        source @ (StartError::Tree { .. } | StartError::Store(_) | StartError::Thread(_)) => {
            ServeError::Store { data_dir: data_dir.to_owned(), source }
        }
    }
}

pub(super) fn check_lost(data_dir: &Path, lost: &[Lost]) -> Result<(), ServeError> {
    if lost.is_empty() {
        Ok(())
    } else {
        Err(ServeError::Lost { what: describe_lost(lost), log: data_dir.join("log") })
    }
}

/// Fails if the directory holds data of the disk engine, which a node with the memory engine would silently ignore.
pub(super) fn check_no_disk_data(data_dir: &Path) -> Result<(), ServeError> {
    let has_entries =
        |name: &str| std::fs::read_dir(data_dir.join(name)).is_ok_and(|mut entries| entries.next().is_some());
    match has_entries("log") || has_entries("tree") {
        true => Err(ServeError::OtherEngine { data_dir: data_dir.to_owned() }),
        false => Ok(()),
    }
}

pub(super) fn check_identity(
    settings: &Settings,
    stored_id: NodeId,
    bootstrap: &BootstrapConfig,
) -> Result<(), ServeError> {
    let data_dir = || settings.data_dir().to_owned();
    if stored_id != settings.me || bootstrap.cluster() != settings.bootstrap.cluster() {
        let cluster = bootstrap.cluster().0;
        return Err(ServeError::OtherNode { data_dir: data_dir(), theirs: stored_id, cluster, ours: settings.me });
    }
    if *bootstrap != settings.bootstrap && !may_keep_stored_keyspaces(settings, bootstrap) {
        return Err(ServeError::OtherBootstrap { data_dir: data_dir() });
    }
    Ok(())
}

/// Returns whether a data directory may keep the keyspaces it was bootstrapped with: the configuration lists none, and
/// everything else matches. A change of the default keyspaces therefore never stops an existing cluster from starting.
fn may_keep_stored_keyspaces(settings: &Settings, stored: &BootstrapConfig) -> bool {
    let configured = &settings.bootstrap;
    let rest = |bootstrap: &BootstrapConfig| (bootstrap.cluster(), bootstrap.partitions(), bootstrap.rf());
    !settings.names_keyspaces && rest(configured) == rest(stored) && configured.members() == stored.members()
}

fn describe_lost(lost: &[Lost]) -> String {
    const LISTED_MAX: usize = 3;
    let mut names: Vec<String> = lost
        .iter()
        .take(LISTED_MAX)
        .map(|Lost { first, last, .. }| match last {
            Some(last) if last == first => format!("record {first}"),
            Some(last) => format!("records {first} to {last}"),
            None => format!("all records from {first} on"),
        })
        .collect();
    if lost.len() > LISTED_MAX {
        names.push(format!("{} more ranges", lost.len() - LISTED_MAX));
    }
    names.join(", ")
}

fn entropy() -> Result<u64, ServeError> {
    getrandom::u64().map_err(|error| ServeError::System { what: "cannot obtain random bytes", source: error.into() })
}
