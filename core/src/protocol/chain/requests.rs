//! Clients' requests for keys of chains: whom this node asks for them, and what it makes of the answers.
//!
//! Writes go to the head, reads to any member that serves: to this node itself, if it does. Whoever does not answer is asked again
//! under the same name, and when the chain has another head, that one is. So no client hears of a head that died, unless his time
//! is over first.
//!
//! What may have reached a head may have been carried out: then an end without an answer is `Unknown`.

use super::eviction::IS_THERE;
use super::{Chain, chain_id};
use crate::io::effect::{ChainNotice, ClientResponse, Outcome, RequestRefusal, Unavailable};
use crate::io::input::{ClientRequest, Command, Lifetime};
use crate::io::message::{Body, ChainAnswer, ChainMessage, Sender, There};
use crate::state::context::Context;
use crate::state::merkle::Place;
use crate::types::chain_update::{Attempt, Edit};
use crate::types::config::Config;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{CallId, ClientId, Key, Named, NodeId, OperationId, RequestId};
use crate::types::non_empty::Several;
use crate::types::time::{Duration, Instant};
use crate::types::version::Version;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// How long an overloaded node asks its clients to stay away.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(50);

/// A request that can be done.
struct Admitted {
    key: Key,
    timeout: Duration,
    attempt: Option<Attempt>,
    named: Option<Named>,
}

/// A client's request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Request {
    call: CallId,
    place: Place,
    key: Key,
    /// Absent for a read.
    attempt: Option<Attempt>,
    /// The client's own name for it.
    named: Option<Named>,
    deadline: Instant,
    again: Instant,
    /// So often somebody was asked.
    tries: u32,
}

impl Chain {
    /// A client of this node asks for something. `allowed` says why the node may not even begin, if it may not.
    pub(crate) fn on_client(
        &mut self,
        cx: &mut Context<'_>,
        call: CallId,
        asked: ClientRequest,
        allowed: Result<(), Unavailable>,
    ) {
        let refused = allowed.map_err(Outcome::Unavailable).and_then(|()| self.judge(cx, asked));
        let Admitted { key, timeout, attempt, named } = match refused {
            Ok(admitted) => admitted,
            Err(outcome) => return cx.reply(call, ClientResponse::of(outcome, Version::ABSENT)),
        };
        self.started += 1;
        let once = self.name_of(cx, self.started);
        cx.account(|| ChainNotice::Begun { call, once });
        let at = cx.shared.cluster.place(&key).expect("seen when it was judged");
        let (place, now) = ((at.group, at.partition), cx.instant());
        let request = Request { call, place, key, attempt, named, deadline: now + timeout, again: now, tries: 0 };
        self.asked_bytes += request.bytes();
        self.requests.insert(self.started, request);
        self.ask(cx, self.started);
        self.look_later(cx);
    }

    fn name_of(&self, cx: &Context<'_>, counter: u64) -> RequestId {
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        RequestId { incarnation, boot, counter, slot: 0 }
    }

    /// Whether it can be done as asked, and what that is.
    fn judge(&self, cx: &mut Context<'_>, asked: ClientRequest) -> Result<Admitted, Outcome> {
        let refuse = |refused| Err(Outcome::Refused(refused));
        let config = &cx.shared.config;
        let ClientRequest { id, key, timeout, consistency, command } = asked;
        let place = cx.shared.cluster.place(&key).expect("the router has looked");
        place.keyspace.need(consistency, true).map_err(|level| Outcome::Refused(level.into()))?;
        let attempt = match command {
            Command::Get { .. } => None,
            // Its client has a name for it, or none.
            Command::Put { presented: Some(_), .. } | Command::Delete { presented: Some(_), .. } => {
                return refuse(RequestRefusal::NotRegistered);
            }
            Command::Put { lasts, .. } if lasts != Lifetime::Forever => return refuse(RequestRefusal::NoExpiry),
            Command::Expire { .. } => return refuse(RequestRefusal::NoExpiry),
            Command::Put { value, .. } => Some(Attempt::plain(Edit::Put(value))),
            Command::Delete { .. } => Some(Attempt::plain(Edit::Delete)),
            Command::Attempt(attempt) => Some(attempt),
        };
        let named = match id.filter(|_| attempt.is_some()) {
            None => None,
            Some(OperationId { client, sequence }) => match ClientId::parse(&client) {
                Some(client) => Some(Named { client, sequence }),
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
        if is_full || bytes > 0 && self.asked_bytes + bytes > config.waiting_bytes_max / 2 {
            return Err(Outcome::Overloaded { retry_after: OVERLOAD_PAUSE });
        }
        let timeout = timeout.unwrap_or(config.request_timeout).min(Config::REQUEST_TIMEOUT_LIMIT);
        Ok(Admitted { key, timeout, attempt, named })
    }

    /// Asks whoever should know, if that one is there.
    fn ask(&mut self, cx: &mut Context<'_>, counter: u64) {
        let once = self.name_of(cx, counter);
        let Some(request) = self.requests.get_mut(&counter) else { return };
        let (now, of) = (cx.instant(), chain_id(&cx.shared.cluster, request.place));
        request.again = now + cx.shared.config.resend_interval;
        let serving = cx.shared.cluster.replicas(request.place.0, request.place.1).chain().serving;
        let me = cx.shared.me;
        let asked = match request.attempt {
            Some(_) => serving.first().copied(),
            None => Self::reader(cx, &serving, counter + u64::from(request.tries)),
        };
        let Some(asked) = asked.filter(|node| *node == me || cx.shared.liveness.reachable(*node)) else { return };
        if request.tries > 0 && request.attempt.is_some() && asked != me {
            self.note_silence(cx, asked);
            // Who is no member cannot have it left out.
            let next = serving.get(1).filter(|_| !serving.contains(&me));
            if let Some(next) = next.filter(|next| cx.shared.liveness.reachable(**next)) {
                cx.send(*next, Body::Chain(ChainMessage::Confirm { of, round: IS_THERE }));
            }
        }
        let request = self.requests.get_mut(&counter).expect("seen above");
        request.tries += 1;
        sometimes!(cx, request.tries > 1 && request.attempt.is_some(), "chain: a write is sent again");
        let key = request.key.clone();
        let message = match &request.attempt {
            Some(attempt) => {
                let within = request.deadline.since(now);
                ChainMessage::Order { of, once, named: request.named, within, key, attempt: attempt.clone() }
            }
            None => ChainMessage::Read { of, request: once, key },
        };
        cx.send(asked, Body::Chain(message));
    }

    /// Whom a read is sent to: this node itself; else somebody near who is there, and not always the same.
    fn reader(cx: &Context<'_>, serving: &[NodeId], turn: u64) -> Option<NodeId> {
        let (me, cluster) = (cx.shared.me, &cx.shared.cluster);
        if serving.contains(&me) {
            return Some(me);
        }
        let rank = |node: &NodeId| (cx.shared.liveness.doubt(*node), cluster.region(*node) != cluster.region(me));
        let best = serving.iter().map(rank).min()?;
        let alike: Vec<NodeId> = serving.iter().copied().filter(|node| rank(node) == best).collect();
        Some(alike[(turn % alike.len() as u64) as usize])
    }

    /// The chain of a partition has other members: whoever waits asks again.
    pub(super) fn ask_anew(&mut self, cx: &mut Context<'_>, place: Place) {
        let of_place = self.requests.iter().filter(|(_, request)| request.place == place);
        let open: Vec<u64> = of_place.map(|(counter, _)| *counter).collect();
        open.into_iter().for_each(|counter| self.ask(cx, counter));
    }

    /// Time has passed: some ask again, if this node counts, and some give up.
    pub(super) fn look_at_requests(&mut self, cx: &mut Context<'_>, counts: bool) {
        let now = cx.instant();
        let is_due = |(_, request): &(&u64, &Request)| now >= request.again.min(request.deadline);
        let due: Vec<u64> = self.requests.iter().filter(is_due).map(|(counter, _)| *counter).collect();
        for counter in due {
            let request = &self.requests[&counter];
            if now < request.deadline {
                if counts {
                    self.ask(cx, counter);
                }
                continue;
            }
            let outcome = match request.attempt.is_some() && request.tries > 0 {
                true => {
                    sometimes!(cx, "chain: a write ends as unknown");
                    Outcome::Unknown
                }
                false => Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 }),
            };
            self.end(cx, counter, ClientResponse::of(outcome, Version::ABSENT));
        }
    }

    pub(super) fn on_answer(&mut self, cx: &mut Context<'_>, once: RequestId, answer: ChainAnswer) {
        if once != self.name_of(cx, once.counter) {
            return;
        }
        let Some(request) = self.requests.get_mut(&once.counter) else { return };
        let tells = request.attempt.as_ref().is_some_and(|attempt| attempt.tells);
        let (outcome, version) = match answer {
            ChainAnswer::Found { version, value: Some(value) } => (Outcome::Values(Several::one(value)), version),
            ChainAnswer::Found { version, value: None } => (Outcome::Missing, version),
            ChainAnswer::Done { version, .. } if !tells => (Outcome::Stored, version),
            ChainAnswer::Unmet { .. } if !tells => (Outcome::Unmet { held: None }, Version::ABSENT),
            ChainAnswer::Done { version, before: Some(There { value, .. }) } => {
                (Outcome::Changed { before: value }, version)
            }
            ChainAnswer::Unmet { held: Some(There { version, value }) } => (Outcome::Unmet { held: value }, version),
            ChainAnswer::Done { version, before: None } => {
                sometimes!(cx, "chain: it is done, and nobody knows what was there before");
                (Outcome::Unknown, version)
            }
            // Nothing was changed, and nothing will be; what is there may be another thing by now.
            ChainAnswer::Unmet { held: None } => {
                (Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 }), Version::ABSENT)
            }
            ChainAnswer::Unknown => (Outcome::Unknown, Version::ABSENT),
            ChainAnswer::Elsewhere => {
                // Whoever is asked next may know more; and if nobody does, there is time to find out.
                request.again = request.again.min(cx.instant() + super::pause(cx));
                return;
            }
        };
        self.end(cx, once.counter, ClientResponse::of(outcome, version));
    }

    fn end(&mut self, cx: &mut Context<'_>, counter: u64, response: ClientResponse) {
        let request = self.requests.remove(&counter).expect("seen by the caller");
        self.asked_bytes -= request.bytes();
        let all = cx.shared.cluster.replicas(request.place.0, request.place.1).chain().all().count();
        let is_done = matches!(response.outcome, Outcome::Stored | Outcome::Changed { .. });
        cx.reply(request.call, ClientResponse { acks: if is_done { all as u8 } else { 1 }, ..response });
    }
}

impl Request {
    fn bytes(&self) -> usize {
        self.attempt.as_ref().map_or(0, |attempt| attempt.bytes() + self.key.bytes().len())
    }
}

marks! {
    "chain: a write ends as unknown",
    "chain: a write is sent again",
    "chain: it is done, and nobody knows what was there before",
}
