//! Chain reads, served by any serving member (CRAQ).
//!
//! Every acknowledged update is on the disk of every member, so each can answer from its own copy after two checks:
//!
//! 1. The key's latest local update must be committed. If it is not, the read waits for the commit, because another
//!    member may already have returned that value, or it may never commit.
//! 2. The node must still be a member: the chain may have continued without it. It answers after every other member has
//!    confirmed, later than the read, that it knows of no newer epoch. The chain cannot continue without this node
//!    unless one of them does. A read lease saves that round, but trusts the clock, so it is off by default.
//!
//! Reads that arrive during a confirmation round are batched into the next round.
//!
//! Source: Terrace and Freedman, *Object Storage on CRAQ* (USENIX ATC 2009), section 2.3. In CRAQ a member asks the
//! tail which version is committed; here it waits for the tail's commit notification, which is sent anyway.

use super::expiry::observe;
use super::link::{Link, LinkState};
use super::read_queue::{PendingReads, ReadRequest, ReadResult, UnconfirmedRead};
use super::{Chain, ReplicaInstance, StorePurpose};
use crate::io::effect::ChainNotice;
use crate::io::message::{Body, ChainAnswer, ChainMessage};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::types::chain_update::Update;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::row::{Row, RowValue};
use crate::types::version::{Content, Record, VersionedValue};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The low bits of a round number, which count the rounds of one boot.
const ROUND_BITS_PER_BOOT: u32 = 40;

impl Chain {
    /// Handles a read request from a coordinator.
    pub(super) fn on_read_request(&mut self, cx: &mut Context<'_>, partition: PartitionRef, reader: ReadRequest) {
        let me = cx.shared.me;
        let open = self.links.get_mut(&partition).filter(|link| link.stage == LinkState::Open);
        let Some(link) = open.filter(|link| link.members.serving.contains(&me)) else {
            return Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
        };
        if let Some(newest) = link.newest(&reader.key).map(|update| update.sequence()).filter(|at| *at > link.committed)
        {
            sometimes!(cx, "reading: a key's latest update is not committed yet");
            return link.pending_reads.awaiting_commit.push((newest, reader));
        }
        self.look_up(cx, partition, reader);
    }

    /// Looks up the value in the committed updates, or else on disk.
    fn look_up(&mut self, cx: &mut Context<'_>, partition: PartitionRef, reader: ReadRequest) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        match link.newest_committed(&reader.key).and_then(Update::written) {
            Some(current) => self.reply_when_confirmed(cx, partition, reader, Some(current)),
            None => {
                let row = Row::data(partition.group, partition.id, reader.key.clone());
                let instance = ReplicaInstance { partition, instance: link.instance };
                let token = cx.store(crate::types::id::Owner::Chain, StoreOp::read(row, !reader.is_for_metadata));
                self.in_flight.insert(token, (instance, StorePurpose::Read(reader)));
            }
        }
    }

    pub(super) fn on_read(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        reader: ReadRequest,
        outcome: StoreOutcome,
    ) {
        match stored_state(cx, partition, outcome) {
            Ok(current) => self.reply_when_confirmed(cx, partition, reader, current),
            Err(()) => {
                self.check_damage(cx, partition, reader.key);
                Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
            }
        }
    }

    /// Replies with the value once this node's membership is certain.
    fn reply_when_confirmed(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        reader: ReadRequest,
        current: Option<VersionedValue>,
    ) {
        let observation = observe(cx, current.as_ref());
        let answer = match observation.state.expires_at {
            None => ChainAnswer::Found { version: observation.env.version, value: observation.state.value },
            Some(_) => ChainAnswer::Expiring(observation),
        };
        let read = UnconfirmedRead { from: reader.from, request: reader.request, result: ReadResult::Key(answer) };
        self.answer_when_confirmed(cx, partition, read);
    }

    /// Sends an answer at once under a lease, and otherwise after a confirmation round.
    pub(super) fn answer_when_confirmed(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        read: UnconfirmedRead,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        self.last_read_at = Some(cx.instant());
        let has_lease = cx.shared.lease.is_valid(cx.instant(), cx.shared.cluster.epoch());
        sometimes!(cx, has_lease, "reading: a member serves a local read under its lease");
        if has_lease || link.members.all().count() == 1 {
            let chain = link.chain;
            cx.trace_request(|| ChainNotice::AnsweredAlone { of: chain });
            return send_answer(cx, read);
        }
        link.pending_reads.unconfirmed.push(read);
        Self::start_confirmation(cx, link);
    }

    /// Starts a round that asks all other members to confirm the epoch, unless one is in flight or no read needs it.
    pub(super) fn start_confirmation(cx: &mut Context<'_>, link: &mut Link) {
        let PendingReads { unconfirmed, confirming, round, .. } = &mut link.pending_reads;
        if confirming.is_some() || unconfirmed.is_empty() {
            return;
        }
        // A confirmation that was meant for an earlier boot may still arrive, so each boot has its own numbers.
        let restarts = cx.shared.sender.boot.0.saturating_sub(cx.shared.config.counters_from + 1);
        *round = (*round).max(restarts << ROUND_BITS_PER_BOOT) + 1;
        let others: BTreeSet<NodeId> = link.members.all().filter(|member| *member != cx.shared.me).collect();
        let request = ChainMessage::Confirm { of: link.chain, round: *round };
        others.iter().for_each(|member| cx.send(*member, Body::Chain(request.clone())));
        *confirming = Some((others, core::mem::take(unconfirmed)));
    }

    /// Resends the confirmation request to the members that have not replied.
    pub(super) fn resend_confirmation(cx: &mut Context<'_>, link: &Link) {
        let Some((missing, _)) = &link.pending_reads.confirming else { return };
        let request = ChainMessage::Confirm { of: link.chain, round: link.pending_reads.round };
        missing.iter().for_each(|member| cx.send(*member, Body::Chain(request.clone())));
    }

    pub(super) fn on_confirmed(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: NodeId, round: u64) {
        let Some(link) = self.links.get_mut(&partition).filter(|link| link.pending_reads.round == round) else {
            return;
        };
        let Some((missing, _)) = &mut link.pending_reads.confirming else { return };
        missing.remove(&from);
        if missing.is_empty() {
            let (_, answers) = link.pending_reads.confirming.take().expect("checked above");
            answers.into_iter().for_each(|read| send_answer(cx, read));
            Self::start_confirmation(cx, link);
        }
    }

    /// Resumes the reads that were waiting for updates that have now committed.
    pub(super) fn wake_readers(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let committed = link.committed;
        let woken: Vec<(u64, ReadRequest)> =
            link.pending_reads.awaiting_commit.extract_if(.., |(at, _)| *at <= committed).collect();
        woken.into_iter().for_each(|(_, reader)| self.look_up(cx, partition, reader));
    }
}

/// Sends a confirmed answer, unless the send queue has no room for its value.
fn send_answer(cx: &mut Context<'_>, read: UnconfirmedRead) {
    // A chain's read does not say how long its client waits, and has no phases.
    let within = cx.shared.config.request_timeout.divided_by(2);
    if cx.admits_reply(read.from, (read.request.counter, 0), read.value_bytes(), within) {
        cx.send(read.from, read.into_reply());
    }
}

/// Extracts the key's state from the read of a data row.
///
/// # Errors
/// The row is unreadable or is not a chain record.
pub(super) fn stored_state(
    cx: &Context<'_>,
    PartitionRef { group, id: partition }: PartitionRef,
    outcome: StoreOutcome,
) -> Result<Option<VersionedValue>, ()> {
    match outcome {
        StoreOutcome::Found { value: None } => Ok(None),
        StoreOutcome::Found { value: Some(RowValue::Record(Record::Stamped(current))) } => {
            // Members purge at different times, but must agree on a key's version.
            let is_collected = current.content == Content::Tombstone
                && current.version.hlc <= cx.shared.cluster.gc_floor(group, partition);
            Ok((!is_collected).then_some(current))
        }
        StoreOutcome::Found { .. } | StoreOutcome::Failed { .. } => Err(()),
        StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => {
            unreachable!("a single-row read cannot return a scan or write outcome")
        }
    }
}
