//! The checks of a restore's target: its keyspaces and limits must hold every entry, and it must be empty.
//! An import shares the last check.

use std::sync::Mutex;

use quorate_core::types::id::Key;
use quorate_core::types::keyspace::Mode;
use quorate_server::internal::SiblingLimits;

use super::entry::Entry;
use super::jobs::Jobs;
use super::manifest::{KeyspaceSummary, Manifest};
use super::scan::scan_partition;
use super::session::Session;
use crate::shared::console::Console;
use crate::shared::exit::Failure;
use crate::shared::units::grouped;
use crate::store::error_reply::printable;
use crate::store::transfer::cluster::Cluster;
use crate::store::transfer::layout::Layout;

/// The number of incompatible keys that an error lists.
const LISTED_MAX: usize = 10;
/// The number of partitions that [`check_cluster_empty`] scans at once.
const SCANS: usize = 8;

/// The keys that the target cannot hold: their number, and descriptions of the first few.
#[derive(Default)]
pub(super) struct Incompatible(Mutex<(u64, Vec<String>)>);

impl Incompatible {
    pub(super) fn add(&self, description: String) {
        let (count, listed) = &mut *self.0.lock().expect("no thread panics with this lock");
        *count += 1;
        if listed.len() < LISTED_MAX {
            listed.push(description);
        }
    }

    pub(super) fn refuse_any(self) -> Result<(), Failure> {
        let (count, mut listed) = self.0.into_inner().expect("no thread panics with this lock");
        if count == 0 {
            return Ok(());
        }
        listed.sort();
        Err(Failure::usage(format!(
            "the target cannot hold {} of the keys:\n  {}\nChange the target (see `quorate cluster keyspace add`), or \
             omit these keys with --skip-incompatible",
            grouped(count),
            listed.join("\n  ")
        )))
    }
}

/// Describes why the target cannot hold an entry, if that is so.
pub(super) fn incompatibility(cluster: &Cluster, entry: &Entry) -> Option<String> {
    let layout = &cluster.layout;
    let describe = |reason: String| Some(format!("key \"{}\": {reason}", entry.key.escape_ascii()));
    if entry.values.is_empty() {
        return None;
    }
    if let Err(error) = Key::new(entry.key.clone().into()) {
        return describe(error.to_string());
    }
    let Some(keyspace) = layout.keyspace(&entry.key) else { return describe("no keyspace matches it".to_owned()) };
    let (count, rules, limits) =
        (entry.values.len(), keyspace.mode.rules(), SiblingLimits::ordinary(keyspace.replicas));
    if count > 1 && keyspace.mode != Mode::Siblings {
        describe(format!("it has {count} siblings, but its keyspace has mode {}", rules.name))
    } else if keyspace.mode == Mode::Register && entry.values.iter().any(|value| value.expires_ms.is_some()) {
        describe(format!("it has a TTL, but its keyspace has mode {}", rules.name))
    } else if let Some(size) =
        entry.values.iter().map(|value| value.bytes.len()).find(|size| *size > layout.value_bytes_max)
    {
        describe(format!("a value has {size} bytes, but storage.max_value is {}", layout.value_bytes_max))
    } else {
        entry.excess_over(limits.for_restore()).and_then(describe)
    }
}

/// Notes each keyspace of the backup whose keys get other guarantees in the target.
pub(super) fn note_changed_modes(console: &Console, manifest: &Manifest, layout: &Layout) {
    let targets: Vec<_> = layout.keyspaces.iter().map(KeyspaceSummary::of).collect();
    for source in &manifest.keyspaces {
        let matching = targets.iter().filter(|target| source.prefix.starts_with(&target.prefix));
        if let Some(target) = matching.max_by_key(|target| target.prefix.len()).filter(|it| it.mode != source.mode) {
            console.note(printable(&format!(
                "keys with the prefix \"{}\" had mode {} in the backup, and have mode {} in the target",
                source.prefix, source.mode, target.mode
            )));
        }
    }
}

/// Like [`check_empty`], on connections of its own.
pub(crate) fn check_cluster_empty(console: &Console, cluster: &Cluster, advice: &str) -> Result<(), Failure> {
    let jobs = Jobs::new()?;
    check_empty(console, &jobs, &mut Session::several(cluster, SCANS, &jobs)?, advice)
}

/// Fails with `advice` if the target has any key.
pub(super) fn check_empty(
    console: &Console,
    jobs: &Jobs,
    sessions: &mut [Session<'_>],
    advice: &str,
) -> Result<(), Failure> {
    let partitions = 0..sessions[0].cluster.layout.summary.partitions;
    let refuse_any = |entries: Vec<Entry>| match entries.first() {
        None => Ok(()),
        Some(entry) => Err(Failure::usage(format!(
            "the target is not empty: it has the key \"{}\", and there is no attempt to resume\n{advice}",
            entry.key.escape_ascii()
        ))),
    };
    let scan = |session: &mut Session<'_>, partition| scan_partition(session, partition, None, refuse_any);
    jobs.run((console, "target partitions checked"), sessions, partitions, scan).map(drop)
}
