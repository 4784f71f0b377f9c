//! Forwarding: a write that this node can name no version for is coordinated by a home of its key.
//!
//! Whose pen is empty asks a neighbour to write the letter, and hands the answer on. A node has no version to give when
//! its disk takes no longer lease, or when its clock is held back after a restart for longer than the request may take.
//! The write would fail although any home could name it. Who can name versions forwards nothing: of an `lww` write with
//! three copies that is six messages instead of six and a second round trip, of a register ten instead of twelve and a
//! third one; and while the home is silent nobody else may be asked.
//!
//! The writes of a `siblings` keyspace are named by homes alone (`mint.rs`), so there every other node forwards them.
//!
//! The home coordinates the write as if a client of its own had asked, and its answer goes back the same way, so each
//! call still has one answer from the node that it was made to. While the home is silent the *same* boot of the same
//! home is asked again, which knows what it has done already (`taken.rs`). Only when it says for good that it has not
//! done the write is another home asked, and in the end our own clock; a home that never answers, or whose connection
//! is lost, leaves the write indeterminate. What was forwarded is not forwarded again.
//!
//! State: in the request, who coordinates it and who would not; for peers' writes, the table of `taken.rs`.

use super::forwarded::Met;
use super::{Coordinator, Goal, Phase, Write, sloppy};
use crate::cluster::Home;
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, RequestRefusal, Unavailable};
use crate::io::input::{ClientRequest, Command, Lifetime};
use crate::io::message::{Body, ForwardMessage, ForwardedEnd, Sender, Wanted};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Boot, CallId, Incarnation, NodeId, RequestId};
use crate::types::keyspace::{Consistency, Need, Versions};
use crate::types::version::{CausalContext, Content, Version};
use serde::{Deserialize, Serialize};

/// Who waits for the answer of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Caller {
    /// A client of this node.
    Client(CallId),
    /// Another node, which calls the write by this name.
    Node { node: NodeId, once: RequestId },
}

/// The boot of a home that coordinates a write in our place, and the name under which it knows the write.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Delegate {
    pub(super) home: NodeId,
    incarnation: Incarnation,
    boot: Boot,
    once: RequestId,
}

impl Coordinator {
    /// Begins a write that has no version yet: with a question where a quorum knows the highest, else by our clock.
    pub(super) fn begin_write(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight begins");
        let Goal::Write(write) = &pending.goal else { unreachable!("reads have no version") };
        let &Write { versions, lasts, has_seen_far, has_asked, ref content, ref seen, .. } = write;
        let floor = seen.newest();
        let deletes_unseen = *content == Content::Tombstone && seen.is_absent() && !has_asked;
        let key = pending.key.clone();
        let runs_ahead = has_seen_far || cx.shared.stamps.is_behind_itself(cx.now.wall) || self.far.get(&key).is_some();
        match versions {
            _ if lasts == Lifetime::AsBefore => self.query(cx, request, Wanted::Record),
            Versions::Quorum | Versions::Head => self.query(cx, request, Wanted::Summary),
            Versions::Clock if runs_ahead => {
                sometimes!(cx, "forward: a write asks first, since a version runs ahead");
                self.query(cx, request, Wanted::Summary);
            }
            Versions::Home if deletes_unseen => {
                sometimes!(cx, "forward: a deletion asks what there is to delete");
                self.query(cx, request, Wanted::Summary);
            }
            Versions::Clock | Versions::Home => self.choose(cx, request, floor),
        }
    }

    /// This node cannot name the write in time, and says why: a home that may coordinates it, if there is one that counts,
    /// that we know, and that was not asked in vain before. What was forwarded to us goes no further.
    pub(super) fn forward(&mut self, cx: &mut Context<'_>, request: RequestId, why: Unavailable) {
        let pending = self.pending(request).expect("only a request in flight is forwarded");
        let Goal::Write(write) = &pending.goal else { unreachable!("reads need no version") };
        let replicas = cx.shared.cluster.replicas(pending.group, pending.partition);
        let may = |home: &Home| home.counted && !pending.is_forwarded() && !write.declined_by.contains(&home.node);
        let may_stand_in = |node: &NodeId| !pending.is_forwarded() && !write.declined_by.contains(node);
        let others = sloppy::substitutes(cx, pending).filter(|node| may_stand_in(node) && *node != cx.shared.me);
        // Whose answers count follows from where the coordinator is.
        let own = cx.shared.cluster.region(cx.shared.me);
        let is_near = |node: &NodeId| cx.shared.cluster.region(*node) == own;
        let homes = replicas.homes().filter(may).map(|home| home.node);
        let delegates =
            others.chain(homes).filter(|node| !pending.need.is_local() || is_near(node)).filter_map(|node| {
                let &(incarnation, boot) = cx.shared.accepted.get(&node)?;
                Some(Delegate { home: node, incarnation, boot, once: request })
            });
        // One that is there, if there is one: while a home is silent nobody else may be asked. And one that is near.
        let rank = |&Delegate { home, .. }: &Delegate| (cx.shared.liveness.doubt(home), !is_near(&home));
        let delegate = delegates.min_by_key(rank);
        let Some(delegate) = delegate else { return self.fail(cx, request, why) };
        if !write.declined_by.is_empty() && !cx.shared.liveness.reachable(delegate.home) {
            // Asking somebody who is away would only turn a clear no into "nobody knows".
            return self.fail(cx, request, why);
        }
        sometimes!(cx, !write.declined_by.is_empty(), "forward: a second home is asked");
        self.forward_to(cx, request, delegate);
    }

    pub(super) fn forward_to(&mut self, cx: &mut Context<'_>, request: RequestId, delegate: Delegate) {
        let pending = self.pending(request).expect("only a request in flight is forwarded");
        pending.phase = Phase::Forwarded(delegate);
        cx.account(|| CoordinatorNotice::Forwarded { request, once: delegate.once });
        self.ask_delegate(cx, request);
    }

    /// Asks the home that coordinates in our place, for the first time or again.
    pub(super) fn ask_delegate(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight asks");
        let (Phase::Forwarded(delegate), Goal::Write(write)) = (&pending.phase, &pending.goal) else {
            unreachable!("a write that was forwarded")
        };
        let Delegate { home, incarnation, boot, once } = *delegate;
        let message = ForwardMessage::Write {
            request,
            once,
            incarnation,
            boot,
            within: pending.deadline.since(cx.instant()),
            key: pending.key.clone(),
            content: write.content.clone(),
            lasts: match write.lasts {
                Lifetime::For(span) => Some(span),
                Lifetime::Forever | Lifetime::AsBefore => None,
            },
            seen: write.seen.clone(),
            need: pending.need,
            is_sloppy: pending.is_sloppy,
        };
        cx.send(home, Body::Forward(message));
    }

    pub(crate) fn on_forward(&mut self, cx: &mut Context<'_>, from: NodeId, message: ForwardMessage) {
        match message {
            ForwardMessage::Write {
                request,
                once,
                incarnation,
                boot,
                within,
                key,
                content,
                lasts,
                seen,
                need,
                is_sloppy,
            } => {
                let Sender { incarnation: me, boot: mine, .. } = cx.shared.sender;
                if (incarnation, boot) != (me, mine) {
                    sometimes!(cx, "forward: an earlier boot was asked");
                    let end = ForwardedEnd::Unknown { version: Version::ABSENT };
                    return cx.send(from, Body::Forward(ForwardMessage::Ended { request, end }));
                }
                match self.taken.meet(from, once, request) {
                    Met::New => {
                        let context = Some(CausalContext::of(seen));
                        let command = match content {
                            Content::Value(value) => {
                                let lasts = lasts.map_or(Lifetime::Forever, Lifetime::For);
                                Command::Put { value, lasts, context, presented: None }
                            }
                            Content::Tombstone => Command::Delete { context, presented: None },
                        };
                        let consistency = match need {
                            Need::Homes(homes) if is_sloppy => Consistency::Nodes(homes),
                            Need::Homes(homes) => Consistency::Homes(homes),
                            Need::Regional(level) => Consistency::Regional(level),
                        };
                        let timeout = Some(within);
                        let asked = ClientRequest { id: None, key, timeout, consistency, command };
                        self.start(cx, Caller::Node { node: from, once }, asked);
                    }
                    Met::UnderWay => sometimes!(cx, "forward: asked again for what is under way"),
                    Met::Ended(end) => {
                        sometimes!(cx, "forward: asked again for what has ended");
                        cx.send(from, Body::Forward(ForwardMessage::Ended { request, end }));
                    }
                }
            }
            ForwardMessage::Ended { request, end } => self.on_forwarded_end(cx, from, request, end),
        }
    }

    fn on_forwarded_end(&mut self, cx: &mut Context<'_>, from: NodeId, request: RequestId, end: ForwardedEnd) {
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        // An answer that comes after its request has ended, or went on otherwise, has nothing left to do.
        let Some(pending) = self.pending(request) else { return };
        let asks = matches!(&pending.phase, Phase::Forwarded(delegate) if delegate.home == from);
        if !asks || (request.incarnation, request.boot) != (incarnation, boot) {
            return;
        }
        let response = match end {
            ForwardedEnd::Stored { held, acks, hints } => {
                sometimes!(cx, "forward: stored by another coordinator");
                let (version, context) = (held.newest(), CausalContext::of(held));
                ClientResponse { context, acks, hints, ..ClientResponse::of(Outcome::Stored, version) }
            }
            ForwardedEnd::Unknown { version } => {
                sometimes!(cx, "forward: the other coordinator does not know either");
                ClientResponse::of(Outcome::Unknown, version)
            }
            ForwardedEnd::TooManySiblings { values } => {
                sometimes!(cx, "forward: a key has too many values for one more");
                let refusal = RequestRefusal::TooManySiblings { values: values as usize };
                ClientResponse::of(Outcome::Refused(refusal), Version::ABSENT)
            }
            ForwardedEnd::NotDone => {
                sometimes!(cx, "forward: a home does not do it");
                let Goal::Write(write) = &mut pending.goal else { unreachable!("only writes are forwarded") };
                write.declined_by.push(from);
                // As it stood before: nothing was stored, and it fails for certain if nobody else can do it.
                pending.phase = Phase::AwaitStamp { floor: write.seen.newest() };
                return self.begin_write(cx, request);
            }
        };
        self.answer(cx, request, response);
        self.end(cx, request);
    }

    /// Gives a caller its answer.
    pub(super) fn respond(&mut self, cx: &mut Context<'_>, caller: Caller, response: ClientResponse) {
        let (node, once) = match caller {
            Caller::Client(call) => return cx.reply(call, response),
            Caller::Node { node, once } => (node, once),
        };
        let ClientResponse { outcome, version, context, acks, via: _, hints, superseded: _, lasts: _ } = response;
        let end = match outcome {
            Outcome::Stored => ForwardedEnd::Stored { held: context.summary().clone(), acks, hints },
            Outcome::Unknown => ForwardedEnd::Unknown { version },
            Outcome::Refused(RequestRefusal::TooManySiblings { values }) => {
                ForwardedEnd::TooManySiblings { values: values as u32 }
            }
            Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) => ForwardedEnd::NotDone,
            Outcome::Values(_) | Outcome::Missing | Outcome::Changed { .. } | Outcome::Unmet { .. } => {
                unreachable!("only plain writes are forwarded")
            }
        };
        let limit = cx.shared.config.remembered_operations_max;
        if let Some(request) = self.taken.end(node, once, &end, limit) {
            cx.send(node, Body::Forward(ForwardMessage::Ended { request, end }));
        }
    }
}

marks! {
    "forward: a deletion asks what there is to delete",
    "forward: a home does not do it",
    "forward: a key has too many values for one more",
    "forward: a second home is asked",
    "forward: a write asks first, since a version runs ahead",
    "forward: an earlier boot was asked",
    "forward: asked again for what has ended",
    "forward: asked again for what is under way",
    "forward: stored by another coordinator",
    "forward: the other coordinator does not know either",
}
