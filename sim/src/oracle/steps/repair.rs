//! Anti-entropy oracle: a key list is complete, and its comparison asks to repair exactly the keys that differ.
//!
//! Both replicas start rounds, so a comparison that repairs only one direction would still converge. A key is judged
//! only if neither replica has written it since the round began.

use super::handoff::{Delivery, HandoffOracle};
use super::topics::{REPAIR, Topics};
use super::{Check, Subscriber};
use crate::exemption::Exemption;
use crate::oracle::observation::RecordChange;
use crate::oracle::property::Property::{Converges, HonestSums, QuietAtRest};
use quorate_core::Effect;
use quorate_core::io::message::{Body, HintMessage, RepairMessage};
use quorate_core::io::storage_op::Step;
use quorate_core::storage::store::{IndexStatus, check_index};
use quorate_core::types::id::{NodeId, PartitionRef};
use quorate_core::types::row::{RowKind, RowRange};
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The rows that a node without an index reads at least, beyond the first, when it compares a key list.
const UNINDEXED_ROWS_MIN: usize = 16;

/// The initiator, its peer and a partition that they compare.
type Pair = (NodeId, NodeId, PartitionRef);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RepairOracle {
    /// The versions of each key on each node, and the real time since which it has held them.
    stored: BTreeMap<(NodeId, usize), (Summary, u64)>,
    /// When the latest round began, by initiator and peer.
    started_at: BTreeMap<(NodeId, NodeId), u64>,
    /// The latest round in which each partition was listed.
    rounds: BTreeMap<Pair, Round>,
    /// The number of key lists that are being compared. The round is known if there is one list.
    comparing: BTreeMap<Pair, (u32, Option<Round>)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Round {
    started_at: u64,
    last_list: RepairMessage,
}

impl Subscriber for RepairOracle {
    const TOPICS: Topics = REPAIR;
}

impl RepairOracle {
    pub(super) fn on_started(&mut self, check: &Check<'_>) {
        self.comparing.retain(|(_, peer, _), _| *peer != check.id);
        for (key, info) in check.keys.iter().enumerate() {
            self.stored.insert((check.id, key), (check.stored(&info.row()), check.view.at));
        }
    }

    pub(super) fn on_change(&mut self, check: &Check<'_>, RecordChange { row, .. }: &RecordChange) {
        if row.range.kind == RowKind::Data {
            self.stored.insert((check.id, check.keys.index_of(&row.key)), (check.stored(row), check.view.at));
        }
    }

    pub(super) fn on_step(&mut self, check: &Check<'_>, handoff: &HandoffOracle) {
        if let Some((from, Body::Repair(list @ RepairMessage::List { of, .. }))) = check.received()
            && check.effects.iter().any(|effect| matches!(effect, Effect::Store { .. }))
        {
            let pair = (from, check.id, PartitionRef::new(of.group, of.partition));
            let (count, round) = self.comparing.entry(pair).or_default();
            let latest = self.rounds.get(&pair).filter(|round| round.last_list == *list);
            (*count, *round) = (*count + 1, latest.filter(|_| *count == 0).cloned());
        }
        for (to, body) in check.sent() {
            match body {
                Body::Repair(RepairMessage::Compare { .. }) => {
                    self.started_at.insert((check.id, to), check.view.at);
                    self.rounds.retain(|&(initiator, peer, _), _| (initiator, peer) != (check.id, to));
                }
                Body::Repair(list @ RepairMessage::List { .. }) => self.on_list_sent(check, to, list),
                Body::Repair(RepairMessage::Listed { of }) => {
                    let pair = (to, check.id, PartitionRef::new(of.group, of.partition));
                    let (count, round) = self.comparing.entry(pair).or_default();
                    *count = count.saturating_sub(1);
                    if let Some(round) = round.take() {
                        self.check_comparison(check, to, &round, handoff);
                    }
                }
                _ => {}
            }
        }
    }

    fn on_list_sent(&mut self, check: &Check<'_>, peer: NodeId, list: &RepairMessage) {
        let (Some(&started_at), RepairMessage::List { of, keys: listed, .. }) =
            (self.started_at.get(&(check.id, peer)), list)
        else {
            return;
        };
        let pair = (check.id, peer, PartitionRef::new(of.group, of.partition));
        self.rounds.insert(pair, Round { started_at, last_list: list.clone() });
        let round = &self.rounds[&pair];
        for key in round.keys(check) {
            let Some(versions) = self.unchanged(check.id, key, round) else { continue };
            let is_listed = listed.iter().any(|(listed, _)| *listed == check.keys[key].key);
            check.require(HonestSums, key, is_listed != versions.is_absent(), || {
                format!("sends {peer} a key list that does not match its disk, which has version {versions}")
            });
        }
    }

    fn check_comparison(&self, check: &Check<'_>, initiator: NodeId, round: &Round, handoff: &HandoffOracle) {
        for key in round.keys(check) {
            let Some((local, remote)) = self.unchanged(check.id, key, round).zip(self.unchanged(initiator, key, round))
            else {
                continue;
            };
            let is_requested = check.sent().any(|(to, body)| {
                matches!(body, Body::Hint(HintMessage::Keep { key: named, replicas: targets })
                    if to == initiator && *named == check.keys[key].key && targets.contains(&check.id))
            });
            let is_hinted = check.storage_steps().any(|step| {
                let Step::Put { row, .. } = step else { return false };
                Delivery::of_hint(check, row).is_some_and(|hint| (hint.target, hint.key) == (initiator, key))
            });
            let is_sent = is_hinted || handoff.is_overflowed(check, initiator, key);
            let is_repaired = (is_requested || local.covers(remote)) && (is_sent || remote.covers(local));
            let excuse = (!is_repaired && is_left_to_own_round(check, key)).then_some(Exemption::UnindexedRows);
            check.require_unless(excuse, Converges, key, is_repaired, || {
                format!("has compared its version {local} with {remote} of {initiator}, and leaves them different")
            });
            check.require(QuietAtRest, key, local != remote || !(is_requested || is_hinted), || {
                format!("repairs version {local}, which both it and {initiator} hold")
            });
        }
    }

    fn unchanged(&self, node: NodeId, key: usize, round: &Round) -> Option<&Summary> {
        self.stored.get(&(node, key)).filter(|(_, since)| *since < round.started_at).map(|(versions, _)| versions)
    }
}

/// Returns whether a node has no complete index, and the key is not among the first rows, which it compares without one.
fn is_left_to_own_round(check: &Check<'_>, key: usize) -> bool {
    let (tree, info) = (check.view.tree, &check.keys[key]);
    let data = info.row().range;
    let index = tree.rows(RowRange { kind: RowKind::Index, ..data });
    tree.rows(data).take_while(|(name, _)| *name < info.key.bytes()).count() > UNINDEXED_ROWS_MIN
        && check_index(info.partition.into(), index, tree.rows(data)) != IndexStatus::Complete
}

impl Round {
    /// Returns the keys that the last list covers, unless its partition has changed since.
    fn keys(&self, check: &Check<'_>) -> Vec<usize> {
        let RepairMessage::List { of, leaves, after, until, .. } = &self.last_list else { return Vec::new() };
        let seed = check.cluster.bootstrap().fingerprint();
        let is_covered = |key: &usize| {
            let key = &check.keys[*key].key;
            let leaf = (xxh3_64_with_seed(key.bytes(), seed) >> 56) as usize;
            leaves[leaf / 64] >> (leaf % 64) & 1 == 1
                && after.as_ref().is_none_or(|after| key > after)
                && until.as_ref().is_none_or(|until| key <= until)
                && check.cluster.partition_epoch(of.group, of.partition) == of.epoch
        };
        check.keys_in(PartitionRef::new(of.group, of.partition)).filter(is_covered).collect()
    }
}
