//! Routes each input to the protocol that handles it.
//!
//! A protocol returns whatever another one must act on, and the router passes it on. The state that several protocols
//! read is in `state/`.

use crate::cluster::{Change, ClusterState};
use crate::io::effect::FenceReason;
use crate::io::input::{Input, Request};
use crate::io::message::scan::RowsReply;
use crate::io::message::{
    Body, ConfigLogMessage, ConfigurationMessage, DiskMessage, ForwardMessage, HintMessage, IdentityMessage,
    LinkMessage, MembershipMessage, Message, ReplicaReply, ReplicaRequest, Round, ScanMessage, Sender, Shipment,
};
use crate::io::storage_op::{StoreError, StoreOutcome};
use crate::io::timers::Timer;
use crate::protocol::anti_entropy::Repair;
use crate::protocol::backfill::IndexBackfill;
use crate::protocol::chain::Chain;
use crate::protocol::cleanup::Cleanup;
use crate::protocol::config_apply::{Configuration, Reconfigured};
use crate::protocol::coordinator::{Caller, Coordinator, EpochMismatch};
use crate::protocol::data_loss::{self, DataLoss};
use crate::protocol::gc::Gc;
use crate::protocol::health_reports;
use crate::protocol::hints::{self, Hints};
use crate::protocol::identity::{Identity, IdentityStatus};
use crate::protocol::join_contacts::JoinContacts;
use crate::protocol::prefix_check::PrefixCheck;
use crate::protocol::raft::Raft;
use crate::protocol::range_repair::RangeRepair;
use crate::protocol::rebuild::Rebuild;
use crate::protocol::replica::Replica;
use crate::protocol::scan::{ScanCoordinator, ScanReplica};
use crate::protocol::stream::Streams;
use crate::protocol::swim::Membership;
use crate::protocol::ttl::{ChainSweep, Expiry};
use crate::protocol::value_repair::ValueRepair;
use crate::protocol::version_gate::VersionGate;
use crate::state::context::{Context, NodeState, ToSelf};
use crate::types::id::{
    EntryId, Epoch, Key, LogPosition, NodeId, Owner, PartitionId, PartitionRef, RequestId, StoreToken, Term,
};
use crate::types::version::Hlc;
use alloc::vec::Vec;

/// All protocols of a node. A new protocol needs a field here and in `node/saved`, and an arm in each match that can
/// address it.
#[derive(Clone, Debug)]
pub(crate) struct Protocols {
    pub(crate) identity: Identity,
    pub(crate) configuration: Configuration,
    pub(crate) config_log: Raft,
    pub(crate) membership: Membership,
    pub(crate) coordinator: Coordinator,
    pub(crate) replica: Replica,
    pub(crate) hints: Hints,
    pub(crate) repair: Repair,
    pub(crate) rebuild: Rebuild,
    pub(crate) cleanup: Cleanup,
    pub(crate) expiry: Expiry,
    pub(crate) chain: Chain,
    pub(crate) data_loss: DataLoss,
    pub(crate) version_gate: VersionGate,
    pub(crate) prefix_check: PrefixCheck,
    pub(crate) join_contacts: JoinContacts,
    pub(crate) scan_coordinator: ScanCoordinator,
    pub(crate) scan_replica: ScanReplica,
    pub(crate) backfill: IndexBackfill,
    pub(crate) gc: Gc,
    pub(crate) streams: Streams,
    pub(crate) value_repair: ValueRepair,
    pub(crate) range_repair: RangeRepair,
}

/// Connects the TTL sweeper to chain replication. A node that is not serving may have a stale disk, and orders nothing.
struct ChainSweeper<'a> {
    chain: &'a mut Chain,
    status: IdentityStatus,
}

impl ChainSweep for ChainSweeper<'_> {
    fn begin(&mut self, cx: &mut Context<'_>, partition: PartitionRef) -> bool {
        if self.status != IdentityStatus::Member {
            self.chain.sweep_as_head(cx, core::iter::once(partition));
            return false;
        }
        self.chain.begin_sweep(cx, partition)
    }

    fn on_entries(&mut self, cx: &mut Context<'_>, partition: PartitionRef, entries: Vec<(Hlc, Key)>) {
        if self.status == IdentityStatus::Member {
            self.chain.sweep(cx, partition, entries);
        } else if !entries.is_empty() {
            self.chain.sweep_as_head(cx, core::iter::once(partition));
        }
    }
}

impl Protocols {
    pub(crate) fn on_input(&mut self, cx: &mut Context<'_>, input: Input) {
        let concerns_identity = matches!(input, Input::Tick);
        match input {
            Input::Client { call, request: Request::Scan(request) } => {
                let allowed = self.identity.admits_clients(cx);
                self.scan_coordinator.on_client(cx, call, &request, allowed);
            }
            Input::Client { call, request: Request::Key(request) } => {
                cx.shared.last_request_at = Some(cx.instant());
                if Chain::owns_key(cx.shared, &request.key) {
                    let allowed = self.identity.admits_clients(cx);
                    self.chain.on_client(cx, call, request, allowed);
                } else {
                    let allowed = self.identity.admits_quorum_clients(cx);
                    self.coordinator.on_client(cx, Caller::Client(call), request, allowed);
                }
            }
            Input::Committed { epoch, change } => {
                let known = Epoch(epoch.0.saturating_sub(1));
                self.configuration.on_committed(cx, EntryId { term: Term(0), epoch }, known, change);
            }
            Input::Propose { change } => self.on_propose(cx, change),
            Input::DiskVersionRaised(version) => self.version_gate.on_disk_raised(version),
            Input::DiskFull(is_full) => {
                health_reports::on_disk_full(cx, is_full, self.identity.status() == IdentityStatus::Member);
                self.chain.on_disk_changed(cx);
            }
            Input::DiskFailed => {
                health_reports::on_disk_failed(cx, self.identity.status() == IdentityStatus::Member);
                self.chain.on_health_changed(cx);
            }
            Input::ValueDamaged { partition, key } => self.value_repair.on_damaged(cx, partition, key),
            Input::RowsLost(lost) => {
                let partitions = self.data_loss.on_rows_lost(cx, &lost);
                self.chain.on_rows_lost(cx, &partitions);
            }
            Input::GiveUpLostKeys => {
                cx.shared.give_up_lost_keys();
                self.data_loss.schedule_check(cx);
            }
            Input::ClientGone { call } => {
                self.coordinator.on_client_gone(cx, call);
                self.scan_coordinator.on_client_gone(call);
            }
            Input::Message { from, message } => return self.on_message(cx, from, message),
            Input::Stored { token, outcome, synced } => return self.on_completion(cx, token, outcome, synced),
            // Reachability only affects which peers are contacted. Quorums are decided by responses and deadlines
            // alone.
            Input::PeerLost { peer } => {
                cx.shared.health.on_peer_lost(peer);
                self.coordinator.on_peer_lost(cx, peer);
                self.chain.on_peer_lost(cx);
            }
            Input::PeerBack { peer } => {
                cx.shared.health.on_peer_back(peer);
                self.identity.on_peer_back(cx, peer);
                self.join_contacts.on_connected(&cx.shared.cluster, peer, self.identity.is_joining());
            }
            Input::PeerWallClock { peer, within, wall: wall_clock } => {
                cx.shared.health.on_round_trip(peer, within.min(cx.shared.config.request_timeout), cx.now.monotonic);
                if cx.on_peer_wall_clock(peer, within, wall_clock) {
                    self.coordinator.retry_waiting_writes(cx, true);
                }
                health_reports::on_observation(cx, self.identity.status() == IdentityStatus::Member);
                self.chain.on_health_changed(cx);
            }
            Input::PeerQueue { peer, queue } => {
                cx.shared.health.on_send_queue(peer, queue, cx.now.monotonic);
                if self.identity.status() == IdentityStatus::Member {
                    Chain::announce_queues(cx);
                }
            }
            Input::HandOver => drop(self.config_log.transfer_leadership(cx)),
            Input::Stopping => self.identity.on_stopping(cx),
            Input::Compare => {
                let is_serving = self.identity.status() == IdentityStatus::Member;
                self.repair.compare_now(cx, is_serving);
            }
            Input::Tick => {
                // The earlier inputs of this batch have not set these yet.
                self.update_timers(cx.shared);
                while let Some(timer) = cx.shared.timers.pop_due(cx.now.monotonic) {
                    self.on_timeout(cx, timer);
                }
            }
        }
        self.end_input(cx, concerns_identity);
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, mut message: Message) {
        let concerns_identity = matches!(message.body, Body::Identity(_));
        if self.config_log.is_changing_history(cx.shared) && !matches!(message.body, Body::Membership(_)) {
            // The snapshot of a later history may take a while to store. Only failure detection goes on meanwhile.
        } else if is_from_other_history(cx, &message) {
            self.on_other_history(cx, from, message);
        } else {
            // A node that asks to join is not the member whose id it has.
            if !matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. })) {
                cx.shared.health.on_message(from, cx.now.monotonic);
            }
            if self.identity.admits(cx, from, &message) {
                if message.epoch > cx.shared.cluster.epoch() {
                    self.identity.on_peer_ahead(from, message.epoch);
                    self.config_log.on_peer_ahead(cx, from, message.epoch);
                }
                // The messages of the request path are not moved. Every disk version admits them.
                match message.body {
                    Body::Replica(ref mut request) => self.on_replica_request(cx, from, request),
                    Body::ReplicaReply(ref reply) => self.on_replica_reply(cx, from, reply),
                    body => self.route(cx, from, (message.sender, message.epoch), body),
                }
            } else {
                self.on_unadmitted_message(cx, from, message);
            }
        }
        self.end_input(cx, concerns_identity);
    }

    pub(crate) fn on_completion(
        &mut self,
        cx: &mut Context<'_>,
        token: StoreToken,
        outcome: StoreOutcome,
        synced: LogPosition,
    ) {
        // Advertise the durable log position only while serving. Earlier writes acknowledge nothing and may be lost.
        if self.identity.is_confirmed() || self.identity.serves_region(cx) {
            cx.set_durable_position(synced);
        }
        cx.shared.merkle.on_completed(token, &outcome);
        cx.shared.health.on_store_completed(token, &outcome, cx.now.monotonic);
        self.on_stored(cx, token, outcome);
        self.end_input(cx, matches!(token.owner, Owner::Identity | Owner::Configuration));
    }

    /// Does the work that any input can make due, and handles the messages that this node has sent to itself.
    fn end_input(&mut self, cx: &mut Context<'_>, concerns_identity: bool) {
        // Messages, storage completions and timers can all commit chain updates.
        self.scan_replica.resume(cx, &self.chain);
        self.backfill.advance(cx, self.identity.status() == IdentityStatus::Member);
        // The chain's own timer is too coarse to renew in time across a slow link.
        if self.chain.wants_lease(cx) {
            self.config_log.request_lease(cx);
        }
        while !cx.shared.to_self.is_empty() || self.coordinator.has_ready_removals() {
            self.coordinator.begin_ready_removals(cx);
            self.on_self_messages(cx);
        }
        // The identity tables are the largest part of a node in a big cluster, and few inputs affect their invariants.
        if concerns_identity {
            self.identity.invariants(cx.shared);
        }
    }

    /// Sets the timers of the protocols whose next deadline follows from their state.
    pub(crate) fn update_timers(&self, shared: &mut NodeState) {
        let gc_deadline = self.gc.deadline(shared);
        shared.timers.update(Timer::PrefixCheck, self.prefix_check.deadline());
        shared.timers.update(Timer::Scan, self.scan_coordinator.deadline());
        shared.timers.update(Timer::Stream, self.streams.target.deadline());
        shared.timers.update(Timer::Gc, gc_deadline);
        shared.timers.update(Timer::ValueRepair, self.value_repair.deadline(shared));
        shared.timers.update(Timer::Backfill, self.backfill.deadline());
    }

    /// Exchanges committed changes with a peer when one of the two does not list the other. Drops all else.
    fn on_unadmitted_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: Message) {
        let status = self.identity.status();
        let has_missed_join = (status == IdentityStatus::Returning || self.identity.is_confirmed())
            && self.join_contacts.is_later_member(&cx.shared.cluster, from);
        if (status == IdentityStatus::Joining || has_missed_join) && self.join_contacts.is_answer(from, &message.body) {
            cx.observe_peer_hlc(from, message.clock);
            self.route(cx, from, (message.sender, message.epoch), message.body);
        } else if has_missed_join {
            self.config_log.on_peer_ahead(cx, from, message.epoch);
        } else if self.identity.is_from_removed_member(cx, from, &message)
            || self.identity.is_fetch_of_own_admission(cx, from, &message)
        {
            self.config_log.on_fetch(cx, from, message.epoch);
        }
    }

    /// Exchanges forced recoveries with a peer of another history; see `raft/recovery.rs`. Drops all else.
    fn on_other_history(&mut self, cx: &mut Context<'_>, from: NodeId, message: Message) {
        let (status, cluster) = (self.identity.status(), &cx.shared.cluster);
        let is_known =
            cluster.is_member(from) || cluster.member_row(from).is_some() || self.join_contacts.contains(from);
        if !is_known || matches!(status, IdentityStatus::Starting | IdentityStatus::Blank(_)) {
            return;
        }
        let is_later = message.epoch > cluster.epoch();
        cx.observe_peer_hlc(from, message.clock);
        match message.body {
            Body::ConfigLog(answer @ (ConfigLogMessage::Entries { .. } | ConfigLogMessage::State { .. })) => {
                let learned = self.configuration.latest_learned(cx.shared);
                let may_handle = is_later && self.version_gate.admits_version(answer.min_version());
                if may_handle && self.config_log.on_later_history(cx, answer, learned) {
                    self.identity.fence_durably(cx, FenceReason::Replaced);
                }
                self.apply_committed(cx);
            }
            // A joining node gets its answer once it is admitted.
            _ if is_later && status == IdentityStatus::Joining => {}
            _ if is_later => self.config_log.on_peer_ahead(cx, from, message.epoch),
            // Every node sends one of these regularly. Answering each request too would multiply the traffic.
            Body::Identity(_)
            | Body::Membership(MembershipMessage::Ping { .. })
            | Body::ConfigLog(ConfigLogMessage::Fetch { .. }) => self.config_log.on_fetch(cx, from, message.epoch),
            _ => {}
        }
    }

    fn check_prefix(&mut self, cx: &mut Context<'_>) {
        let is_busy = self.coordinator.has_reserved_keys(cx.shared) || self.chain.has_reserved_keys(cx.shared);
        if let Some(confirmation) = self.prefix_check.on_timeout(cx, is_busy) {
            self.on_propose(cx, confirmation);
        }
    }

    fn on_propose(&mut self, cx: &mut Context<'_>, change: Change) {
        if !self.version_gate.may_propose(&cx.shared.cluster, &change) {
            return;
        }
        match (self.identity.status(), &change) {
            (IdentityStatus::Finalizing | IdentityStatus::Member, _) => {
                self.config_log.propose(cx, change);
                // A forced recovery installs a snapshot.
                if self.config_log.is_changing_history(cx.shared) {
                    self.apply_committed(cx);
                }
            }
            (IdentityStatus::Returning, Change::Alone(voter)) => self.identity.force_return(cx, *voter),
            // Only a member proposes. The caller sees that nothing changed and retries.
            _ => {}
        }
    }

    fn on_replica_request(&mut self, cx: &mut Context<'_>, from: NodeId, request: &mut ReplicaRequest) {
        let partition = cx.shared.cluster.partition_of(request.key());
        self.serve_request(cx, from, partition, request);
    }

    fn serve_request(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        partition: PartitionId,
        request: &mut ReplicaRequest,
    ) {
        cx.shared.last_request_at = Some(cx.instant());
        let Some(admitted) = Replica::on_message(cx, from, partition, request) else { return };
        if let ReplicaRequest::Query { key, .. } = request {
            cx.shared.on_key_requested(admitted.partition, key);
        }
        match self.hints.fallback_steps(cx, admitted.partition, request) {
            Some(more) => self.replica.execute(cx, admitted, request, more),
            None => Replica::reject_hint_quota(cx, admitted, request),
        }
    }

    fn on_replica_reply(&mut self, cx: &mut Context<'_>, from: NodeId, reply: &ReplicaReply) {
        match self.coordinator.on_message(cx, from, reply) {
            EpochMismatch::None => {}
            EpochMismatch::ReplicaAhead(config) => self.configuration.learn(cx, from, *config),
            EpochMismatch::ReplicaBehind(group, partition) => {
                self.configuration.on_replica_behind(cx, from, group, partition)
            }
        }
    }

    fn route(&mut self, cx: &mut Context<'_>, from: NodeId, sender: (Sender, Epoch), body: Body) {
        match body {
            _ if !self.version_gate.admits(&body) => {}
            Body::Identity(message) => {
                let (_, applied_epoch) = sender;
                if self.identity.on_message(cx, from, sender, message) {
                    // The changes committed since bootstrap may not fit in one message.
                    self.config_log.on_fetch(cx, from, applied_epoch.max(ClusterState::BOOTSTRAP_EPOCH));
                }
            }
            Body::Configuration(message) => {
                if let ConfigurationMessage::Newer { config } = &message {
                    self.chain.on_newer_config(cx, config);
                }
                if let Some(configured) = self.configuration.on_message(cx, from, message) {
                    self.coordinator.on_replica_configured(cx, &configured);
                    self.scan_coordinator.on_replica_configured(cx, &configured);
                }
            }
            Body::Replica(mut request) => self.on_replica_request(cx, from, &mut request),
            Body::ReplicaReply(reply) => self.on_replica_reply(cx, from, &reply),
            Body::Region(reply) => self.coordinator.on_regional_reply(cx, from, reply),
            // The write names a quorum that may be too small. Its sender catches up, and resends it.
            Body::Forward(ForwardMessage::Write { .. } | ForwardMessage::Remove { .. })
                if cx.shared.cluster.has_outdated_replica_counts(sender.1) =>
            {
                self.config_log.on_fetch(cx, from, sender.1)
            }
            Body::Forward(message) => {
                let is_serving = self.identity.accepts_forwarded_writes(cx, from);
                self.coordinator.on_forward(cx, from, message, is_serving)
            }
            Body::Repair(message) => self.repair.on_message(cx, from, message),
            Body::Membership(message) => {
                self.membership.on_message(cx, from, message);
                self.chain.on_member_states(cx);
            }
            Body::Scan(ScanMessage::Request(request)) => self.scan_replica.on_request(cx, &self.chain, from, request),
            Body::Scan(ScanMessage::Reply(id, reply)) => self.on_scan_reply(cx, from, id, reply),
            Body::Scan(ScanMessage::Abandoned(id)) => self.on_scan_reply(cx, from, id, RowsReply::Elsewhere),
            Body::Gc(message) => self.gc.on_message(cx, &self.hints, from, message),
            Body::Stream(message) => self.streams.on_message(cx, from, message),
            Body::RangeRepair(message) => self.range_repair.on_message(cx, &self.chain, from, message),
            Body::Disk(DiskMessage::Space { is_full, health, accusations }) => {
                let is_serving = self.identity.status() == IdentityStatus::Member;
                health_reports::on_report(cx, from, (is_full, health, accusations), is_serving);
                self.chain.on_health_changed(cx);
            }
            Body::Link(message) => self.on_link_message(cx, from, message),
            Body::Disk(DiskMessage::Discard { of, key }) => self.chain.on_discard(cx, of, key),
            Body::Overlap(message) => {
                if let Some(reason) = self.chain.on_overlap_message(cx, from, message) {
                    self.identity.fence_durably(cx, reason);
                }
            }
            Body::Chain(message) => self.chain.on_message(cx, from, message),
            Body::ConfigLog(message) => {
                self.config_log.on_message(cx, from, message);
                self.apply_committed(cx);
            }
            // The new replica asks again.
            Body::Hint(HintMessage::Fill { group, partition, .. })
                if cx.shared.awaits_hashes(PartitionRef::new(group, partition)) =>
            {
                self.repair.load_missing_hashes(cx)
            }
            Body::Hint(message) => match self.hints.on_message(cx, from, message) {
                hints::HintEvent::None => {}
                hints::HintEvent::NewerConfig(config) => self.configuration.learn(cx, from, config),
                hints::HintEvent::RebuildSourceDone(partition_ref, generation) => {
                    self.rebuild.on_source_done(cx, from, partition_ref, generation)
                }
            },
        }
    }

    /// Answers a peer's question about a value, or passes its answer to the protocol that has sent the value.
    fn on_link_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: LinkMessage) {
        match message {
            LinkMessage::Inquire { about, at } => {
                let is_missing = match about {
                    Shipment::Store(round) => !self.replica.is_writing(from, round),
                    Shipment::Forward { request, origin } => !self.coordinator.is_coordinating(from, request, origin),
                    Shipment::Order { of, request } => self.chain.lacks_order(cx, from, of, request),
                    Shipment::Updates { of, up_to } => self.chain.lacks_updates(cx, from, of, up_to),
                };
                if is_missing {
                    cx.send(from, Body::Link(LinkMessage::Missing { about, at }));
                }
            }
            LinkMessage::Missing { about, at } => match about {
                Shipment::Store(Round { request, .. }) | Shipment::Forward { request, .. } => {
                    self.coordinator.on_value_missing(cx, from, request, at)
                }
                Shipment::Order { request, .. } => self.chain.on_order_missing(cx, request, at),
                Shipment::Updates { of, .. } => self.chain.on_updates_missing(cx, from, of, at),
            },
            LinkMessage::Queues { waits } => cx.shared.health.on_queues_announced(from, waits, cx.now.monotonic),
        }
    }

    fn on_scan_reply(&mut self, cx: &mut Context<'_>, from: NodeId, id: RequestId, reply: RowsReply) {
        if ValueRepair::is_own_request(id) {
            self.value_repair.on_reply(cx, from, id, reply, self.identity.status() == IdentityStatus::Member);
        } else {
            self.scan_coordinator.on_reply(cx, from, id, reply);
        }
    }

    /// Passes committed Raft entries and snapshots on to be persisted and applied.
    fn apply_committed(&mut self, cx: &mut Context<'_>) {
        if let Some((last_applied, rows)) = self.config_log.take_snapshot() {
            self.configuration.catch_up(cx, last_applied, rows);
        }
        while self.configuration.has_capacity(cx.shared)
            && let Some((id, entry)) = self.config_log.committed_entry(self.configuration.next_epoch(cx.shared))
        {
            self.configuration.on_committed(cx, id, entry.known, entry.change);
        }
    }

    // Most inputs cause none, and should not pay for this function's stack frame.
    #[inline(never)]
    fn on_self_messages(&mut self, cx: &mut Context<'_>) {
        let me = cx.shared.me;
        while let Some(mut message) = cx.shared.to_self.pop_front() {
            match message {
                ToSelf::Request { partition, ref mut request } => self.serve_request(cx, me, partition, request),
                ToSelf::Message(Body::ReplicaReply(ref reply)) => self.on_replica_reply(cx, me, reply),
                ToSelf::Message(body) => self.route(cx, me, (cx.shared.sender, cx.shared.cluster.epoch()), body),
                ToSelf::AssignDot { request, version, fallback } => {
                    let hint_steps = self.hints.accept_as_fallback(cx, &fallback);
                    self.coordinator.assign_dot_as_fallback(cx, request, version, hint_steps);
                }
            }
        }
    }

    // A separate call would copy the outcome once more.
    #[inline(always)]
    fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        match token.owner {
            Owner::Stream => self.streams.on_stored(cx, token, outcome),
            Owner::Gc | Owner::ChainGc => self.gc.on_stored(cx, (&self.hints, &self.chain), token, outcome),
            Owner::Identity => {
                let was_confirmed = self.identity.is_confirmed();
                if let Some(voter) = self.identity.on_stored(cx, token, outcome) {
                    self.on_propose(cx, Change::Alone(voter));
                } else if !was_confirmed && self.identity.status() == IdentityStatus::Finalizing {
                    self.config_log.campaign_if_alone(cx);
                }
            }
            Owner::Configuration => {
                let epoch_before = cx.shared.cluster.epoch();
                let Reconfigured { partitions, members } = self.configuration.on_stored(cx, token, outcome);
                let added = cx.shared.local_partitions.update(&cx.shared.cluster, cx.shared.me, &partitions);
                self.backfill.on_partitions_added(added);
                self.identity.on_members_changed(cx, &members);
                self.identity.serve_if_finalized(cx);
                self.hints.on_reconfigured(cx, &partitions);
                self.rebuild.on_reconfigured(cx, &partitions);
                self.streams.target.track(cx.shared, partitions.iter().copied());
                self.cleanup.on_reconfigured(cx, &partitions);
                self.coordinator.on_reconfigured(cx, &partitions);
                self.chain.on_reconfigured(cx, &partitions);
                self.chain.sweep_as_head(cx, partitions.iter().copied());
                self.scan_coordinator.on_reconfigured(cx);
                self.prefix_check.on_reconfigured(cx);
                self.gc.on_reconfigured(cx, &partitions);
                self.config_log.on_applied(cx);
                if !cx.shared.is_own_history(epoch_before) {
                    self.identity.on_history_changed(cx);
                    if self.identity.is_confirmed() {
                        self.config_log.campaign_if_alone(cx);
                    }
                }
                self.apply_committed(cx);
            }
            Owner::ConfigLog => {
                self.config_log.on_stored(cx, token, outcome);
                self.apply_committed(cx);
            }
            Owner::Scan => self.scan_replica.on_stored(cx, &mut self.chain, token, outcome),
            Owner::Replica => self.replica.on_stored(cx, token, outcome),
            Owner::Coordinator => self.coordinator.on_dot_assigned(cx, token, outcome),
            Owner::Hints => {
                if matches!(outcome, StoreOutcome::Failed { error: StoreError::Corrupt })
                    && let Some(partition) = self.hints.rebuild_read_by(token)
                    && let Some(change) = data_loss::yield_to_move(cx, partition)
                {
                    self.on_propose(cx, change);
                }
                self.hints.on_stored(cx, token, outcome)
            }
            Owner::Backfill => {
                // The backfill may have restored entries of the expiry index.
                if let Some(indexed) = self.backfill.on_stored(cx, &outcome) {
                    self.expiry.reload(cx, indexed);
                }
                // The backfill runs after every start and whenever a partition arrives, long before the next repair.
                self.repair.load_missing_hashes(cx);
            }
            Owner::Repair => self.repair.on_stored(cx, token, outcome),
            Owner::Expiry => {
                let sweeper = &mut ChainSweeper { chain: &mut self.chain, status: self.identity.status() };
                self.expiry.on_stored(cx, token, outcome, sweeper)
            }
            Owner::ValueRepair | Owner::ChainValueRepair => self.value_repair.on_stored(
                cx,
                &self.chain,
                &self.hints,
                outcome,
                self.identity.status() == IdentityStatus::Member,
            ),
            Owner::RangeRepair => {
                let is_restored = self.range_repair.on_stored(cx, &mut self.chain, token, outcome);
                if is_restored && self.identity.status() == IdentityStatus::Member {
                    self.data_loss.advance_repairs(cx, &mut self.range_repair, &self.chain);
                }
            }
            Owner::PrefixCheck => self.prefix_check.on_stored(cx, outcome),
            Owner::Cleanup => self.cleanup.on_stored(cx, token, outcome),
            Owner::Chain => self.chain.on_stored(cx, token, outcome),
            Owner::DataLoss => {
                let written_off = self.data_loss.on_stored(cx, token, &outcome);
                self.backfill.on_written_off(&written_off);
            }
            Owner::Host => unreachable!("the host must not deliver completions of its own storage operations"),
            Owner::Timestamps => {
                let is_leased = cx.on_lease_stored(&outcome);
                self.coordinator.retry_waiting_writes(cx, is_leased);
            }
        }
    }

    fn on_timeout(&mut self, cx: &mut Context<'_>, timer: Timer) {
        let is_serving = self.identity.status() == IdentityStatus::Member;
        match timer {
            Timer::Identity(timer) => {
                self.identity.on_timeout(cx, timer);
                if self.identity.status() == IdentityStatus::Joining {
                    self.join_contacts.request_join(cx);
                }
                if let Some((peer, epoch)) = self.identity.catch_up_source(cx) {
                    self.config_log.on_peer_ahead(cx, peer, epoch);
                }
            }
            Timer::Configuration(timer) => self.configuration.on_timeout(cx, timer),
            Timer::Coordinator(timer) => self.coordinator.on_timeout(cx, timer),
            Timer::Hints(timer) => {
                self.hints.on_peers_equal(cx, self.repair.in_sync_peers());
                self.hints.on_timeout(cx, timer, is_serving);
                self.repair.compare_with(cx, &self.hints.take_replicas_to_compare());
            }
            Timer::Repair(timer) => self.repair.on_timeout(cx, timer, is_serving),
            Timer::Expiry(timer) => {
                let sweeper = &mut ChainSweeper { chain: &mut self.chain, status: self.identity.status() };
                self.expiry.on_timeout(cx, timer, sweeper)
            }
            Timer::Rebuild(timer) => {
                if is_serving {
                    self.repair.load_missing_hashes(cx);
                }
                let is_streaming = |partition| self.streams.target.is_streaming(partition);
                for change in self.rebuild.on_timeout(cx, timer, is_serving, is_streaming) {
                    self.config_log.propose(cx, change);
                }
            }
            Timer::Chain(timer) => {
                if let Some(change) = self.chain.on_timeout(cx, timer, is_serving) {
                    self.config_log.propose(cx, change);
                }
            }
            Timer::Cleanup(timer) => {
                self.cleanup.on_timeout(cx, timer, |partition_ref| self.hints.has_hints_for(partition_ref));
                if let Some(change) =
                    Cleanup::removal_change(cx, self.hints.holds_fallback_records()).filter(|_| is_serving)
                {
                    self.config_log.propose(cx, change);
                }
            }
            Timer::DataLoss(timer) => {
                if let Some(change) = self.data_loss.on_timeout(cx, timer, is_serving) {
                    self.config_log.propose(cx, change);
                }
                if is_serving {
                    self.data_loss.advance_repairs(cx, &mut self.range_repair, &self.chain);
                }
                if let Some(written_off) = self.data_loss.next_write_off(cx, &self.range_repair).filter(|_| is_serving)
                {
                    let hint_steps = self.hints.on_write_off(cx, &written_off);
                    self.data_loss.write_off(cx, written_off, hint_steps);
                }
            }
            // A node that may not send messages has nothing to compare its disk with.
            Timer::DiskHealth
                if matches!(self.identity.status(), IdentityStatus::Starting | IdentityStatus::Blank(_)) => {}
            Timer::DiskHealth => {
                if health_reports::on_timeout(cx, is_serving) {
                    self.identity.rewrite_boot(cx);
                }
                self.chain.on_health_changed(cx);
            }
            Timer::ValueRepair => self.value_repair.on_timeout(cx, is_serving),
            Timer::PrefixCheck => self.check_prefix(cx),
            Timer::Scan => self.scan_coordinator.on_timeout(cx, is_serving),
            Timer::Stream => self.streams.target.on_timeout(cx, is_serving),
            Timer::Gc => {
                if let Some(fence) = self.gc.on_timeout(cx, is_serving) {
                    self.on_propose(cx, fence);
                }
            }
            Timer::Backfill => self.backfill.advance(cx, is_serving),
            Timer::Membership(timer) => {
                self.membership.on_timeout(cx, timer, self.identity.is_confirmed());
                self.chain.on_member_states(cx);
                self.identity.save_positions_if_due(cx);
                health_reports::refresh_space(cx, is_serving);
            }
            Timer::ConfigLog(timer) => {
                self.config_log.on_timeout(cx, timer, self.identity.is_confirmed());
                self.apply_committed(cx);
            }
        }
    }
}

/// Returns whether a message comes from another history of the configuration log. A node on an empty disk, and any
/// other that lacks only entries of this history, may still ask to join.
fn is_from_other_history(cx: &Context<'_>, message: &Message) -> bool {
    let is_valid_join_request = || {
        matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. }))
            && cx.shared.recoveries.includes(cx.shared.cluster.epoch(), message.epoch, &cx.shared.config)
    };
    !cx.shared.is_own_history(message.epoch) && !is_valid_join_request()
}
