//! Rebuild oracle: a new replica asks to be counted only after enough sources have sent all their data.

use super::restore::RestoreOracle;
use super::topics::{HINTS, TICK, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::WholeCopies;
use quorate_core::cluster::{Change, PartitionChange, Step};
use quorate_core::io::message::{Body, ConfigLogMessage, HintMessage};
use quorate_core::types::id::{Epoch, GroupId, NodeId, PartitionId, PartitionRef};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The request timeouts for which a target waits for the other sources, once it has read the replica that it replaces.
pub(crate) const STRAGGLER_TIMEOUTS: u64 = 10;

/// The sources that the target of a move was allowed to do without, by partition and generation of the target.
pub(in crate::oracle) type Stragglers = BTreeSet<(PartitionRef, Epoch, NodeId)>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RebuildOracle {
    /// When each source has finished, by partition and generation of the new replica.
    finished: BTreeMap<(GroupId, PartitionId, Epoch, NodeId), u64>,
}

impl Subscriber for RebuildOracle {
    const TOPICS: Topics = HINTS | TICK;
}

impl RebuildOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, restores: &RestoreOracle, stragglers: &mut Stragglers) {
        if let Some((source, &Body::Hint(HintMessage::Filled { group, partition, generation }))) = check.received() {
            self.finished.entry((group, partition, generation, source)).or_insert(check.now());
        }
        // A proposal that follows any other input is a peer's or an operator's.
        if check.has_run_timers() {
            for (&(group, partition, generation, source), &at) in &self.finished {
                if check.now() >= at + STRAGGLER_TIMEOUTS * check.view.config.request_timeout.as_micros() {
                    self.add_stragglers(check, (PartitionRef::new(group, partition), generation, source), stragglers);
                }
            }
            for (_, body) in check.sent() {
                if let Body::ConfigLog(ConfigLogMessage::Propose { change: Change::Partitions(steps), .. }) = body {
                    steps.iter().for_each(|step| self.check_sources(check, restores, stragglers, step));
                }
            }
        }
    }

    /// Adds the unfinished sources of a move to this node, if it replaces `source` within its region.
    fn add_stragglers(
        &self,
        check: &Check<'_>,
        (at, generation, source): (PartitionRef, Epoch, NodeId),
        stragglers: &mut Stragglers,
    ) {
        let replicas = check.cluster.replicas(at.group, at.id);
        let is_replaced = replicas.move_targets().any(|slot| (slot.node, slot.generation) == (check.id, generation))
            && replicas.new_replicas().all(|slot| slot.node != source)
            && replicas.old_replicas().all(|slot| slot.counted)
            && check.cluster.region(source) == check.cluster.region(check.id);
        for slot in replicas.old_replicas().filter(|_| is_replaced) {
            if !self.finished.contains_key(&(at.group, at.id, generation, slot.node)) {
                stragglers.insert((at, generation, slot.node));
            }
        }
    }

    fn check_sources(
        &self,
        check: &Check<'_>,
        restores: &RestoreOracle,
        stragglers: &Stragglers,
        change: &PartitionChange,
    ) {
        let &PartitionChange { group, partition, ref step } = change;
        if !matches!(step, Step::Count { .. } | Step::UseNew) || check.cluster.is_chain(group) {
            return;
        }
        let replicas = check.cluster.replicas(group, partition);
        let Some(own) = replicas.replica_on(check.id).filter(|_| replicas.needs_rebuild(check.id)) else { return };
        let dispensable = restores.dispensable_source(check, PartitionRef::new(group, partition));
        let sources = || replicas.old_replicas().filter(|slot| slot.counted && Some(slot.node) != dispensable);
        let finished =
            sources().filter(|slot| self.finished.contains_key(&(group, partition, own.generation, slot.node))).count();
        for (key, info) in
            check.keys.iter().enumerate().filter(|(_, info)| info.partition == PartitionRef::new(group, partition))
        {
            // A register's sources must intersect every majority. Any other write may be on one replica only.
            let needed = if info.is_register {
                replicas.old_replicas().count().div_ceil(2)
            } else {
                sources().filter(|slot| !stragglers.contains(&(info.partition, own.generation, slot.node))).count()
            };
            check.require(WholeCopies, key, finished >= needed, || {
                format!("ends a rebuild after {finished} of the {needed} sources that it needs")
            });
        }
    }
}
