//! Forced recovery: continues the log without a majority of its voters, in a new history (`state/history.rs`).
//!
//! The survivor installs a snapshot of its own making, in which it is the only voter, and then wins an election.
//!
//! No ordinary message is handled across histories. A node answers a peer of an earlier history with the recoveries
//! that lead to its own. The peer then knows whether it holds anything that they have given up:
//!
//! | the peer's latest epoch, committed or learned for one partition | the peer |
//! |---|---|
//! | is at or before the fork point of its history | installs a snapshot of the later history, and keeps its data |
//! | is after that fork point | fences itself durably, since it may have acted on changes that no longer exist |
//! | is in a history that none of these recoveries continues | stays a separate cluster, which `cluster status` reports |
//!
//! Limit: nodes that cannot reach each other remain two clusters until they can.

use super::Raft;
use super::catch_up::CatchUp;
use crate::cluster::{Change, ClusterRow, ClusterState, Entry};
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::{Context, NodeState};
use crate::state::history::History;
use crate::state::read_lease::{LeaseRenewals, ReadLease};
use crate::types::coverage::sometimes;
use crate::types::id::{EntryId, Epoch, NodeId, Term};
use alloc::vec::Vec;

/// The term increment of a forced recovery: an allowance for elections that the voters presumed lost may have held.
/// One of them that follows the new history then does not depose its leader.
const FORCED_RECOVERY_TERM_JUMP: u64 = 1_000;

impl Raft {
    /// Starts a new history after the operator has declared a majority of the voters permanently lost.
    pub(super) fn force_recovery(&mut self, cx: &mut Context<'_>, change: Change) {
        let (me, fork) = (cx.shared.me, self.committed);
        // The operator's tool repeats the instruction.
        if self.is_installing_snapshot() {
            return;
        }
        let mut state = cx.shared.cluster.without_learned();
        for entry in self.entries_after(state.epoch()).take((fork.0 - state.epoch().0) as usize) {
            apply_next(&mut state, entry);
        }
        let voter = state.as_voter(me);
        if voter.map(Change::Alone).as_ref() != Some(&change) {
            return;
        }
        let term = Term(self.term().0 + FORCED_RECOVERY_TERM_JUMP);
        let random = cx.random_u64();
        let config = &cx.shared.config;
        let first = History::of(fork, config).successor(random).first_epoch(config);
        let recovery = Entry { term, known: fork, change };
        state.merge_row(ClusterRow::Applied(EntryId { term, epoch: Epoch(first.0 - 1) }));
        apply_next(&mut state, &recovery);
        cx.shared.recoveries.learn(first, &recovery, config);
        // A majority may have committed the remaining entries, so they are repeated under new epochs.
        for entry in self.entries_after(fork) {
            let known = if entry.known > fork { Epoch(first.0 + entry.known.0 - fork.0) } else { entry.known };
            let mut next = state.clone();
            apply_next(&mut next, &Entry { term, known, change: entry.change.clone() });
            if next.as_voter(me) == voter && next.voters() == state.voters() {
                state = next;
            } else {
                apply_next(&mut state, &Entry { term, known, change: Change::Nothing });
            }
        }
        self.change_history(cx, state.last_applied(), state.snapshot().collect());
    }

    fn entries_after(&self, epoch: Epoch) -> impl Iterator<Item = &Entry> {
        (epoch.0 + 1..).map_while(|epoch| self.log.entry(Epoch(epoch)))
    }

    /// Installs a snapshot of a later history.
    fn change_history(&mut self, cx: &mut Context<'_>, applied: EntryId, rows: Vec<ClusterRow>) {
        self.on_snapshot(cx, applied, rows);
        if self.is_changing_history(cx.shared) {
            self.become_follower(None);
            // The leader of the new history does not know of this lease.
            cx.shared.lease = ReadLease::default();
            cx.shared.lease_renewals = LeaseRenewals::default();
        }
        self.flush(cx);
    }

    /// Returns whether a snapshot of a later history is being installed. The node then belongs to neither history.
    pub(crate) fn is_changing_history(&self, shared: &NodeState) -> bool {
        matches!(&self.fetching, Some(CatchUp::Snapshot { applied, .. }) if !shared.is_own_history(applied.epoch))
    }

    /// Sends a node of an earlier history the recoveries since, and a snapshot if they have kept its log up to `epoch`.
    pub(super) fn answer_earlier_history(&self, cx: &mut Context<'_>, to: NodeId, epoch: Epoch) {
        let (applied, config) = (cx.shared.cluster.epoch(), &cx.shared.config);
        let is_included = cx.shared.recoveries.includes(applied, epoch, config);
        let to_message = |(first, entry): (Epoch, &Entry)| ConfigLogMessage::Entries {
            after: Epoch(first.0 - 1),
            entries: [entry.clone()].into(),
        };
        let recoveries: Vec<ConfigLogMessage> =
            cx.shared.recoveries.leading_to(applied, config).map(to_message).collect();
        recoveries.into_iter().for_each(|message| cx.send(to, Body::ConfigLog(message)));
        if is_included {
            self.send_snapshot(cx, to);
        }
    }

    /// Handles an answer from a later history. `learned` is the latest epoch of a partition that a peer has sent ahead of
    /// the log. Returns whether this node holds changes that a recovery has given up.
    pub(crate) fn on_later_history(&mut self, cx: &mut Context<'_>, message: ConfigLogMessage, learned: Epoch) -> bool {
        let latest = self.committed.max(learned);
        if let ConfigLogMessage::Entries { after, entries } = &message {
            entries.iter().take(1).for_each(|entry| cx.shared.recoveries.learn(after.next(), entry, &cx.shared.config));
        }
        if cx.shared.recoveries.is_given_up(latest, &cx.shared.config) {
            sometimes!(cx, "recovery: a node has changes that a forced recovery gave up");
            return true;
        }
        // If the recoveries were lost or overtaken, the next fetch repeats them. An empty node needs them too: it may be
        // the one that a member of an earlier history asks.
        if let ConfigLogMessage::State { read: applied, rows } = message
            && cx.shared.recoveries.is_complete(applied.epoch, &cx.shared.config)
            && cx.shared.recoveries.includes(applied.epoch, latest, &cx.shared.config)
        {
            sometimes!(cx, "recovery: a node follows the history of a forced recovery");
            self.change_history(cx, applied, rows);
        }
        false
    }
}

/// Applies an entry at the next epoch. An invalid change only advances the epoch, as on every node.
fn apply_next(state: &mut ClusterState, entry: &Entry) {
    let id = EntryId { term: entry.term, epoch: state.epoch().next() };
    let (rows, _) = state.rows_for(id, entry.known, &entry.change);
    rows.into_iter().for_each(|row| state.merge_row(row));
}
