//! Checks that no two writes of a key share a dot, that each version has exactly one content, and that no two processes
//! of one incarnation use the same boot number.

use crate::oracle::property::{CheckResult, PendingViolation, Property, describe_versions, fail_check, node_id_at};
use crate::table::Table;
use quorate_core::types::id::{Boot, Incarnation};
use quorate_core::types::version::{Actor, Dot, Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Tracks the last dot of each actor and the content of each version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DotOracle {
    last: Vec<(Actor, u64)>,
    contents: Table<BTreeMap<Version, u64>>,
    /// The key and version of each write that appeared with a second content.
    conflicting: BTreeSet<(usize, Version)>,
    /// Dots that were assigned more than once.
    reused: BTreeSet<Dot>,
    /// For each node, the process that last sent a message, with the incarnation and boot number that it used.
    announced: Vec<Option<(u32, Incarnation, Boot)>>,
}

impl DotOracle {
    pub(crate) fn new(keys: usize) -> Self {
        Self {
            last: Vec::new(),
            contents: Table::filled(BTreeMap::new(), keys),
            conflicting: BTreeSet::new(),
            reused: BTreeSet::new(),
            announced: Vec::new(),
        }
    }

    pub(in crate::oracle) fn on_key_added(&mut self) {
        self.contents.push(BTreeMap::new());
    }

    /// Records a version assigned by a coordinator, and checks that its actor's dots strictly increase.
    pub(crate) fn on_version_assigned(&mut self, version: Version) -> CheckResult {
        let dot = version.dot;
        match self.last.iter_mut().find(|(actor, _)| *actor == dot.actor) {
            None => self.last.push((dot.actor, dot.sequence)),
            Some((_, last)) if *last < dot.sequence => *last = dot.sequence,
            Some((_, last)) => {
                self.reused.insert(dot);
                let message = format!(
                    "{} was assigned although its actor had already used sequence number {last}",
                    describe_versions(version)
                );
                return fail_check(Property::UniqueDots, message);
            }
        }
        Ok(())
    }

    /// Records that a replica is about to merge `content` under `version`, and checks that the version has no other
    /// content.
    pub(crate) fn check_content(&mut self, key: usize, version: Version, content: u64) -> CheckResult {
        let before = *self.contents[key].entry(version).or_insert(content);
        if before == content {
            return Ok(());
        }
        self.conflicting.insert((key, version));
        fail_check(Property::UniqueDots, format!("{} has two different contents", describe_versions(version)))
    }

    /// Returns whether `version` wrote a value rather than a tombstone.
    pub(crate) fn is_value(&self, key: usize, version: Version) -> bool {
        self.contents[key].get(&version).is_some_and(|content| *content != 0)
    }

    /// Checks the incarnation and boot number in a message from `process`. A node whose disk is damaged may repeat a
    /// boot number.
    pub(crate) fn announced(
        &mut self,
        node: usize,
        process: u32,
        identity: (Incarnation, Boot),
        is_damaged: bool,
    ) -> CheckResult {
        let (incarnation, boot) = identity;
        if self.announced.len() <= node {
            self.announced.resize(node + 1, None);
        }
        let before = self.announced[node].replace((process, incarnation, boot));
        let repeats = before.is_some_and(|(last_process, last_incarnation, last_boot)| {
            last_incarnation == incarnation && last_boot >= boot && last_process != process
        });
        if !repeats || is_damaged {
            return Ok(());
        }
        let message = format!("{} reuses boot number {} after a restart", node_id_at(node), boot.0);
        fail_check(Property::UniqueBoots, message)
    }

    /// Reports a version that does not supersede its writer's context. Disk faults do not excuse this.
    pub(crate) fn report_context_not_superseded(context: &Summary, version: Version) -> CheckResult {
        let message = format!(
            "a write with context {} was assigned {}, which does not supersede it",
            describe_versions(context),
            describe_versions(version)
        );
        fail_check(Property::ContextSuperseded, message)
            .map_err(|violation| PendingViolation { relies_on_disks: false, ..violation })
    }

    /// Returns whether `version` appeared with two contents, or its dot was assigned to two writes.
    pub(crate) fn is_ambiguous(&self, key: usize, version: Version) -> bool {
        self.conflicting.contains(&(key, version)) || self.reused.contains(&version.dot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::{Incarnation, NodeId};
    use quorate_core::types::version::Hlc;

    fn version(ticks: u64, sequence: u64) -> Version {
        let actor = Actor { node: NodeId(1), incarnation: Incarnation(7) };
        Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot: Dot { actor, sequence } }
    }

    #[test]
    fn reused_dot_and_conflicting_contents_are_detected() {
        let mut dots = DotOracle::new(1);
        assert!(dots.on_version_assigned(version(5, 1)).is_ok());
        assert!(dots.on_version_assigned(version(6, 2)).is_ok());
        assert!(dots.on_version_assigned(version(9, 2)).is_err());
        assert!(dots.check_content(0, version(5, 1), 11).is_ok());
        assert!(dots.check_content(0, version(5, 1), 11).is_ok());
        assert!(!dots.is_ambiguous(0, version(5, 1)));
        assert!(dots.check_content(0, version(5, 1), 12).is_err());
        assert!(dots.is_ambiguous(0, version(5, 1)) && !dots.is_ambiguous(0, version(6, 3)));
        assert!(dots.is_ambiguous(0, version(6, 2)), "its dot was also assigned to another write");
    }
}
