//! Chain log probes: report the updates that heads write and tails commit, and the values that are due to expire.

use super::chain::update_at;
use crate::oracle::{ChainEvent, Head, Observation, Sequenced};
use crate::world::context::Context;
use crate::world::machine::clock::correct_time;
use crate::world::machine::hosts::Hosts;
use quorate_core::io::message::ChainId;
use quorate_core::io::storage_op::Step;
use quorate_core::types::chain_update::{Update, row_at};
use quorate_core::types::id::PartitionRef;
use quorate_core::types::row::RowKind;
use quorate_core::types::version::Hlc;

/// A healed run waits for the values that expire within this time, so that few expire during its final checks.
const EXPIRY_HORIZON: u64 = 300_000;

/// Returns the update that a step writes to a chain's log, if it does.
fn update_of(step: &Step) -> Option<Update> {
    let Step::Put { row, value } = step else { return None };
    let update = (row.range.kind == RowKind::Chain).then(|| Update::decode(value)).flatten()?;
    // The checkpoint and the client rows share the range.
    (*row == row_at(row.range, update.sequence())).then_some(update)
}

impl Hosts {
    /// Reports a storage step if it writes one of the node's own updates, or a copy of a chain key's record.
    pub(in crate::world) fn report_chain_step(&self, cx: &mut Context, node: usize, step: &Step) {
        if !cx.oracles.follows_chain_logs() {
            return;
        }
        if let Step::Merge { row, record } = step
            && row.range.kind == RowKind::Data
        {
            let key = cx.keys.index_of(&row.key);
            if cx.keys[key].is_chained() {
                cx.observe(Observation::Chain(ChainEvent::Copied { node, key, record }));
            }
        }
        let host = &self.all[node];
        let Some(update) = update_of(step).filter(|update| update.version.dot.actor.node == host.id) else { return };
        let Step::Put { row, .. } = step else { unreachable!("only a put writes an update") };
        let (group, partition) = (row.range.group, row.range.partition);
        let is_current = host.cluster().is_some_and(|cluster| {
            cluster.partition_epoch(group, partition).0 == update.version.dot.sequence
                && cluster.replicas(group, partition).chain().head() == Some(host.id)
        });
        let head = Head { node, wall_clock: Hlc::of_wall_clock(host.clock.read(cx.now).wall) };
        let sequenced = Sequenced::new(cx.keys.index_of(update.key.bytes()), update, head, host.generation);
        cx.observe(Observation::Chain(ChainEvent::Sequenced {
            chain: PartitionRef::new(group, partition),
            sequenced,
            is_current,
            at: cx.now,
        }));
    }

    /// Reports each position through `up_to` that no tail has committed before. A tail with a stale epoch counts too:
    /// all members of its chain hold those updates, and so does every later chain.
    pub(in crate::world) fn report_chain_commit(&self, cx: &mut Context, tail: usize, id: ChainId, up_to: u64) {
        let chain = PartitionRef::new(id.group, id.partition);
        if let Some(stored) = cx.frontend.as_mut().and_then(|calls| calls.stored.as_mut()) {
            stored.on_committed(cx.now, chain, up_to, |position| update_at(self.all[tail].tree(), id, position));
        }
        if !cx.oracles.follows_chain_logs() {
            return;
        }
        for position in cx.oracles.chain_log.committed(chain) + 1..=up_to {
            let update = update_at(self.all[tail].tree(), id, position);
            cx.observe(Observation::Chain(ChainEvent::Committed { chain, update: update.as_ref(), at: cx.now }));
        }
    }
}

/// Returns a chain key whose value is overdue, or nearly so, and which its head must delete without any request.
pub(in crate::world) fn awaited_expiry(cx: &Context) -> Option<usize> {
    let oracle = &cx.oracles.chain_log;
    if !cx.oracles.follows_chain_logs() || !oracle.has_accurate_clocks() {
        return None;
    }
    (0..cx.keys.len()).find(|&key| oracle.is_due(key, correct_time(cx.now + EXPIRY_HORIZON)))
}

/// Returns whether the replicas of `key` may differ because its expiry is on its way down the chain.
pub(in crate::world) fn may_be_expiring(cx: &Context, hosts: &Hosts, key: usize) -> bool {
    let (info, now) = (&cx.keys[key], correct_time(cx.now));
    let is_overdue = |node: usize| {
        let record = hosts.all[node].tree().record(&info.row());
        record.and_then(|record| record.earliest_expiry()).is_some_and(|deadline| deadline <= now)
    };
    info.is_chained() && (0..hosts.len()).any(is_overdue) && !hosts.is_quiescent()
}
