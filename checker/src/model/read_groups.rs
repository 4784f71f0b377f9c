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
use crate::model::writers::WriterIndex;

/// Sentinel for a missing operation ID or group index.
pub(crate) const NONE: u32 = u32::MAX;

/// Index of the initial value's group. Its write is virtual and precedes all operations.
pub(crate) const INITIAL: u32 = 0;

/// One write and the operations that observed it.
#[derive(Clone, Debug)]
pub(crate) struct ReadGroup {
    /// The writing operation, or [`NONE`] for the initial value.
    pub(crate) writer: OperationId,
    /// The group whose value the writer expected if it is a compare-and-set, otherwise [`NONE`].
    pub(crate) source: u32,
    /// Whether another write has the same value, so that the value does not identify the writer.
    repeated: bool,
    /// Whether the write is known to have taken effect, either because it succeeded or because it was observed.
    pub(crate) live: bool,
}

impl ReadGroup {
    /// Returns the group of a write that is known to have taken effect.
    pub(crate) fn confirmed(writer: OperationId, source: u32) -> Self {
        ReadGroup { writer, source, repeated: false, live: true }
    }
}

/// All read groups of one key.
#[derive(Clone, Debug)]
pub(crate) struct ReadGroups {
    /// The groups, starting with that of the initial value.
    pub(crate) all: Vec<ReadGroup>,
    /// The group of each operation of the key, in input order, or [`NONE`] if the operation imposes no constraint.
    pub(crate) group_of: Vec<u32>,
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
pub(crate) enum AttributionError {
    /// This operation could have observed more than one write.
    Ambiguous(OperationId),
    /// The last of these operations observed a value that was never written. Each operation depends on the next.
    NeverWritten(Vec<OperationId>),
}

impl ReadGroups {
    /// Returns a copy of the groups with each live writer's ID mapped through `number`.
    pub(crate) fn renumbered(&self, number: impl Fn(OperationId) -> OperationId) -> Self {
        let mut groups = self.clone();
        for group in groups.all.iter_mut().filter(|group| group.writer != NONE && group.live) {
            group.writer = number(group.writer);
        }
        groups
    }

    /// Attributes every operation of one register key: by version where possible, otherwise by value.
    pub(crate) fn of_key(history: &History, ids: &[OperationId], rules: &Rules) -> Result<Self, AttributionError> {
        let has_versions = ids.iter().any(|id| history.operation(*id).version().is_some());
        // Inconclusive versions give no verdict, so fall back to values.
        if has_versions && let Some(groups) = Builder::new(history, ids, rules).by_version() {
            return Ok(groups);
        }
        Builder::new(history, ids, rules).by_value()
    }
}

struct Builder<'a> {
    history: &'a History,
    ids: &'a [OperationId],
    rules: &'a Rules,
    groups: ReadGroups,
    by_value: WriterIndex,
    by_version: FastMap<&'a Value, u32>,
    /// Groups of the writes whose result carried no version, by value, in history order.
    unversioned: FastMap<&'a Value, VecDeque<u32>>,
}

impl<'a> Builder<'a> {
    fn new(history: &'a History, ids: &'a [OperationId], rules: &'a Rules) -> Self {
        let initial = ReadGroup { writer: NONE, source: NONE, repeated: false, live: true };
        let writes = ids.iter().filter(|id| history.operation(**id).kind != Kind::Read).count();
        let mut all = Vec::with_capacity(writes + 1);
        all.push(initial);
        Builder {
            history,
            ids,
            rules,
            groups: ReadGroups {
                all,
                group_of: vec![NONE; ids.len()],
                inequalities: Vec::new(),
                identity: Identity::Value,
                is_guessed: false,
            },
            by_value: WriterIndex::with_capacity(writes + 1),
            by_version: FastMap::default(),
            unversioned: FastMap::default(),
        }
    }

    fn by_value(mut self) -> Result<ReadGroups, AttributionError> {
        self.create_groups();
        for (at, id) in self.ids.iter().enumerate() {
            match role(self.history, *id, self.rules) {
                Role::Nothing | Role::Write(_) => {}
                Role::Swap(..) => {
                    let own_group = self.groups.group_of[at];
                    if self.groups.all[own_group as usize].live {
                        self.mark_live(*id, own_group)?;
                    }
                }
                Role::Observe(value) => {
                    let group = self.unique_group(*id, value)?;
                    self.groups.group_of[at] = group;
                    self.mark_live(*id, group)?;
                }
                Role::Differ(_) => self.groups.inequalities.push(*id),
            }
        }
        Ok(self.drop_unobserved())
    }

    /// Attributes operations by the versions in their results. Returns `None` if the versions are inconclusive.
    fn by_version(mut self) -> Option<ReadGroups> {
        self.create_groups();
        self.groups.identity = Identity::Version;
        self.index_versions()?;
        for (at, id) in self.ids.iter().enumerate() {
            match role(self.history, *id, self.rules) {
                Role::Nothing | Role::Write(_) => {}
                Role::Swap(..) => {
                    let own_group = self.groups.group_of[at];
                    if self.groups.all[own_group as usize].live {
                        self.mark_live(*id, own_group).ok()?;
                    }
                }
                Role::Observe(value) => {
                    let group = self.group_by_version(*id, value)?;
                    self.groups.group_of[at] = group;
                    self.mark_live(*id, group).ok()?;
                }
                Role::Differ(expected) => match self.history.operation(*id).version() {
                    Some(version) => {
                        let group = *self.by_version.get(version)?;
                        if self.value_of(group) == expected {
                            return None;
                        }
                        self.groups.group_of[at] = group;
                        self.mark_live(*id, group).ok()?;
                    }
                    None => self.groups.inequalities.push(*id),
                },
            }
        }
        Some(self.drop_unobserved())
    }

    /// Creates one group per write and indexes the groups by value.
    fn create_groups(&mut self) {
        self.by_value.find_or_insert(&self.rules.init, INITIAL, |_| {
            unreachable!("the index is empty, so there is nothing to compare")
        });
        for (at, id) in self.ids.iter().enumerate() {
            let (Role::Write(value) | Role::Swap(_, value)) = role(self.history, *id, self.rules) else { continue };
            let number = self.groups.all.len() as u32;
            let live = self.history.operation(*id).outcome == Outcome::Ok;
            let value_of = |number| value_of(self.history, self.rules, &self.groups.all, number);
            let other = self.by_value.find_or_insert(value, number, value_of);
            if let Some(other) = other {
                self.groups.all[other as usize].repeated = true;
            }
            let repeated = other.is_some();
            self.groups.all.push(ReadGroup { writer: *id, source: NONE, repeated, live });
            self.groups.group_of[at] = number;
        }
    }

    /// Indexes the groups by version. Returns `None` if two writes carry the same version.
    fn index_versions(&mut self) -> Option<()> {
        for number in 1..self.groups.all.len() as u32 {
            let writer = self.history.operation(self.groups.all[number as usize].writer);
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

    fn group_by_version(&mut self, id: OperationId, value: &'a Value) -> Option<u32> {
        let initial_is_unique = !self.groups.all[INITIAL as usize].repeated;
        let reads_initial = *value == self.rules.init && initial_is_unique;
        let Some(version) = self.history.operation(id).version() else {
            return if reads_initial { Some(INITIAL) } else { self.unique_group(id, value).ok() };
        };
        if let Some(group) = self.by_version.get(version) {
            return (self.value_of(*group) == value).then_some(*group);
        }
        match self.unversioned.get_mut(value) {
            // The initial value has no version either, so the read could have observed it or this write.
            Some(_) if *value == self.rules.init => None,
            // A write with an unknown outcome has only one version, so it cannot be assigned a second. Among multiple
            // candidates choose the first: it started earliest, so it fits wherever another would.
            Some(writers) => {
                let group = writers.pop_front()?;
                self.groups.is_guessed |= !writers.is_empty();
                self.by_version.insert(version, group);
                Some(group)
            }
            // A miss may carry a floor version that no write has. It is a read of the initial value only if that value
            // was never written again, because a tombstone below the floor may have been garbage-collected.
            None => reads_initial.then_some(INITIAL),
        }
    }

    fn value_of(&self, group: u32) -> &'a Value {
        value_of(self.history, self.rules, &self.groups.all, group)
    }

    /// Returns the only group that an observer of `value` can belong to.
    fn unique_group(&self, id: OperationId, value: &Value) -> Result<u32, AttributionError> {
        match self.by_value.find(value, |number| self.value_of(number)) {
            Some(group) if self.groups.all[group as usize].repeated => Err(AttributionError::Ambiguous(id)),
            Some(group) => Ok(group),
            None => Err(AttributionError::NeverWritten(vec![id])),
        }
    }

    /// Marks a write as live because `observer` saw it, and likewise the chain of writes that it depends on through
    /// compare-and-sets.
    fn mark_live(&mut self, observer: OperationId, mut group: u32) -> Result<(), AttributionError> {
        let mut path = Vec::new();
        loop {
            let number = group as usize;
            self.groups.all[number].live = true;
            let ReadGroup { writer, source, .. } = self.groups.all[number];
            if writer == NONE || source != NONE {
                return Ok(());
            }
            let Role::Swap(expected, _) = role(self.history, writer, self.rules) else { return Ok(()) };
            path.extend(path.is_empty().then_some(observer));
            path.push(writer);
            group = self.unique_group(writer, expected).map_err(|error| match error {
                AttributionError::NeverWritten(_) => AttributionError::NeverWritten(std::mem::take(&mut path)),
                AttributionError::Ambiguous(id) => AttributionError::Ambiguous(id),
            })?;
            self.groups.all[number].source = group;
        }
    }

    /// Removes the writes with an unknown outcome that no operation observed.
    fn drop_unobserved(mut self) -> ReadGroups {
        for group in &mut self.groups.group_of {
            if *group != NONE && !self.groups.all[*group as usize].live {
                *group = NONE;
            }
        }
        self.groups
    }
}

/// Returns the value written in a group.
fn value_of<'a>(history: &'a History, rules: &'a Rules, all: &[ReadGroup], group: u32) -> &'a Value {
    match all[group as usize].writer {
        NONE => &rules.init,
        writer => &history.operation(writer).value,
    }
}
