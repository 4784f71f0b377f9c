//! Read groups: attributes each read of a register key to the write that it observed.
//!
//! A read group (a "cluster" in the literature) is one write and all operations that observed it. If every value is
//! written once, or every result carries its version, each read belongs to exactly one group and the near-linear zones
//! algorithm applies. If a read could belong to more than one group, this module returns
//! [`AttributionError::Ambiguous`] and gives no verdict.
//!
//! These operations are omitted without changing the verdict:
//! - Reads without a result, and writes that definitely failed.
//! - Writes with an unknown outcome that no operation observed, because a register without them allows the same
//!   observations. This is computed as a fixpoint: an observed compare-and-set with an unknown outcome keeps the writer
//!   of its expected value live.
//!
//! A failed compare-and-set that does not report the value it saw only implies "not this value". It belongs to no group
//! and is returned separately in [`ReadGroups::inequalities`].

use std::collections::VecDeque;

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::rules::{Identity, Role, Rules, role};
use crate::model::writers::Writers;

/// Sentinel for a missing operation ID or group index.
pub(crate) const NONE: u32 = u32::MAX;

/// Index of the initial value's group. Its write is virtual and precedes all operations.
pub(crate) const INITIAL: u32 = 0;

/// One write and the operations that observed it.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    /// The writing operation, or [`NONE`] for the initial value.
    pub(crate) writer: OperationId,
    /// The group whose value the writer expected if it is a compare-and-set, otherwise [`NONE`].
    pub(crate) source: u32,
    /// Whether another write has the same value, so that the value does not identify the writer.
    repeated: bool,
    /// Whether the write is known to have taken effect, either because it succeeded or because it was observed.
    pub(crate) live: bool,
}

impl Cluster {
    /// Returns the group of a write that is known to have taken effect.
    pub(crate) fn confirmed(writer: OperationId, source: u32) -> Self {
        Cluster { writer, source, repeated: false, live: true }
    }
}

/// All read groups of one key.
#[derive(Clone, Debug)]
pub(crate) struct Clusters {
    /// The groups, starting with that of the initial value.
    pub(crate) all: Vec<Cluster>,
    /// The group of each operation of the key, in input order, or [`NONE`] if the operation imposes no constraint.
    pub(crate) of: Vec<u32>,
    /// Failed compare-and-sets that only imply "not this value".
    pub(crate) inequalities: Vec<OperationId>,
    /// Whether observers were attributed by value or by version.
    pub(crate) identity: Identity,
    /// Whether some attribution was one of multiple candidates. A conflict then proves no violation, but a valid order
    /// is still a witness.
    pub(crate) is_guessed: bool,
}

/// The reason the operations of a key cannot be attributed to writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// This operation could have observed more than one write.
    Ambiguous(OperationId),
    /// The last of these operations observed a value that was never written. Each operation depends on the next.
    NeverWritten(Vec<OperationId>),
}

impl Clusters {
    /// Returns a copy of the groups with each live writer's ID mapped through `number`.
    pub(crate) fn renumbered(&self, number: impl Fn(OperationId) -> OperationId) -> Self {
        let mut clusters = self.clone();
        for cluster in clusters.all.iter_mut().filter(|cluster| cluster.writer != NONE && cluster.live) {
            cluster.writer = number(cluster.writer);
        }
        clusters
    }

    /// Attributes every operation of one register key: by version where possible, otherwise by value.
    pub(crate) fn of_key(history: &History, ids: &[OperationId], rules: &Rules) -> Result<Self, Trouble> {
        let versions = ids.iter().any(|id| history.operation(*id).version().is_some());
        // Inconclusive versions give no verdict, so fall back to values.
        if versions && let Some(clusters) = Builder::new(history, ids, rules).by_version() {
            return Ok(clusters);
        }
        Builder::new(history, ids, rules).by_value()
    }
}

struct Builder<'a> {
    history: &'a History,
    ids: &'a [OperationId],
    rules: &'a Rules,
    clusters: Clusters,
    by_value: Writers,
    by_version: FastMap<&'a Value, u32>,
    /// Groups of the writes whose result carried no version, by value, in history order.
    unversioned: FastMap<&'a Value, VecDeque<u32>>,
}

impl<'a> Builder<'a> {
    fn new(history: &'a History, ids: &'a [OperationId], rules: &'a Rules) -> Self {
        let initial = Cluster { writer: NONE, source: NONE, repeated: false, live: true };
        let writes = ids.iter().filter(|id| history.operation(**id).kind != Kind::Read).count();
        let mut all = Vec::with_capacity(writes + 1);
        all.push(initial);
        Builder {
            history,
            ids,
            rules,
            clusters: Clusters {
                all,
                of: vec![NONE; ids.len()],
                inequalities: Vec::new(),
                identity: Identity::Value,
                is_guessed: false,
            },
            by_value: Writers::with_capacity(writes + 1),
            by_version: FastMap::default(),
            unversioned: FastMap::default(),
        }
    }

    fn by_value(mut self) -> Result<Clusters, Trouble> {
        self.open_clusters();
        for (at, id) in self.ids.iter().enumerate() {
            match role(self.history, *id, self.rules) {
                Role::Nothing | Role::Write(_) => {}
                Role::Swap(..) => {
                    let own = self.clusters.of[at];
                    if self.clusters.all[own as usize].live {
                        self.settle(*id, own)?;
                    }
                }
                Role::Observe(value) => {
                    let cluster = self.written_once(*id, value)?;
                    self.clusters.of[at] = cluster;
                    self.settle(*id, cluster)?;
                }
                Role::Differ(_) => self.clusters.inequalities.push(*id),
            }
        }
        Ok(self.forget_dead())
    }

    /// Attributes operations by the versions in their results. Returns `None` if the versions are inconclusive.
    fn by_version(mut self) -> Option<Clusters> {
        self.open_clusters();
        self.clusters.identity = Identity::Version;
        self.open_versions()?;
        for (at, id) in self.ids.iter().enumerate() {
            match role(self.history, *id, self.rules) {
                Role::Nothing | Role::Write(_) => {}
                Role::Swap(..) => {
                    let own = self.clusters.of[at];
                    if self.clusters.all[own as usize].live {
                        self.settle(*id, own).ok()?;
                    }
                }
                Role::Observe(value) => {
                    let cluster = self.of_version(*id, value)?;
                    self.clusters.of[at] = cluster;
                    self.settle(*id, cluster).ok()?;
                }
                Role::Differ(expected) => match self.history.operation(*id).version() {
                    Some(version) => {
                        let cluster = *self.by_version.get(version)?;
                        if self.value_of(cluster) == expected {
                            return None;
                        }
                        self.clusters.of[at] = cluster;
                        self.settle(*id, cluster).ok()?;
                    }
                    None => self.clusters.inequalities.push(*id),
                },
            }
        }
        Some(self.forget_dead())
    }

    /// Creates one group per write and indexes the groups by value.
    fn open_clusters(&mut self) {
        self.by_value.find_or_insert(&self.rules.init, INITIAL, |_| {
            unreachable!("the index is empty, so there is nothing to compare")
        });
        for (at, id) in self.ids.iter().enumerate() {
            let (Role::Write(value) | Role::Swap(_, value)) = role(self.history, *id, self.rules) else { continue };
            let number = self.clusters.all.len() as u32;
            let live = self.history.operation(*id).outcome == Outcome::Ok;
            let value_of = |number| value_of(self.history, self.rules, &self.clusters.all, number);
            let other = self.by_value.find_or_insert(value, number, value_of);
            if let Some(other) = other {
                self.clusters.all[other as usize].repeated = true;
            }
            let repeated = other.is_some();
            self.clusters.all.push(Cluster { writer: *id, source: NONE, repeated, live });
            self.clusters.of[at] = number;
        }
    }

    /// Indexes the groups by version. Returns `None` if two writes carry the same version.
    fn open_versions(&mut self) -> Option<()> {
        for number in 1..self.clusters.all.len() as u32 {
            let writer = self.history.operation(self.clusters.all[number as usize].writer);
            match writer.version() {
                Some(version) => {
                    if self.by_version.insert(version, number).is_some() {
                        return None;
                    }
                }
                None => self.unversioned.entry(&writer.value).or_default().push_back(number),
            }
        }
        Some(())
    }

    fn of_version(&mut self, id: OperationId, value: &'a Value) -> Option<u32> {
        let initial_is_unique = !self.clusters.all[INITIAL as usize].repeated;
        let missed = *value == self.rules.init && initial_is_unique;
        let Some(version) = self.history.operation(id).version() else {
            return if missed { Some(INITIAL) } else { self.written_once(id, value).ok() };
        };
        if let Some(cluster) = self.by_version.get(version) {
            return (self.value_of(*cluster) == value).then_some(*cluster);
        }
        match self.unversioned.get_mut(value) {
            // The initial value has no version either, so the read could have observed it or this write.
            Some(_) if *value == self.rules.init => None,
            // A write with an unknown outcome has only one version, so it cannot be assigned a second. Among multiple
            // candidates choose the first: it started earliest, so it fits wherever another would.
            Some(writers) => {
                let cluster = writers.pop_front()?;
                self.clusters.is_guessed |= !writers.is_empty();
                self.by_version.insert(version, cluster);
                Some(cluster)
            }
            // A miss may carry a floor version that no write has. It is a read of the initial value only if that value
            // was never written again, because a tombstone below the floor may have been garbage-collected.
            None => missed.then_some(INITIAL),
        }
    }

    fn value_of(&self, cluster: u32) -> &'a Value {
        value_of(self.history, self.rules, &self.clusters.all, cluster)
    }

    /// Returns the only group that an observer of `value` can belong to.
    fn written_once(&self, id: OperationId, value: &Value) -> Result<u32, Trouble> {
        match self.by_value.find(value, |number| self.value_of(number)) {
            Some(cluster) if self.clusters.all[cluster as usize].repeated => Err(Trouble::Ambiguous(id)),
            Some(cluster) => Ok(cluster),
            None => Err(Trouble::NeverWritten(vec![id])),
        }
    }

    /// Marks a write as live because `observer` saw it, and likewise the chain of writes that it depends on through
    /// compare-and-sets.
    fn settle(&mut self, by: OperationId, mut cluster: u32) -> Result<(), Trouble> {
        let mut path = Vec::new();
        loop {
            let number = cluster as usize;
            self.clusters.all[number].live = true;
            let Cluster { writer, source, .. } = self.clusters.all[number];
            if writer == NONE || source != NONE {
                return Ok(());
            }
            let Role::Swap(expected, _) = role(self.history, writer, self.rules) else { return Ok(()) };
            path.extend(path.is_empty().then_some(by));
            path.push(writer);
            cluster = self.written_once(writer, expected).map_err(|trouble| match trouble {
                Trouble::NeverWritten(_) => Trouble::NeverWritten(std::mem::take(&mut path)),
                Trouble::Ambiguous(id) => Trouble::Ambiguous(id),
            })?;
            self.clusters.all[number].source = cluster;
        }
    }

    /// Removes the writes with an unknown outcome that no operation observed.
    fn forget_dead(mut self) -> Clusters {
        for cluster in &mut self.clusters.of {
            if *cluster != NONE && !self.clusters.all[*cluster as usize].live {
                *cluster = NONE;
            }
        }
        self.clusters
    }
}

/// Returns the value written in a group.
fn value_of<'a>(history: &'a History, rules: &'a Rules, all: &[Cluster], cluster: u32) -> &'a Value {
    match all[cluster as usize].writer {
        NONE => &rules.init,
        writer => &history.operation(writer).value,
    }
}
