//! Rejoining a chain: an excluded replica catches up and becomes the new tail.
//!
//! An excluded replica sends a rejoin request to the last serving member, which proposes that it joins. From then on
//! every update waits for the joiner, although it serves no reads yet. The joiner drops the updates that it never saw
//! committed, since the chain may have continued without them; its data rows contain only committed updates and stay.
//! It then fetches everything written since from the same member. The fetched rows cover all updates up to a sequence
//! number, the *base*; later updates arrive through the chain. The joiner starts serving once it has all rows and every
//! update that its predecessor held when it was asked, since those may have been acknowledged before all members
//! restarted.
//!
//! Source: the order of steps is that for adding a tail in van Renesse and Schneider, section 3.3.

use super::checkpoint::checkpoint_steps;
use super::full_disk::is_full;
use super::link::{Joining, Link, LinkState, PendingCheckpoint};
use super::page_write::PageWrite;
use super::pending::WriteState;
use super::timing::{check_interval, transit};
use super::{Chain, ReplicaInstance, StorePurpose};
use crate::cluster::{Change, ClusterState};
use crate::io::message::{Body, ChainMessage, JoinBase};
use crate::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::ChainTimer;
use crate::state::context::{Context, NodeState};
use crate::types::chain_update::{ChainCheckpoint, Update, row_at, update_range};
use crate::types::coverage::sometimes;
use crate::types::dedup::CLIENT_KEY_BYTES;
use crate::types::id::{Key, NodeId, Owner, PartitionRef};
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use crate::types::row::{Row, RowKind, RowValue};
use crate::types::time::{Duration, Instant};
use crate::types::version::Record;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

impl Chain {
    /// Handles a change to the replica sets or replica states of some partitions.
    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<PartitionRef>) {
        for &partition in partitions {
            if !cx.shared.cluster.is_chain(partition.group) {
                continue;
            }
            self.last_proposed_at = None;
            if let Some(link) = self.links.get(&partition) {
                self.on_members_changed(cx, partition, &link.members);
            }
            self.sync_membership(cx.shared, partition, cx.instant());
            self.resume(cx, partition);
            self.resend_partition_requests(cx, partition);
        }
        self.schedule_check_if_needed(cx);
    }

    /// Updates this node's role in a partition's chain to match the current epoch.
    pub(super) fn sync_membership(&mut self, shared: &NodeState, partition: PartitionRef, now: Instant) {
        let replicas = shared.cluster.replicas(partition.group, partition.id);
        let (members, replica) = (replicas.chain(), replicas.replica_on(shared.me));
        self.rejoin_requests.remove(&partition);
        let is_member = members.all().any(|member| member == shared.me);
        match replica.is_some() && !is_member {
            true => self.excluded.insert(partition),
            false => self.excluded.remove(&partition),
        };
        let chain = super::chain_id(&shared.cluster, partition);
        match (self.links.get_mut(&partition), replica.filter(|_| is_member)) {
            (Some(link), Some(replica)) if link.generation == replica.generation => {
                link.clear_buffered();
                (link.flow.early.last, link.flow.has_dropped_updates) = (None, false);
                (link.chain, link.members, link.successor_seen_at) = (chain, members, now);
                (link.sent_up_to, link.successor_received, link.successor_stored, link.flow.successor_lag) =
                    (0, 0, 0, None);
                let serves = link.members.serving.contains(&shared.me);
                match &link.stage {
                    LinkState::Joining(_) if serves && link.is_join_durable() => link.stage = LinkState::Open,
                    // Catch-up progress from an earlier epoch is no longer valid.
                    LinkState::Joining(_) => self.reload(partition, now),
                    LinkState::Opening
                    | LinkState::Verifying
                    | LinkState::Comparing(_)
                    | LinkState::Open
                    | LinkState::Damaged => {}
                }
            }
            (_, Some(replica)) => {
                self.last_instance += 1;
                let link = Link::new(self.last_instance, replica.generation, chain, members, now);
                self.replace_link(partition, Some(link));
            }
            (_, None) => self.replace_link(partition, None),
        }
        if let Some(link) = self.links.get_mut(&partition) {
            link.flow.is_reordering = replicas.is_reordering();
        }
    }

    /// Replaces a link with a new instance, to be reloaded from disk.
    pub(super) fn reload(&mut self, partition: PartitionRef, now: Instant) {
        self.last_instance += 1;
        let Link { generation, chain, members, flow, .. } = &self.links[&partition];
        let mut link = Link::new(self.last_instance, *generation, *chain, members.clone(), now);
        link.flow.is_reordering = flow.is_reordering;
        self.replace_link(partition, Some(link));
    }

    fn replace_link(&mut self, partition: PartitionRef, link: Option<Link>) {
        let previous = match link {
            Some(mut link) => {
                // A confirmation for the previous link must not complete a round of this one.
                link.pending_reads.round = self.links.get(&partition).map_or(0, |it| it.pending_reads.round);
                self.links.insert(partition, link)
            }
            None => self.links.remove(&partition),
        };
        self.unapplied_bytes -= previous.map_or(0, |link| link.unapplied_bytes);
    }

    /// Resumes work in a new epoch: loads a new link from disk, or forwards the uncommitted updates of an open one.
    fn resume(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let Some(link) = self.links.get_mut(&partition) else { return };
        match &link.stage {
            // A second load could end after the link has opened, and would take its newest updates for durable.
            LinkState::Opening if self.in_flight.values().any(|(issuer, _)| issuer.instance == link.instance) => {}
            LinkState::Opening => self.open(cx, partition, None),
            LinkState::Verifying => self.finish_opening(cx, partition),
            LinkState::Comparing(_) => self.compare_or_serve(cx, partition),
            LinkState::Open => {
                link.pending_reads.restart_confirmation();
                Self::start_confirmation(cx, link);
                let committed = link.committed;
                // The predecessor's updates were dropped here if it had the epoch first.
                if link.chain.epoch > ClusterState::BOOTSTRAP_EPOCH {
                    self.send_ready(cx, partition);
                }
                self.forward(cx, partition, committed);
                self.delete_obsolete(cx, partition);
                self.repeat_key_reads(cx, partition);
            }
            LinkState::Joining(_) | LinkState::Damaged => {}
        }
    }

    pub(super) fn open(&mut self, cx: &mut Context<'_>, partition: PartitionRef, after: Option<bytes::Bytes>) {
        if cx.shared.clearing == Some(partition) {
            // The partition moved away and back. Open it after cleanup has finished deleting the old copy.
            sometimes!(cx, "joining: a partition moves back before its old copy is deleted");
            return;
        }
        if cx.shared.must_rebuild(partition) && !self.links[&partition].is_alone(cx.shared.me) {
            // The other members exclude this damaged copy and then stream the whole partition to it.
            sometimes!(cx, "joining: a chain replica has lost rows");
            return;
        }
        let bytes_max = cx.shared.config.limits.chunk_bytes(Limit::ChainLogBytes, after.is_some());
        let op = StoreOp::Scan { range: update_range(partition.group, partition.id), after, bytes_max };
        let token = cx.store(Owner::Chain, op);
        self.in_flight.insert(
            token,
            (ReplicaInstance { partition, instance: self.links[&partition].instance }, StorePurpose::Open),
        );
    }

    /// Handles one scanned chunk of the update log.
    pub(super) fn on_opened(&mut self, cx: &mut Context<'_>, partition: PartitionRef, outcome: StoreOutcome) {
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            StoreOutcome::Failed { .. } => return self.mark_damaged(cx, partition),
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        // A replica without a stored checkpoint starts at its group's initial sequence number.
        link.checkpoint.settled = link.checkpoint.settled.max(cx.shared.cluster.initial_sequence(partition.group));
        let before = link.unapplied_bytes;
        let mut gap = None;
        for (row_key, value) in rows {
            let at = row_key.first_chunk().map(|partition| u64::from_be_bytes(*partition));
            let RowValue::Bytes(bytes) = value else { return self.mark_damaged(cx, partition) };
            if row_key.len() == CLIENT_KEY_BYTES {
                if !link.clients.load_row(&row_key, &bytes) {
                    return self.mark_damaged(cx, partition);
                }
                continue;
            }
            match (at, ChainCheckpoint::decode(&bytes), Update::decode(&bytes)) {
                (Some(0), Some(checkpoint), _) => link.checkpoint = checkpoint,
                (Some(at), _, Some(update)) if at == update.sequence() && at <= link.checkpoint.settled => {
                    link.load_applied(&update)
                }
                (Some(at), _, Some(update))
                    if at == update.sequence() && at == link.last_sequence() + 1 && gap.is_none() =>
                {
                    link.append(update, None);
                    link.updates.get_mut(&at).expect("the update was just inserted").disk = WriteState::Durable;
                }
                // An earlier update was never written, so this one was never forwarded.
                (Some(at), _, Some(update)) if at == update.sequence() => gap = gap.or(Some(link.last_sequence())),
                _ => return self.mark_damaged(cx, partition),
            }
        }
        (link.committed, link.stored) = (link.checkpoint.settled, link.last_sequence());
        self.unapplied_bytes += link.unapplied_bytes - before;
        match (gap, resume) {
            (Some(last), _) => self.clear(cx, partition, last),
            (None, Some(after)) => self.open(cx, partition, Some(after)),
            (None, None) => self.finish_opening(cx, partition),
        }
    }

    /// Deletes the updates after sequence number `from`.
    fn clear(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: u64) {
        let range = update_range(partition.group, partition.id);
        let bytes_max = cx.shared.config.limits.get(Limit::ChainLogBytes) as u32;
        let step = Step::DeleteRange { range, after: Some(row_at(range, from).key), bytes_max };
        let token = cx.store(Owner::Chain, StoreOp::step(step));
        self.in_flight.insert(
            token,
            (ReplicaInstance { partition, instance: self.links[&partition].instance }, StorePurpose::Clear { from }),
        );
    }

    pub(super) fn on_cleared(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        from: u64,
        outcome: StoreOutcome,
    ) {
        match outcome {
            StoreOutcome::Applied { done, .. } => match (done.first.into_resume_key(), &self.links[&partition].stage) {
                (Some(_), _) => self.clear(cx, partition, from),
                (None, LinkState::Joining(_)) => self.prepare_transfer(cx, partition),
                (None, _) => self.finish_opening(cx, partition),
            },
            StoreOutcome::Failed { error: StoreError::Full | StoreError::Io } => self.reopen_later(cx, partition),
            StoreOutcome::Failed { error: StoreError::Corrupt } => self.mark_damaged(cx, partition),
            StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => unreachable!("a write returns no rows"),
        }
    }

    /// Starts serving or joining, now that the whole update log has been loaded.
    fn finish_opening(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let me = cx.shared.me;
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        if link.members.serving.contains(&me) {
            match Self::request_verification(cx, link) {
                true => link.stage = LinkState::Verifying,
                false => self.compare_or_serve(cx, partition),
            }
            return;
        }
        link.failing_since = None;
        let above = link.checkpoint.lacks.unwrap_or(link.checkpoint.settled);
        let is_based = link.checkpoint.joined == link.chain.epoch;
        sometimes!(cx, is_based, "joining: a node restarts while joining");
        link.stage = LinkState::Joining(Joining { above, has_base: is_based, ..Joining::default() });
        if is_based {
            self.prepare_transfer(cx, partition);
            return self.send_ready(cx, partition);
        }
        // The latest updates were never seen committed here; the other members know their outcome.
        self.unapplied_bytes -= link.unapplied_bytes;
        link.drop_updates();
        self.clear(cx, partition, 0);
    }

    /// Opens a serving member's link, whose log is known to be that of the chain.
    pub(super) fn start_serving(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        (link.stage, link.failing_since) = (LinkState::Open, None);
        cx.shared.losses.unusable.remove(&partition);
        // These are not in the expiry index yet.
        if let Some(expires_at) = link.newest_updates().filter_map(Update::expires_at).min() {
            super::expiry::schedule_sweep(cx, partition, expires_at);
        }
        // The successor's time runs from here, however long the verification took.
        link.successor_seen_at = cx.instant();
        // A partition that was never written has no updates in flight.
        if link.last_sequence() > cx.shared.cluster.initial_sequence(partition.group) {
            self.send_ready(cx, partition);
        }
        self.resume(cx, partition);
    }

    pub(super) fn send_ready(&self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = &self.links[&partition];
        if let Some(predecessor) = link.members.predecessor(cx.shared.me) {
            cx.send(
                predecessor,
                Body::Chain(ChainMessage::Ready { of: link.chain, up_to: link.stored, stored: link.stored }),
            );
        }
    }

    /// Handles a chunk of missed rows from the predecessor.
    pub(super) fn on_rows(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        from: NodeId,
        (after, resume): (Option<Key>, Option<Key>),
        rows: Vec<(Key, Record)>,
        base: JoinBase,
    ) {
        let me = cx.shared.me;
        let Some(link) = self.links.get_mut(&partition).filter(|link| link.members.predecessor(me) == Some(from))
        else {
            return;
        };
        let LinkState::Joining(joining) = &mut link.stage else { return };
        // Accept only one reply per request.
        if joining.resume_after != after || joining.has_all_rows || joining.requested_at.take().is_none() {
            return;
        }
        (joining.is_writing, joining.required_up_to) = (true, joining.required_up_to.max(base.stored));
        joining.backoff = Duration::ZERO;
        let mut steps = Vec::new();
        let has_checkpoint = !joining.has_base;
        if has_checkpoint {
            let JoinBase { settled, forgotten, strangers: evicted_clients, clients, stored: _ } = base;
            let checkpoint = ChainCheckpoint {
                settled,
                lacks: Some(joining.above),
                joined: link.chain.epoch,
                forgotten,
                strangers: evicted_clients,
            };
            let clients = clients.into_iter().map(|(client, results)| (client, Some(results))).collect();
            let next = PendingCheckpoint { checkpoint, clients };
            steps.extend(checkpoint_steps(link.chain, &next));
            link.pending_checkpoint = Some(next);
        }
        let merge =
            |(key, record): (Key, Record)| Step::Merge { row: Row::data(partition.group, partition.id, key), record };
        let bytes = rows.iter().map(|(key, record)| key.bytes().len() + record.encoded_bytes()).sum();
        cx.shared.rebuilds.on_received(cx.now.monotonic, cx.shared.config.rebuild_rate, bytes);
        steps.extend(rows.into_iter().map(merge));
        let resume = joining.end_of_chunk(resume);
        if !steps.is_empty() {
            steps.extend(resume.clone().map(|last_key| joining.cursor_step(link.chain, last_key)));
        }
        self.write_page(cx, partition, PageWrite { steps, resume, has_checkpoint });
    }

    /// Handles completion of the base checkpoint's write. From then on this member accepts updates.
    pub(super) fn on_base_written(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        failed: Option<StoreError>,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let PendingCheckpoint { checkpoint, clients } =
            link.pending_checkpoint.take().expect("a checkpoint write was in flight");
        let LinkState::Joining(joining) = &mut link.stage else { return };
        if failed.is_none() {
            joining.has_base = true;
            (link.committed, link.stored, link.checkpoint) = (checkpoint.settled, checkpoint.settled, checkpoint);
            link.clients.apply(clients);
            self.send_ready(cx, partition);
        }
    }

    pub(super) fn on_rows_stored(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        resume: Option<Key>,
        failed: Option<StoreError>,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        if let LinkState::Joining(joining) = &mut link.stage {
            joining.is_writing = false;
            // A joiner that has no space gives up, whether for a chunk or for an update.
            if link.updates.range(link.stored + 1..).next().is_none() {
                link.failing_since = (failed.is_some() && is_full(cx)).then_some(cx.instant());
            }
            if failed.is_some() {
                // Fetch the same chunk again, after a delay, because the disk may be full.
                (joining.requested_at, joining.backoff) = (Some(cx.instant()), cx.shared.config.resend_interval);
                return;
            }
            (joining.has_all_rows, joining.resume_after) = (resume.is_none(), resume);
        }
        self.check_link(cx, partition);
    }

    /// Runs the periodic check, which resends to silent peers. Returns the configuration change to propose, if any.
    pub(crate) fn on_timeout(
        &mut self,
        cx: &mut Context<'_>,
        ChainTimer::Look: ChainTimer,
        is_serving: bool,
    ) -> Option<Change> {
        self.detect_local_pause(cx);
        // A node that is not serving sends no more requests, but still completes the open ones.
        self.check_requests(cx, is_serving);
        if !is_serving {
            self.schedule_check(cx);
            return None;
        }
        let active: Vec<PartitionRef> =
            self.links.iter().filter(|(_, link)| link.has_work()).map(|(partition, _)| *partition).collect();
        let bytes = self.bytes_in_transit(cx);
        for partition in active {
            let link = self.links.get_mut(&partition).expect("the link exists");
            let current = link.members.successor(cx.shared.me).map_or(Duration::ZERO, |next| transit(cx, next, bytes));
            // The allowance has delayed the probes of a silent successor, so it must last until they can be answered.
            let is_silent = cx.instant() > link.successor_seen_at + check_interval(cx);
            link.flow.transit = if is_silent { current.max(link.flow.transit) } else { current };
            self.check_link(cx, partition);
        }
        self.apply_idle_partitions(cx);
        self.refresh_failure_state(cx, bytes);
        self.send_rejoin_requests(cx);
        let change = self.propose(cx);
        self.schedule_check_if_needed(cx);
        change
    }

    /// Does the pending work of one link.
    fn check_link(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let (now, resend) = (cx.instant(), self.fetch_timeout(cx, partition));
        let is_withdrawing = self.withdraw_rejected(cx, partition);
        let link = self.links.get_mut(&partition).expect("the link exists");
        let chain = link.chain;
        // A write that is still in flight could be missed by the load.
        let can_reload = !link.members.serving.contains(&cx.shared.me)
            || link.is_alone(cx.shared.me)
                && !cx.shared.losses.has_lost(RowKind::Chain, partition)
                && !self.in_flight.values().any(|(instance, _)| instance.partition == partition);
        match &mut link.stage {
            // A joiner and the last member are never excluded, so they retry themselves. The fault may have ended.
            LinkState::Damaged
                if can_reload
                    && link.failing_since.is_none_or(|since| now >= since + cx.shared.config.election_timeout) =>
            {
                self.reload(partition, now);
            }
            LinkState::Opening if !self.in_flight.values().any(|(instance, _)| instance.partition == partition) => {
                self.open(cx, partition, None);
            }
            LinkState::Verifying => return self.repeat_verification(cx, partition),
            LinkState::Comparing(_) => {
                link.take_failed().into_iter().for_each(|at| self.write(cx, partition, at));
                return self.continue_comparison(cx, partition);
            }
            LinkState::Joining(joining)
                if joining.is_cleared
                    && !joining.has_all_rows
                    && !joining.is_writing
                    // Updates wait until the joiner has its base, so the first chunk is exempt from the rate limit.
                    && (!joining.has_base || now >= cx.shared.rebuilds.next_request_at())
                    && joining.requested_at.is_none_or(|requested_at| now >= requested_at + joining.backoff) =>
            {
                let max_backoff = cx.shared.config.request_timeout.max(resend);
                joining.requested_at = Some(now);
                joining.backoff = (joining.backoff + joining.backoff).clamp(resend, max_backoff);
                let (above, after) = (joining.needed_above(), joining.resume_after.clone());
                if let Some(predecessor) = link.members.predecessor(cx.shared.me) {
                    cx.send(predecessor, Body::Chain(ChainMessage::Fetch { of: chain, above, after }));
                }
            }
            _ => {}
        }
        let link = self.links.get_mut(&partition).expect("the link exists");
        if is_withdrawing || matches!(link.stage, LinkState::Opening | LinkState::Damaged) {
            return;
        }
        link.take_failed().into_iter().for_each(|at| self.write(cx, partition, at));
        self.delete_obsolete(cx, partition);
        self.repeat_key_reads(cx, partition);
        self.resend_overdue(cx, partition);
        self.links.get_mut(&partition).expect("the link exists").track_lag(now);
        self.finish_join(cx, partition);
    }

    /// Returns how long a joiner waits for a page before it first asks again.
    fn fetch_timeout(&self, cx: &Context<'_>, partition: PartitionRef) -> Duration {
        let (link, resend) = (&self.links[&partition], cx.shared.config.resend_interval);
        let (LinkState::Joining(joining), Some(source)) = (&link.stage, link.members.predecessor(cx.shared.me)) else {
            return resend;
        };
        let bytes = if joining.resume_after.is_some() { self.join_page_bytes(cx, source) * self.joins() } else { 0 };
        cx.shared.health.reply_timeout(source, resend) + transit(cx, source, bytes)
    }

    /// Persists that a joining member has caught up, if it has.
    fn finish_join(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the link exists");
        if link.has_caught_up() && link.checkpoint.lacks.is_some() && link.pending_checkpoint.is_none() {
            let next = PendingCheckpoint {
                checkpoint: ChainCheckpoint { lacks: None, ..link.checkpoint.clone() },
                ..PendingCheckpoint::default()
            };
            let steps = NonEmpty::of(checkpoint_steps(link.chain, &next).collect())
                .expect("a checkpoint has at least one step");
            link.pending_checkpoint = Some(next);
            self.write_checkpoint(cx, partition, steps);
        }
    }
}
