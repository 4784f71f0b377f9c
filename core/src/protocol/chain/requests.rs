//! Coordinator for chain keyspaces: routes client requests to chain members and turns their answers into replies.
//!
//! Writes go to the head. Reads go to any serving member, preferably this node. An unanswered request is resent with
//! the same id, to the new head if the head has changed. A client therefore notices a head failure only if its request
//! times out first. If the head does not answer, the request also goes through a relay.
//!
//! A write that may have reached a head may have been applied, so if it times out, its outcome is `Unknown`.
//!
//! A read that finds a value past its expiry time continues as an empty transaction, so that the head decides.

use super::Chain;
use super::faulty_disk::{ask_for_newer, route};
use super::full_disk::lacks_space;
use super::members_min::{is_short_for, serving_and_needed};
use super::probes::PROBE_ROUND;
use super::timing::{check_interval, is_remote, transit, write_timeout};
use crate::cluster::ChainMembers;
use crate::io::effect::{ChainNotice, ClientResponse, Outcome, RequestRefusal, Unavailable};
use crate::io::input::{Command, KeyRequest, Lifetime};
use crate::io::message::{Body, ChainAnswer, ChainId, ChainMessage, ObservedValue, Sender, Shipment};
use crate::state::clock_skew::Trust;
use crate::state::context::Context;
use crate::types::chain_update::{Attempt, Condition, Edit};
use crate::types::config::Config;
use crate::types::coverage::sometimes;
use crate::types::id::{CallId, ClientId, Key, NamedRequest, NodeId, OperationId, PartitionRef, RequestId};
use crate::types::non_empty::NonEmpty;
use crate::types::operation::{Operation, Ttl, TtlCondition};
use crate::types::time::{Duration, Instant};
use crate::types::transaction::{ChainWrite, Observation, Transaction};
use crate::types::version::{Hlc, Version};
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum size of an encoded transaction: a compare-and-set of the largest value, with room for its framing.
const TRANSACTION_BYTES_MAX: usize = 2 * Config::VALUE_BYTES_LIMIT + (1 << 10);

/// A validated request.
struct Admitted {
    key: Key,
    timeout: Duration,
    write: Option<ChainWrite>,
    named: Option<NamedRequest>,
}

/// A client request in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ChainRequest {
    call: CallId,
    partition: PartitionRef,
    pub(super) key: Key,
    /// The write, or `None` for a read.
    write: Option<ChainWrite>,
    /// The client-chosen request id.
    named: Option<NamedRequest>,
    deadline: Instant,
    resend_at: Instant,
    /// Number of times that the request has been sent.
    tries: u32,
    /// Whether this is a read whose client does not use the value.
    is_for_metadata: bool,
    /// When it was last sent, if that went straight to its target.
    sent_at: Option<Instant>,
}

impl Chain {
    /// Handles a client request. If this node may not serve clients, `allowed` holds the reason.
    pub(crate) fn on_client(
        &mut self,
        cx: &mut Context<'_>,
        call: CallId,
        client_request: KeyRequest,
        allowed: Result<(), Unavailable>,
    ) {
        let is_for_metadata = matches!(client_request.command, Command::GetMetadata { .. });
        let validated = allowed.map_err(Outcome::Unavailable).and_then(|()| self.validate(cx, client_request));
        let Admitted { key, timeout, write, named } = match validated {
            Ok(admitted) => admitted,
            Err(outcome) => return cx.reply(call, ClientResponse::of(outcome, Version::ABSENT)),
        };
        self.request_counter += 1;
        let request_id = self.request_id(cx, self.request_counter);
        cx.trace_request(|| ChainNotice::Begun { call, request_id });
        let location = cx.shared.cluster.locate(&key).expect("the keyspace was checked during validation");
        let (partition, now) = (PartitionRef::new(location.group, location.partition), cx.instant());
        let request = ChainRequest {
            call,
            partition,
            key,
            write,
            named,
            deadline: now + timeout,
            resend_at: now,
            tries: 0,
            is_for_metadata,
            sent_at: None,
        };
        self.request_bytes += request.bytes();
        self.requests.insert(self.request_counter, request);
        self.send_request(cx, self.request_counter);
        self.schedule_check_if_needed(cx);
    }

    fn request_id(&self, cx: &Context<'_>, counter: u64) -> RequestId {
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        RequestId { incarnation, boot, counter, slot: 0 }
    }

    /// Validates a request and applies admission control.
    fn validate(&self, cx: &mut Context<'_>, request: KeyRequest) -> Result<Admitted, Outcome> {
        let refuse = |refused| Err(Outcome::Refused(refused));
        let KeyRequest { id, key, timeout, consistency, command } = request;
        let location =
            cx.shared.cluster.locate(&key).expect("the router has checked that the key is in a chain keyspace");
        location.keyspace.need(consistency, true).map_err(|level| Outcome::Refused(level.into()))?;
        let partition = PartitionRef::new(location.group, location.partition);
        let write = match command {
            Command::Get { .. } | Command::GetMetadata { .. } => None,
            // Chains recognize retries by client-chosen id only, not by version.
            Command::Put { presented: Some(_), .. } | Command::Delete { presented: Some(_), .. } => {
                return refuse(RequestRefusal::NotRegistered);
            }
            Command::Put { value, ttl: lifetime, .. } => {
                let ttl = match lifetime {
                    Lifetime::Forever => Ttl::Clear,
                    Lifetime::For(ttl) => Ttl::After(ttl),
                    Lifetime::AsBefore => Ttl::Keep,
                };
                Some(single(Operation::Write { when: Condition::Always, then: Edit::Put(value), ttl }))
            }
            Command::Expire { after } => {
                let ttl = after.map_or(Ttl::Clear, Ttl::After);
                Some(single(Operation::Expire { when: TtlCondition::default(), ttl }))
            }
            Command::Delete { .. } => Some(ChainWrite::Attempt(Attempt::unconditional(Edit::Delete))),
            Command::Remove { .. } => {
                Some(ChainWrite::Attempt(Attempt { when: Condition::Present, then: Edit::Delete, tells: false }))
            }
            Command::PutAt { .. } => return refuse(RequestRefusal::LevelFixed),
            Command::Attempt(plain) => Some(ChainWrite::Attempt(plain)),
            Command::Transaction(transaction) => Some(ChainWrite::of(transaction)),
        };
        let named = match id.filter(|_| write.is_some()) {
            None => None,
            Some(OperationId { client, sequence }) => match ClientId::parse(&client) {
                Some(client) if !is_from_future_boot(cx, client) => Some(NamedRequest { client, sequence }),
                Some(_) | None => return refuse(RequestRefusal::NotRegistered),
            },
        };
        if let Some(write) = &write {
            Self::validate_write(cx, &key, write)?;
        }
        // A retry is answered from the recorded result, which needs no space.
        if named.is_none()
            && lacks_space(cx, partition)
            && write.as_ref().is_some_and(|it| it.to_transaction().may_store_value())
        {
            return Err(Outcome::Unavailable(Unavailable::TooManyRefusals { have: 0, need: 1 }));
        }
        // The earlier attempt of a retry may have taken effect, and a node with a faulty disk may not know the members.
        if named.is_none()
            && write.as_ref().is_some_and(|it| is_short_for(cx, partition, it))
            && !cx.shared.health.is_own_disk_faulty()
        {
            sometimes!(cx, "chain: a write is refused because too few members serve");
            let (have, need) = serving_and_needed(cx, partition);
            return Err(Outcome::Unavailable(Unavailable::Silent { have, need }));
        }
        let (config, bytes) = (&cx.shared.config, write.as_ref().map_or(0, ChainWrite::bytes));
        let is_full = self.requests.len() >= config.in_flight_max;
        // Chains share half of the limit. A single write may take all of it, or it could never succeed.
        let bytes_max = if self.request_bytes == 0 { config.waiting_bytes_max } else { config.waiting_bytes_max / 2 };
        if is_full || bytes > 0 && self.request_bytes + bytes > bytes_max {
            return Err(Outcome::OVERLOADED);
        }
        let timeout = timeout.unwrap_or(config.request_timeout).min(Config::REQUEST_TIMEOUT_LIMIT);
        if write.is_some()
            && cx.shared.health.knows_backlog()
            && self.would_wait_too_long(cx, partition, bytes, timeout)
        {
            sometimes!(cx, "chain: a write is refused because the send queues are full");
            return Err(Outcome::OVERLOADED);
        }
        Ok(Admitted { key, timeout, write, named })
    }

    fn validate_write(cx: &mut Context<'_>, key: &Key, write: &ChainWrite) -> Result<(), Outcome> {
        // No write has such a version, and peers would take the request for one of another kind.
        if let ChainWrite::Attempt(Attempt { when: Condition::Version(version), .. }) = write
            && version.hlc > Hlc::MAX
        {
            return Err(Outcome::Refused(RequestRefusal::VersionAhead { by_micros: u64::MAX }));
        }
        let transaction = write.to_transaction();
        let longest = transaction.operations().iter().map(Operation::operand_bytes).max().unwrap_or(0);
        for (bytes, bytes_max) in [(longest, cx.shared.config.value_bytes_max), (write.bytes(), TRANSACTION_BYTES_MAX)]
        {
            if bytes > bytes_max {
                return Err(Outcome::Refused(RequestRefusal::ValueTooLarge { bytes, bytes_max }));
            }
        }
        // The head would only let the request time out. Nothing has been sent, so this node can name the cause.
        let is_head = |cx: &Context<'_>| {
            let location = cx.shared.cluster.locate(key).expect("the key is in a chain keyspace");
            cx.shared.cluster.replicas(location.group, location.partition).chain().head() == Some(cx.shared.me)
        };
        if transaction.needs_clock()
            && let Trust::Untrusted(ahead_micros) = cx.wall_clock_trust()
            && is_head(cx)
        {
            return Err(Outcome::Unavailable(Unavailable::ClockDoubted { ahead_micros }));
        }
        Ok(())
    }

    /// Sends a request to the head or, for a read, to a serving member, if that node or a relay is reachable.
    fn send_request(&mut self, cx: &mut Context<'_>, counter: u64) {
        let request_id = self.request_id(cx, counter);
        let Some(request) = self.requests.get(&counter) else { return };
        let now = cx.instant();
        let (chain, members) = route(cx, request.partition);
        if cx.shared.health.is_own_disk_faulty() && (request.tries > 0 || members.serving.contains(&cx.shared.me)) {
            ask_for_newer(cx, chain, &members);
        }
        let (tries, resend) = (request.tries, cx.shared.config.resend_interval);
        let target = match request.write {
            Some(_) => members.head(),
            None if members.serving.len() > 1 && avoids_local_replica(cx, request, &members.serving) => {
                let others: Vec<NodeId> =
                    members.serving.iter().copied().filter(|node| *node != cx.shared.me).collect();
                self.pick_read_target(cx, &others, counter, tries / 2)
            }
            None => self.pick_read_target(cx, &members.serving, counter, tries),
        };
        let key = request.key.clone();
        let (message, timeout) = match &request.write {
            Some(write) => {
                let named = request.named;
                let within = request.deadline.since(now);
                let write = Box::new(write.clone());
                let queued = target.map_or(Duration::ZERO, |head| transit(cx, head, self.request_bytes));
                let timeout = write_timeout(cx, &members, request.bytes()) + queued;
                (ChainMessage::Order { of: chain, request_id, named, within, key, write }, timeout)
            }
            None => {
                let timeout = target.map_or(resend, |member| cx.shared.health.reply_timeout(member, resend));
                (
                    ChainMessage::Read {
                        of: chain,
                        request: request_id,
                        key,
                        is_for_metadata: request.is_for_metadata,
                    },
                    timeout,
                )
            }
        };
        let is_write = request.write.is_some();
        let routes = target.map_or([None; 2], |target| self.routes(cx, &members.serving, target, (is_write, tries)));
        let request = self.requests.get_mut(&counter).expect("checked above");
        let Some(target) = target.filter(|_| routes != [None; 2]) else {
            request.resend_at = now + resend;
            return;
        };
        (request.resend_at, request.tries, request.sent_at) = (now + timeout, tries + 1, routes[0].map(|_| now));
        sometimes!(cx, tries > 0 && is_write, "chain: a write is resent");
        if tries > 0 && is_write && target != cx.shared.me {
            self.on_head_silent(cx, chain, &members);
        }
        if !is_write {
            // Reads avoid a suspected member, so only a probe shows that it is back.
            let suspects: Vec<NodeId> =
                members.serving.into_iter().filter(|node| self.is_suspected(cx, *node)).collect();
            suspects.into_iter().for_each(|member| self.probe(cx, member, chain, resend));
        }
        match routes {
            [Some(direct), Some(relay)] => {
                cx.send(direct, Body::Chain(message.clone()));
                cx.send(relay, Body::Chain(message));
            }
            [Some(direct), None] => cx.send(direct, Body::Chain(message)),
            [None, relay] => {
                // An answer ends the detour.
                self.probe(cx, target, chain, resend);
                cx.send(relay.expect("a request without a route is not sent"), Body::Chain(message));
            }
        }
    }

    fn on_head_silent(&mut self, cx: &mut Context<'_>, chain: ChainId, members: &ChainMembers) {
        self.record_silence(cx, members.serving[0]);
        // A non-member cannot have the head excluded, so it asks the head's successor to probe it.
        let next = members.serving.get(1).filter(|_| !members.serving.contains(&cx.shared.me));
        if let Some(next) = next.filter(|next| cx.shared.health.is_reachable(**next)) {
            cx.send(*next, Body::Chain(ChainMessage::Confirm { of: chain, round: PROBE_ROUND }));
        }
    }

    /// Handles a request whose answer is overdue. A write whose last copy may still reach the head is not sent again.
    fn on_request_overdue(&mut self, cx: &mut Context<'_>, counter: u64) {
        let (request, now, resend) = (&self.requests[&counter], cx.instant(), cx.shared.config.resend_interval);
        let (chain, members) = route(cx, request.partition);
        let Some((head, sent_at)) = members.head().zip(request.sent_at).filter(|_| request.write.is_some()) else {
            return self.send_request(cx, counter);
        };

        let (bytes, timeout) = (request.bytes(), cx.shared.health.reply_timeout(head, resend));
        if !cx.shared.health.is_held_up(head, (bytes, sent_at), timeout, now) {
            let is_direct = self.routes(cx, &members.serving, head, (true, request.tries)) == [Some(head), None];
            if !is_direct || !cx.inquires_first(head, bytes) {
                return self.send_request(cx, counter);
            }
            cx.inquire(head, Shipment::Order { of: chain, request: self.request_id(cx, counter) });
            self.on_head_silent(cx, chain, &members);
        }
        self.requests.get_mut(&counter).expect("the request was found above").resend_at = now + timeout;
    }

    /// Resends a write that the head lacked when it was asked at `asked_at`.
    pub(crate) fn on_order_missing(&mut self, cx: &mut Context<'_>, id: RequestId, asked_at: Instant) {
        let is_last_copy = |request: &ChainRequest| request.sent_at.is_some_and(|at| at < asked_at);
        if id == self.request_id(cx, id.counter) && self.requests.get(&id.counter).is_some_and(is_last_copy) {
            self.send_request(cx, id.counter);
            self.schedule_check_if_needed(cx);
        }
    }

    /// Returns `target` if a request goes straight to it, and the relay that it goes to as well or instead.
    fn routes(
        &self,
        cx: &Context<'_>,
        serving: &[NodeId],
        target: NodeId,
        (is_write, tries): (bool, u32),
    ) -> [Option<NodeId>; 2] {
        if target == cx.shared.me {
            return [Some(target), None];
        }
        let is_suspected = self.is_suspected(cx, target);
        // A request that passes another region has time for few tries, and cannot wait until the link is suspected.
        let is_urgent =
            tries > 0 && serving.iter().any(|node| is_remote(cx, *node)) && (is_write || serving.len() == 1);
        let is_quiet = || !self.has_answered(cx, target, cx.shared.health.reply_timeout(target, check_interval(cx)));
        let needs_relay = is_suspected || (is_urgent || tries > 1) && is_quiet();
        let relay = needs_relay.then(|| self.pick_relay(cx, serving, target, tries)).flatten();
        // The head knows a write's previous value only until its first answer, which must take a way that works.
        let is_direct = cx.shared.health.is_reachable(target) && !(is_suspected && relay.is_some() && tries == 0);
        [is_direct.then_some(target), relay]
    }

    /// Picks the member for a read: this node if it serves, otherwise one of the most responsive and nearest members,
    /// in rotation. Retries go to the others in turn, since a link may be cut unnoticed.
    pub(super) fn pick_read_target(
        &self,
        cx: &Context<'_>,
        serving: &[NodeId],
        counter: u64,
        tries: u32,
    ) -> Option<NodeId> {
        let (me, health) = (cx.shared.me, &cx.shared.health);
        if serving.contains(&me) {
            return Some(me);
        }
        let is_cut_off = |node: NodeId| cx.shared.health.may_be_deaf(node, cx.instant());
        let is_avoided = |node: NodeId| self.is_suspected(cx, node) || is_cut_off(node);
        let rank = |node: &NodeId| (is_avoided(*node), health.suspicion(*node), is_remote(cx, *node));
        let best = serving.iter().map(rank).min()?;
        let mut candidates: Vec<NodeId> = serving.iter().copied().filter(|node| rank(node) == best).collect();
        let first = (counter % candidates.len() as u64) as usize;
        candidates.rotate_left(first);
        if tries > 0 {
            let may_answer = |node: NodeId| health.is_reachable(node) && !is_cut_off(node);
            candidates.extend(serving.iter().filter(|node| rank(node) != best && may_answer(**node)));
        }
        Some(candidates[tries as usize % candidates.len()])
    }

    /// Resends a partition's writes soon if `peer` is the head, which has dropped them and is about to get the epoch.
    pub(super) fn hasten_requests(&mut self, cx: &Context<'_>, partition: PartitionRef, peer: NodeId) {
        if cx.shared.cluster.replicas(partition.group, partition.id).chain().head() == Some(peer) {
            let soon = cx.instant() + cx.shared.config.resend_interval;
            let matching = self.requests.values_mut().filter(|request| request.partition == partition);
            matching.for_each(|request| request.resend_at = request.resend_at.min(soon));
        }
    }

    /// Resends a partition's open requests after its chain has changed.
    pub(super) fn resend_partition_requests(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let matching = self.requests.iter().filter(|(_, request)| request.partition == partition);
        let open: Vec<u64> = matching.map(|(counter, _)| *counter).collect();
        open.into_iter().for_each(|counter| self.send_request(cx, counter));
    }

    /// Fails the requests whose deadline has passed, and resends those that are due if this node is serving.
    pub(super) fn check_requests(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        let now = cx.instant();
        let is_due = |(_, request): &(&u64, &ChainRequest)| now >= request.resend_at.min(request.deadline);
        let due: Vec<u64> = self.requests.iter().filter(is_due).map(|(counter, _)| *counter).collect();
        for counter in due {
            let request = &self.requests[&counter];
            if now < request.deadline {
                if is_serving {
                    self.on_request_overdue(cx, counter);
                }
                continue;
            }
            let outcome = match !request.is_read() && request.tries > 0 {
                true => {
                    sometimes!(cx, "chain: a write times out with an unknown outcome");
                    Outcome::Unknown
                }
                false => Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 }),
            };
            self.finish(cx, counter, ClientResponse::of(outcome, Version::ABSENT));
        }
    }

    pub(super) fn on_answer(&mut self, cx: &mut Context<'_>, request_id: RequestId, answer: ChainAnswer) {
        if request_id != self.request_id(cx, request_id.counter) {
            return;
        }
        let Some(request) = self.requests.get_mut(&request_id.counter) else { return };
        let returns_previous = request.write.as_ref().is_some_and(|write| write.returns_previous());
        let (outcome, version) = match answer {
            ChainAnswer::IdReused => {
                sometimes!(cx, "chain: a request id is reused for another write");
                (Outcome::Refused(RequestRefusal::IdReused), Version::ABSENT)
            }
            ChainAnswer::Expiring(observation) => {
                return self.on_expiring_value(cx, request_id.counter, observation, false);
            }
            ChainAnswer::Done { version, before: Some(previous) } if request.is_transaction() => {
                let Some(observation) = observation_in(&previous) else { return };
                (Outcome::Evaluated { is_applied: true, observation: observation.into() }, version)
            }
            ChainAnswer::Unmet { held: Some(previous) } if request.is_transaction() => {
                let Some(observation) = observation_in(&previous) else { return };
                (Outcome::Evaluated { is_applied: false, observation: observation.into() }, previous.version)
            }
            ChainAnswer::Unmet { held: Some(previous) } if request.is_read() => {
                let Some(observation) = observation_in(&previous) else { return };
                return self.on_expiring_value(cx, request_id.counter, observation, true);
            }
            // The head's answer was lost. The value is probably deleted by now, so read again.
            ChainAnswer::Unmet { .. } | ChainAnswer::Unknown if request.is_read() => {
                request.write = None;
                return;
            }
            ChainAnswer::Unmet { .. } if request.is_expire() => (Outcome::Missing, Version::ABSENT),
            ChainAnswer::Found { version, value: Some(value) } => (Outcome::Values(NonEmpty::one(value)), version),
            ChainAnswer::Found { version, value: None } => (Outcome::Missing, version),
            ChainAnswer::Done { version, .. } if !returns_previous => (Outcome::Stored, version),
            // A head of release 0.3.0 or 0.4.0 applies its own size limit. A host expects no `Unmet` for a put or
            // delete, and would acknowledge it.
            ChainAnswer::Unmet { .. } if !returns_previous && request.is_unconditional() => {
                (Outcome::Unavailable(Unavailable::TooManyRefusals { have: 0, need: 1 }), Version::ABSENT)
            }
            ChainAnswer::Unmet { .. } if !returns_previous => (Outcome::Unmet { held: None }, Version::ABSENT),
            ChainAnswer::Done { version, before: Some(ObservedValue { value, .. }) } => {
                (Outcome::Changed { before: value }, version)
            }
            ChainAnswer::Unmet { held: Some(ObservedValue { version, value }) } => {
                (Outcome::Unmet { held: value }, version)
            }
            ChainAnswer::Done { version, before: None } => {
                let before = request.implied_previous_value();
                sometimes!(cx, before.is_none(), "chain: a write was applied but its previous value is unknown");
                (before.map_or(Outcome::Unknown, |before| Outcome::Changed { before }), version)
            }
            // The write was not applied and never will be, but the value that failed the condition is no longer known.
            ChainAnswer::Unmet { held: None } => {
                (Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 }), Version::ABSENT)
            }
            ChainAnswer::Unknown => (Outcome::Unknown, Version::ABSENT),
            ChainAnswer::ClientEvicted => (Outcome::Refused(RequestRefusal::ClientEvicted), Version::ABSENT),
            ChainAnswer::ResultForgotten => (Outcome::Refused(RequestRefusal::IdTooOld), Version::ABSENT),
            ChainAnswer::Elsewhere => {
                // Retry soon: the next member may be able to serve, or the configuration may have caught up by then.
                request.resend_at = request.resend_at.min(cx.instant() + check_interval(cx));
                return;
            }
        };
        self.finish(cx, request_id.counter, ClientResponse::of(outcome, version));
    }

    /// Handles a read's answer for a key that has, or just had, a value with a TTL.
    fn on_expiring_value(&mut self, cx: &mut Context<'_>, counter: u64, observation: Observation, is_from_head: bool) {
        let Observation { state, env } = observation;
        let now = cx.ttl_now();
        if !is_from_head && state.expires_at.is_some_and(|expires_at| expires_at <= now) {
            let request = self.requests.get_mut(&counter).expect("the caller has checked that the request exists");
            if request.write.is_none() {
                sometimes!(cx, "chain: a read of an overdue value goes to the head");
                (request.write, request.tries) = (Some(ChainWrite::Read), 0);
                self.send_request(cx, counter);
            }
            return;
        }
        let outcome = state.value.map_or(Outcome::Missing, |value| Outcome::Values(NonEmpty::one(value)));
        let ttl = state.expires_at.map(|expires_at| expires_at.ttl_at(now));
        self.finish(cx, counter, ClientResponse { ttl, ..ClientResponse::of(outcome, env.version) });
    }

    fn finish(&mut self, cx: &mut Context<'_>, counter: u64, response: ClientResponse) {
        let request = self.requests.remove(&counter).expect("the caller has checked that the request exists");
        self.request_bytes -= request.bytes();
        let member_count = route(cx, request.partition).1.all().count();
        let is_done = matches!(
            response.outcome,
            Outcome::Stored | Outcome::Changed { .. } | Outcome::Evaluated { is_applied: true, .. }
        );
        cx.reply(request.call, ClientResponse { acks: if is_done { member_count as u8 } else { 1 }, ..response });
    }
}

impl ChainRequest {
    /// Returns the value that the key had before this write was applied, if its condition allows only one.
    fn implied_previous_value(&self) -> Option<Option<bytes::Bytes>> {
        // A retry under a client's id may have another condition than the attempt that was applied.
        let (Some(ChainWrite::Attempt(attempt)), None) = (&self.write, self.named) else { return None };
        match &attempt.when {
            Condition::Absent => Some(None),
            Condition::Value(value) => Some(Some(value.clone())),
            Condition::Always | Condition::Present | Condition::Version(_) => None,
        }
    }

    fn bytes(&self) -> usize {
        self.write.as_ref().filter(|_| !self.is_read()).map_or(0, |write| write.bytes() + self.key.bytes().len())
    }

    fn is_read(&self) -> bool {
        matches!(self.write, None | Some(ChainWrite::Read))
    }

    fn is_transaction(&self) -> bool {
        matches!(self.write, Some(ChainWrite::Transaction(_)))
    }

    fn is_unconditional(&self) -> bool {
        self.write.as_ref().is_some_and(|write| write.to_transaction().is_unconditional())
    }

    /// Returns whether this is the transaction of a `Command::Expire`.
    fn is_expire(&self) -> bool {
        let Some(write) = self.write.as_ref().filter(|write| !write.returns_previous()) else { return false };
        let transaction = write.to_transaction();
        matches!(transaction.operations(), [Operation::Expire { when, .. }] if *when == TtlCondition::default())
    }
}

/// Returns whether an id names a boot that its node has not reached. Its eviction would raise the watermark above the
/// ids that the node has yet to issue.
fn is_from_future_boot(cx: &Context<'_>, client: ClientId) -> bool {
    let Sender { incarnation, boot, .. } = cx.shared.sender;
    let mut boots = cx.shared.accepted_peers.values().copied().chain([(incarnation, boot)]);
    boots.any(|(incarnation, boot)| incarnation == client.incarnation && boot < client.boot)
}

fn single(operation: Operation) -> ChainWrite {
    ChainWrite::of(Transaction::new(Vec::from([operation])))
}

/// Returns the head's observation in its answer to a transaction. No correct peer sends a malformed one; the request is
/// then resent as if the answer had been lost.
fn observation_in(previous: &ObservedValue) -> Option<Observation> {
    Observation::decode(previous.value.as_ref()?)
}

/// Returns whether the next try of a read should go to another member, which every second try does in two cases. Without a
/// lease, a read here needs an answer from every member. The repair of a damaged key may have to wait.
fn avoids_local_replica(cx: &Context<'_>, request: &ChainRequest, serving: &[NodeId]) -> bool {
    let (shared, now) = (&*cx.shared, cx.instant());
    let cannot_confirm = serving.contains(&shared.me)
        && !shared.lease.is_valid(now, shared.cluster.epoch())
        && serving.iter().any(|member| shared.health.may_be_deaf(*member, now));
    match request.tries % 2 {
        0 => cannot_confirm,
        _ => {
            let is_damaged = shared.damaged_values.contains(&(request.partition, request.key.clone()));
            !cannot_confirm && (is_damaged || shared.losses.may_have_lost(request.partition, &request.key))
        }
    }
}
