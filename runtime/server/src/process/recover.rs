//! From a data directory to a node: whose it is, what was lost, and who may found.

use std::path::Path;
use std::sync::Arc;

use quorate_console::warn;
use quorate_core::Node;
use quorate_core::io::storage_op::{IdentityRecord, IdentityStage};
use quorate_core::storage::store::Opened;
use quorate_core::storage::wal::Lost;
use quorate_core::types::config::Founding;
use quorate_core::types::id::{LogPosition, NodeId};
use quorate_storage::alarms::{TroubleKind, Troubles};
use quorate_storage::disk::{Claim, FileDisk};
use quorate_storage::migration::Migration;
use quorate_storage::{DiskOptions, DiskStore, Engine, MemoryStore, StartError, Wake, marker};
use tokio::sync::Notify;

use super::{ServeError, quarantine};
use crate::config::{EngineSettings, Settings};

/// A node as its disk left it.
pub(super) struct Recovered {
    pub(super) node: Node,
    pub(super) engine: Engine<FileDisk>,
    pub(super) replayed: u64,
    /// What the cluster was founded with: where the configuration names no keyspaces, those of the data directory.
    pub(super) founding: Founding,
}

/// The node that a data directory makes. Where that has lost acknowledged state and others hold it, the node runs shut
/// out: it touches nothing and answers for nothing, but it can say so, and be told to begin a new life.
pub(super) fn recover(settings: &Settings, wakeup: &Arc<Notify>, troubles: &Troubles) -> Result<Recovered, ServeError> {
    if matches!(settings.engine, EngineSettings::Lsm(_)) {
        marker::check(settings.data_dir())?;
    }
    if let Some(aside) = quarantine::carry_out(settings.data_dir())? {
        warn!(
            ev = "node.rejoin",
            "the data of this node's last life is in {}; delete it when it is not wanted any more",
            aside.display()
        );
    }
    match open(settings, wakeup, troubles) {
        Err(error) if error.is_damage() && settings.members.len() > 1 => {
            troubles.begin(TroubleKind::Damaged, settings.data_dir(), None, error.to_string());
            let engine = Engine::Memory(MemoryStore::default());
            Ok(Recovered { node: Node::shut_out(), engine, replayed: 0, founding: settings.founding.clone() })
        }
        opened => opened,
    }
}

/// Opens what the data directory holds, and decides how the node begins: founded, recovered, or blank.
fn open(settings: &Settings, wakeup: &Arc<Notify>, troubles: &Troubles) -> Result<Recovered, ServeError> {
    let seed = entropy()?;
    let Settings { me, founding, node: config, .. } = settings;
    let bootstrap = settings.sections.cluster.bootstrap && !quarantine::has_earlier_life(settings.data_dir());
    let found = || Node::found(*me, founding.clone(), config.clone(), seed);
    let blank = || Node::blank(*me, founding.clone(), config.clone(), seed);
    let options = match &settings.engine {
        EngineSettings::Memory => {
            refuse_to_forget(settings.data_dir())?;
            let node = if bootstrap { found() } else { blank() };
            let engine = Engine::Memory(MemoryStore::default());
            return Ok(Recovered { node, engine, replayed: 0, founding: founding.clone() });
        }
        EngineSettings::Lsm(options) => options,
    };
    migrate(settings, options)?;
    let log = settings.data_dir().join("log");
    let disk = FileDisk::open_telling(&log, troubles)?;
    let mut claim = Claim::default();
    claim.add(settings.data_dir())?;
    claim.add(&log)?;
    let second = disk.another();
    let mut options = options.clone();
    options.log.salt = entropy()?;
    let driver = Arc::clone(wakeup);
    let wakeup: Wake = Arc::new(move || driver.notify_one());
    let tree = settings.data_dir().join("tree");
    let (store, opened) = DiskStore::open(disk, second, &tree, options, &wakeup, claim, troubles)
        .map_err(|source| ServeError::Store { data_dir: settings.data_dir().to_owned(), source })?;
    let Opened { mut facts, recovered, replayed, lost, cut } = opened;
    check_lost(settings.data_dir(), &lost)?;
    if let Some(cut) = cut {
        warn!(ev = "node.start", segment = %cut.segment, "an unfinished write at the end of the log was cut; nothing \
              in it had been acknowledged");
    }
    // Until a node is admitted, its id is only a proposal and it holds no data.
    let is_joining =
        |identity: &&mut IdentityRecord| identity.stage == IdentityStage::Joining && !settings.seeds.is_empty();
    if let Some(identity) = facts.identity.as_mut().filter(is_joining) {
        identity.me = *me;
    }
    let mut theirs = facts.identity.as_ref().map(|identity| identity.founding.clone());
    let node = match &facts.identity {
        Some(identity) => {
            check_identity(settings, identity.me, &identity.founding)?;
            match identity.stage {
                // Nobody has let it in: its operator forgot at the first start that it was to found.
                IdentityStage::Joining if bootstrap => {
                    theirs = None;
                    found()
                }
                IdentityStage::Joining | IdentityStage::Founding | IdentityStage::Member => {
                    Node::recover(config.clone(), seed, &facts, recovered)
                }
            }
        }
        // Only a directory that nothing was ever written to may found a member.
        None if bootstrap && recovered == LogPosition(0) => found(),
        None => blank(),
    };
    marker::write(settings.data_dir())?;
    // A founding that began anew, if it did, is the configuration's.
    let founding = theirs.filter(|theirs| keeps(settings, theirs)).unwrap_or_else(|| founding.clone());
    Ok(Recovered { node, engine: Engine::Disk(Box::new(store)), replayed, founding })
}

/// Migrates a data directory of format 1. One that the node would refuse is left as it is.
fn migrate(settings: &Settings, options: &DiskOptions) -> Result<(), ServeError> {
    let data_dir = settings.data_dir();
    let failed = |error| store_error(data_dir, error);
    let Some(migration) = Migration::open(data_dir, options).map_err(failed)? else { return Ok(()) };
    check_lost(data_dir, migration.lost())?;
    if let Some(identity) = migration.identity() {
        check_identity(settings, identity.me, &identity.founding)?;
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
    if lost.is_empty() { Ok(()) } else { Err(ServeError::Lost { what: name_lost(lost), log: data_dir.join("log") }) }
}

/// A node without a log must not begin anew where one with a log has left its data.
pub(super) fn refuse_to_forget(data_dir: &Path) -> Result<(), ServeError> {
    let holds = |name: &str| std::fs::read_dir(data_dir.join(name)).is_ok_and(|mut entries| entries.next().is_some());
    match holds("log") || holds("tree") {
        true => Err(ServeError::OtherEngine { data_dir: data_dir.to_owned() }),
        false => Ok(()),
    }
}

pub(super) fn check_identity(settings: &Settings, theirs: NodeId, founding: &Founding) -> Result<(), ServeError> {
    let data_dir = || settings.data_dir().to_owned();
    if theirs != settings.me || founding.cluster() != settings.founding.cluster() {
        let cluster = founding.cluster().0;
        return Err(ServeError::OtherNode { data_dir: data_dir(), theirs, cluster, ours: settings.me });
    }
    if *founding != settings.founding && !keeps(settings, founding) {
        return Err(ServeError::OtherFounding { data_dir: data_dir() });
    }
    Ok(())
}

/// Whether a data directory may keep the keyspaces it was founded with: the configuration names none, and all else fits.
/// So a changed default never keeps a running cluster from starting.
fn keeps(settings: &Settings, theirs: &Founding) -> bool {
    let ours = &settings.founding;
    let rest = |founding: &Founding| (founding.cluster(), founding.partitions(), founding.rf());
    !settings.names_keyspaces && rest(ours) == rest(theirs) && ours.members() == theirs.members()
}

fn name_lost(lost: &[Lost]) -> String {
    const NAMED: usize = 3;
    let mut names: Vec<String> = lost
        .iter()
        .take(NAMED)
        .map(|Lost { first, last, .. }| match last {
            Some(last) if last == first => format!("record {first}"),
            Some(last) => format!("records {first} to {last}"),
            None => format!("everything from record {first} on"),
        })
        .collect();
    if lost.len() > NAMED {
        names.push(format!("{} more places", lost.len() - NAMED));
    }
    names.join(", ")
}

fn entropy() -> Result<u64, ServeError> {
    getrandom::u64().map_err(|error| ServeError::System { what: "no randomness", source: error.into() })
}
