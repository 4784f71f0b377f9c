//! Merkle probes: compare the hashes that nodes report with the contents of their disks.

use crate::oracle::Seen;
use crate::world::context::Context;
use crate::world::machine::host::{Compared, Running};
use crate::world::machine::hosts::Hosts;
use quorate_core::Input;
use quorate_core::io::effect::RepairNotice;
use quorate_core::io::message::{Body, RepairMessage};
use quorate_core::types::id::{GroupId, NodeId, PartitionId};
use quorate_core::types::row::{RowRange, RowValue};
use quorate_core::types::version::{Record, Summary};
use std::collections::BTreeSet;

/// The number of partitions whose hashes are checked in one scan.
const SUMS_AT_ONCE: usize = 16;

impl Hosts {
    /// Starts the final anti-entropy round: every member with an intact disk compares itself with all others.
    pub(crate) fn compare(&mut self, cx: &mut Context) {
        self.same_at_rest = Some(BTreeSet::new());
        for node in 0..self.len() {
            if self.is_whole(node) {
                self.feed(cx, node, Input::Compare);
            }
        }
    }

    /// Returns whether all intact members have found each other equal in the final round.
    pub(crate) fn have_compared(&self) -> bool {
        let whole = || (0..self.len()).filter(|&node| self.is_whole(node));
        let found = |one: usize, other: usize| {
            let pair = (one as u32, self.all[other].id);
            self.same_at_rest.as_ref().is_some_and(|same| same.contains(&pair))
        };
        whole().all(|one| whole().all(|other| one == other || found(one, other)))
    }

    /// Handles the result of an anti-entropy comparison between `node` and a peer.
    pub(in crate::world) fn compared(&mut self, cx: &mut Context, node: usize, notice: RepairNotice) {
        // A node that has lost hint rows repairs nothing, even though both sides see the difference.
        let are_whole = |with: NodeId| self.is_whole(node) && self.is_whole(with.0 as usize - 1);
        let is_judged = matches!(notice, RepairNotice::Differed { with, .. } if are_whole(with));
        match (&mut self.same_at_rest, notice) {
            (Some(same), RepairNotice::Equal { with }) => drop(same.insert((node as u32, with))),
            (Some(_), RepairNotice::Differed { with, keys }) if is_judged => {
                cx.see(Seen::Restless { node, with: with.0 as usize - 1, keys });
            }
            (Some(_), RepairNotice::Differed { .. }) | (None, _) => {}
        }
    }

    /// Checks that a node's Merkle hashes match its disk, for a few of the partitions that clients use. Each
    /// `scan_number` selects different partitions.
    pub(crate) fn check_sums(&self, cx: &mut Context, node: usize, look: u64) {
        let Some(running) = self.all[node].running().filter(|running| running.is_idle()) else { return };
        let sums = cx.keys.places(look as usize * SUMS_AT_ONCE).take(SUMS_AT_ONCE).filter_map(|place| {
            let range = RowRange::data(place.0, place.1);
            running.node.sums(place, running.store.tree().rows(range))
        });
        for (says, holds) in sums.collect::<Vec<_>>() {
            cx.see(Seen::Sums { node, says, holds });
        }
    }

    /// Records the hashes that `node` sends to a peer.
    pub(in crate::world) fn compares(&mut self, node: usize, other: NodeId, sums: &[u64]) {
        if let Some(running) = self.all[node].running_mut() {
            let compared = || Compared { with: other, sums: sums.to_vec(), at: running.store.applied() };
            running.compared = running.is_idle().then(compared);
        }
    }

    /// Checks a node's reply that its replicas equal those of `requester`. This is possible only if neither has written
    /// anything since the request.
    pub(in crate::world) fn check_equal(&self, cx: &mut Context, node: usize, asker: usize, asked: &[u64]) {
        let (Some(one), Some(other)) = (self.all[node].running(), self.all[asker].running()) else { return };
        let told =
            |told: &Compared| (told.with, &told.sums[..], told.at) == (self.all[node].id, asked, other.store.applied());
        let moves = cx.plan.shape.service.is_some();
        if moves || !one.is_idle() || !other.is_idle() || !other.compared.as_ref().is_some_and(told) {
            return;
        }
        let are_homes = |homes: &[u32]| [node, asker].iter().all(|&home| homes.contains(&(home as u32)));
        // Chains do not use anti-entropy.
        let compared = cx.keys.iter().filter(|facts| are_homes(&facts.homes) && !facts.is_chained());
        // Nor do replicas that are being rebuilt.
        let is_filled = |running: &Running, (group, partition): (GroupId, PartitionId)| {
            let cluster = running.node.cluster().expect("a member has a cluster state");
            let replicas = cluster.replicas(group, partition);
            [node, asker].iter().any(|&home| replicas.is_filled_later(self.all[home].id))
        };
        let places = compared.map(|facts| facts.place);
        let common = places.filter(|place| !is_filled(one, *place) && !is_filled(other, *place));
        for place in common.collect::<BTreeSet<_>>() {
            let range = RowRange::data(place.0, place.1);
            let seen = |value: &RowValue| value.record().map_or(Summary::ABSENT, Record::summary);
            let held = |tree: &crate::world::machine::tree::SimTree| -> Vec<_> {
                tree.rows(range).map(|(key, value)| (key.clone(), seen(value))).collect()
            };
            let is_same = held(one.store.tree()) == held(other.store.tree());
            cx.see(Seen::CalledEqual { node, asker, is_same });
        }
    }
}

/// Returns the sender and the hashes if `input` is a comparison request.
pub(in crate::world) fn sums_told(input: &Input) -> Option<(usize, Vec<u64>)> {
    match input {
        Input::Message { from, message } => match &message.body {
            Body::Repair(RepairMessage::Compare { sums }) => Some((from.0 as usize - 1, sums.clone())),
            _ => None,
        },
        _ => None,
    }
}
