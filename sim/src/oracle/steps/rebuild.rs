//! Rebuild oracle: a new replica asks to be counted only after enough sources have sent all their data.

use super::Check;
use super::restore::RestoreOracle;
use crate::oracle::property::Property::WholeCopies;
use quorate_node::cluster::{Change, PartitionChange, Step};
use quorate_node::io::message::{Body, ConfigLogMessage, HintMessage};
use quorate_node::types::id::PartitionRef;
use quorate_node::types::id::{Epoch, GroupId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RebuildOracle {
    /// The sources that have finished, by partition and generation of the new replica.
    finished: BTreeSet<(GroupId, PartitionId, Epoch, NodeId)>,
}

impl RebuildOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, restores: &RestoreOracle) {
        if let Some((source, &Body::Hint(HintMessage::Filled { group, partition, generation: life }))) =
            check.received()
        {
            self.finished.insert((group, partition, life, source));
        }
        // A proposal that follows any other input is a peer's or an operator's.
        if check.has_run_timers() {
            for (_, body) in check.sent() {
                if let Body::ConfigLog(ConfigLogMessage::Propose { change: Change::Partitions(steps), .. }) = body {
                    steps.iter().for_each(|step| self.check_sources(check, restores, step));
                }
            }
        }
    }

    fn check_sources(&self, check: &Check<'_>, restores: &RestoreOracle, change: &PartitionChange) {
        let &PartitionChange { group, partition, ref step } = change;
        if !matches!(step, Step::Count { .. } | Step::UseNew) || check.cluster.is_chain(group) {
            return;
        }
        let replicas = check.cluster.replicas(group, partition);
        let Some(own) = replicas.replica_on(check.id).filter(|_| replicas.needs_rebuild(check.id)) else { return };
        let dispensable = restores.dispensable_source(check, PartitionRef::new(group, partition));
        let sources = || replicas.old_replicas().filter(|slot| slot.counted && Some(slot.node) != dispensable);
        let finished =
            sources().filter(|slot| self.finished.contains(&(group, partition, own.life, slot.node))).count();
        for (key, info) in
            check.keys.iter().enumerate().filter(|(_, info)| info.partition == PartitionRef::new(group, partition))
        {
            // A register's sources must intersect every majority. Any other write may be on one replica only.
            let needed = if info.is_register { replicas.old_replicas().count().div_ceil(2) } else { sources().count() };
            check.require(WholeCopies, key, finished >= needed, || {
                format!("ends a rebuild after {finished} of the {needed} sources that it needs")
            });
        }
    }
}
