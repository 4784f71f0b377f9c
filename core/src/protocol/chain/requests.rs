//! Coordinator for chain keyspaces: routes client requests to chain members and turns their answers into replies.
//!
//! Writes go to the head. Reads go to any serving member, preferably this node. An unanswered request is resent with
//! the same id, to the new head if the head has changed. A client therefore notices a head failure only if its request
//! times out first.
//!
//! A write that may have reached a head may have been applied, so if it times out, its outcome is `Unknown`.

use super::eviction::PROBE_ROUND;
use super::{Chain, chain_id};
use crate::io::effect::{ChainNotice, ClientResponse, Outcome, RequestRefusal, Unavailable};
use crate::io::input::{ClientRequest, Command, Lifetime};
use crate::io::message::{Body, ChainAnswer, ChainMessage, ObservedValue, Sender};
use crate::state::context::Context;
use crate::state::merkle::PartitionRef;
use crate::types::chain_update::{Attempt, Edit};
use crate::types::config::Config;
use crate::types::coverage::{coverage_points, sometimes};
use crate::types::id::{CallId, ClientId, Key, NamedRequest, NodeId, OperationId, RequestId};
use crate::types::non_empty::NonEmpty;
use crate::types::time::{Duration, Instant};
use crate::types::version::Version;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The retry delay that an overloaded node suggests to its clients.
const OVERLOAD_RETRY_AFTER: Duration = Duration::from_millis(50);

/// A validated request.
struct Admitted {
    key: Key,
    timeout: Duration,
    attempt: Option<Attempt>,
    named: Option<NamedRequest>,
}

/// A client request in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ChainRequest {
    call: CallId,
    partition: PartitionRef,
    pub(super) key: Key,
    /// The write, or `None` for a read.
    attempt: Option<Attempt>,
    /// The client-chosen request id.
    named: Option<NamedRequest>,
    deadline: Instant,
    resend_at: Instant,
    /// Number of times that the request has been sent.
    tries: u32,
}

impl Chain {
    /// Handles a client request. If this node may not serve clients, `allowed` holds the reason.
    pub(crate) fn on_client(
        &mut self,
        cx: &mut Context<'_>,
        call: CallId,
        client_request: ClientRequest,
        allowed: Result<(), Unavailable>,
    ) {
        let validated = allowed.map_err(Outcome::Unavailable).and_then(|()| self.validate(cx, client_request));
        let Admitted { key, timeout, attempt, named } = match validated {
            Ok(admitted) => admitted,
            Err(outcome) => return cx.reply(call, ClientResponse::of(outcome, Version::ABSENT)),
        };
        self.request_counter += 1;
        let request_id = self.request_id(cx, self.request_counter);
        cx.trace_request(|| ChainNotice::Begun { call, once: request_id });
        let location = cx.shared.cluster.locate(&key).expect("the keyspace was checked during validation");
        let (partition, now) = ((location.group, location.partition), cx.instant());
        let request =
            ChainRequest { call, partition, key, attempt, named, deadline: now + timeout, resend_at: now, tries: 0 };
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
    fn validate(&self, cx: &mut Context<'_>, request: ClientRequest) -> Result<Admitted, Outcome> {
        let refuse = |refused| Err(Outcome::Refused(refused));
        let config = &cx.shared.config;
        let ClientRequest { id, key, timeout, consistency, command } = request;
        let location =
            cx.shared.cluster.locate(&key).expect("the router has checked that the key is in a chain keyspace");
        location.keyspace.need(consistency, true).map_err(|level| Outcome::Refused(level.into()))?;
        let attempt = match command {
            Command::Get { .. } => None,
            // Chains recognize retries by client-chosen id only, not by version.
            Command::Put { presented: Some(_), .. } | Command::Delete { presented: Some(_), .. } => {
                return refuse(RequestRefusal::NotRegistered);
            }
            Command::Put { lasts: lifetime, .. } if lifetime != Lifetime::Forever => {
                return refuse(RequestRefusal::NoExpiry);
            }
            Command::Expire { .. } => return refuse(RequestRefusal::NoExpiry),
            Command::Put { value, .. } => Some(Attempt::unconditional(Edit::Put(value))),
            Command::Delete { .. } => Some(Attempt::unconditional(Edit::Delete)),
            Command::Attempt(attempt) => Some(attempt),
        };
        let named = match id.filter(|_| attempt.is_some()) {
            None => None,
            Some(OperationId { client, sequence }) => match ClientId::parse(&client) {
                Some(client) => Some(NamedRequest { client, sequence }),
                None => return refuse(RequestRefusal::NotRegistered),
            },
        };
        let bytes_max = config.value_bytes_max;
        let lengths = attempt.as_ref().map(Attempt::lengths).unwrap_or_default();
        if let Some(bytes) = lengths.into_iter().find(|bytes| *bytes > bytes_max) {
            return refuse(RequestRefusal::ValueTooLarge { bytes, bytes_max });
        }
        let bytes: usize = lengths.iter().sum();
        let is_full = self.requests.len() >= config.in_flight_max;
        if is_full || bytes > 0 && self.request_bytes + bytes > config.waiting_bytes_max / 2 {
            return Err(Outcome::Overloaded { retry_after: OVERLOAD_RETRY_AFTER });
        }
        let timeout = timeout.unwrap_or(config.request_timeout).min(Config::REQUEST_TIMEOUT_LIMIT);
        Ok(Admitted { key, timeout, attempt, named })
    }

    /// Sends a request to the head or, for a read, to a serving member, if that node is reachable.
    fn send_request(&mut self, cx: &mut Context<'_>, counter: u64) {
        let request_id = self.request_id(cx, counter);
        let Some(request) = self.requests.get_mut(&counter) else { return };
        let (now, chain) = (cx.instant(), chain_id(&cx.shared.cluster, request.partition));
        request.resend_at = now + cx.shared.config.resend_interval;
        let serving = cx.shared.cluster.replicas(request.partition.0, request.partition.1).chain().serving;
        let me = cx.shared.me;
        let target = match request.attempt {
            Some(_) => serving.first().copied(),
            None => Self::pick_read_target(cx, &serving, counter + u64::from(request.tries)),
        };
        let Some(target) = target.filter(|node| *node == me || cx.shared.reachability.is_reachable(*node)) else {
            return;
        };
        if request.tries > 0 && request.attempt.is_some() && target != me {
            self.record_silent_head(cx, target);
            // A non-member cannot have the head excluded, so it asks the head's successor to probe it.
            let next = serving.get(1).filter(|_| !serving.contains(&me));
            if let Some(next) = next.filter(|next| cx.shared.reachability.is_reachable(**next)) {
                cx.send(*next, Body::Chain(ChainMessage::Confirm { of: chain, round: PROBE_ROUND }));
            }
        }
        let request = self.requests.get_mut(&counter).expect("checked above");
        request.tries += 1;
        sometimes!(cx, request.tries > 1 && request.attempt.is_some(), "chain: a write is resent");
        let key = request.key.clone();
        let message = match &request.attempt {
            Some(attempt) => {
                let within = request.deadline.since(now);
                ChainMessage::Order {
                    of: chain,
                    once: request_id,
                    named: request.named,
                    within,
                    key,
                    attempt: attempt.clone(),
                }
            }
            None => ChainMessage::Read { of: chain, request: request_id, key },
        };
        cx.send(target, Body::Chain(message));
    }

    /// Picks the member for a read: this node if it serves, otherwise one of the most responsive and nearest members,
    /// in rotation.
    fn pick_read_target(cx: &Context<'_>, serving: &[NodeId], rotation: u64) -> Option<NodeId> {
        let (me, cluster) = (cx.shared.me, &cx.shared.cluster);
        if serving.contains(&me) {
            return Some(me);
        }
        let rank =
            |node: &NodeId| (cx.shared.reachability.suspicion(*node), cluster.region(*node) != cluster.region(me));
        let best = serving.iter().map(rank).min()?;
        let candidates: Vec<NodeId> = serving.iter().copied().filter(|node| rank(node) == best).collect();
        Some(candidates[(rotation % candidates.len() as u64) as usize])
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
                    self.send_request(cx, counter);
                }
                continue;
            }
            let outcome = match request.attempt.is_some() && request.tries > 0 {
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
        let returns_previous = request.attempt.as_ref().is_some_and(|attempt| attempt.tells);
        let (outcome, version) = match answer {
            ChainAnswer::Found { version, value: Some(value) } => (Outcome::Values(NonEmpty::one(value)), version),
            ChainAnswer::Found { version, value: None } => (Outcome::Missing, version),
            ChainAnswer::Done { version, .. } if !returns_previous => (Outcome::Stored, version),
            ChainAnswer::Unmet { .. } if !returns_previous => (Outcome::Unmet { held: None }, Version::ABSENT),
            ChainAnswer::Done { version, before: Some(ObservedValue { value, .. }) } => {
                (Outcome::Changed { before: value }, version)
            }
            ChainAnswer::Unmet { held: Some(ObservedValue { version, value }) } => {
                (Outcome::Unmet { held: value }, version)
            }
            ChainAnswer::Done { version, before: None } => {
                sometimes!(cx, "chain: a write was applied but its previous value is unknown");
                (Outcome::Unknown, version)
            }
            // The write was not applied and never will be, but the value that failed the condition is no longer known.
            ChainAnswer::Unmet { held: None } => {
                (Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 }), Version::ABSENT)
            }
            ChainAnswer::Unknown => (Outcome::Unknown, Version::ABSENT),
            ChainAnswer::Elsewhere => {
                // Retry soon: the next member may be able to serve, or the configuration may have caught up by then.
                request.resend_at = request.resend_at.min(cx.instant() + super::check_interval(cx));
                return;
            }
        };
        self.finish(cx, request_id.counter, ClientResponse::of(outcome, version));
    }

    fn finish(&mut self, cx: &mut Context<'_>, counter: u64, response: ClientResponse) {
        let request = self.requests.remove(&counter).expect("the caller has checked that the request exists");
        self.request_bytes -= request.bytes();
        let member_count = cx.shared.cluster.replicas(request.partition.0, request.partition.1).chain().all().count();
        let is_done = matches!(response.outcome, Outcome::Stored | Outcome::Changed { .. });
        cx.reply(request.call, ClientResponse { acks: if is_done { member_count as u8 } else { 1 }, ..response });
    }
}

impl ChainRequest {
    fn bytes(&self) -> usize {
        self.attempt.as_ref().map_or(0, |attempt| attempt.bytes() + self.key.bytes().len())
    }
}

coverage_points! {
    "chain: a write times out with an unknown outcome",
    "chain: a write is resent",
    "chain: a write was applied but its previous value is unknown",
}
