//! Readiness: a node reports its disk as faulty if it is the only bad one, and never while it is fast or all are alike.

use super::conditions::{Conditions, LOG_SETTLE_TIME, QUORUM_SETTLE_TIME};
use crate::oracle::property::{CheckResult, Guarantee, fail_check, node_id_at};

pub(super) fn check_readiness(at: u64, conditions: &Conditions, node: usize, is_faulty: bool) -> CheckResult {
    // Only members compare their disks.
    let (stable_for, machine) = (at - conditions.since.max(conditions.claims_since), conditions.machines[node]);
    let mut peers = conditions.component(node);
    peers.retain(|&peer| peer != node);

    let is_only_bad_disk =
        machine.has_met_slow_disk && !peers.is_empty() && peers.iter().all(|&peer| conditions.avoids(peer, node));
    let are_all_alike = machine.sync < 2 * conditions.timeouts.request
        && conditions.machines.iter().all(|other| other.sync == machine.sync);
    let has_recovered = (conditions.is_fast(node) || are_all_alike)
        && stable_for >= LOG_SETTLE_TIME
        && conditions.are_linked(node, node);
    let problem = match is_faulty {
        false if is_only_bad_disk && stable_for >= QUORUM_SETTLE_TIME => {
            "is ready, although its disk is the only bad one"
        }
        true if has_recovered || !conditions.were_slow.contains(&node) => {
            "is not ready, although its disk is as good as any"
        }
        _ => return Ok(()),
    };
    fail_check(Guarantee::DiskReadiness, format!("{} {problem}", node_id_at(node)))
}
