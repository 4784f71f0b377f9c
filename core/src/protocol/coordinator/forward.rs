//! Write forwarding: a write for which this node cannot assign a version is coordinated by one of the key's replicas,
//! the *delegate*.
//!
//! A node cannot assign a version if its disk rejects a lease extension, or if its restart hold lasts longer than the
//! request's timeout. The write would then fail although any replica could assign one. A node that can assign versions
//! never forwards. With three replicas, forwarding adds a second round trip to an `lww` write, and a third round trip
//! and two messages (twelve instead of ten) to a register write; and while the delegate is silent, no other node may be
//! asked.
//!
//! In a `siblings` keyspace only replicas assign dots (see `dots`), so every other node forwards its writes.
//!
//! The delegate coordinates the write as if it came from its own client and replies to the forwarding node, so each
//! call still gets one reply from the node that it was sent to. While the delegate is silent, the request is resent to
//! the *same* boot of the same node, which deduplicates it (see `forwarded`). Only a definite reply that the write was
//! not done allows trying another replica, and finally the local clock. If the delegate never replies or its connection
//! is lost, the outcome is indeterminate. A forwarded write is not forwarded again.
//!
//! State: each request records its delegate and the replicas that declined. Writes forwarded by peers are tracked in
//! `forwarded`.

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

/// The recipient of a request's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Caller {
    /// A client of this node.
    Client(CallId),
    /// A node that forwarded the write, with its id for that write.
    Node { node: NodeId, once: RequestId },
}

/// The boot of the replica that coordinates a forwarded write, and the id under which it knows the write.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Delegate {
    pub(super) home: NodeId,
    incarnation: Incarnation,
    boot: Boot,
    once: RequestId,
}

impl Coordinator {
    /// Starts a write that has no version yet. It queries the replicas first if its version depends on theirs, and
    /// otherwise uses the local clock.
    pub(super) fn begin_write(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight can start a write");
        let Goal::Write(write) = &pending.goal else { unreachable!("only writes get a version") };
        let &Write { versions, lasts, has_seen_far, has_asked, ref content, ref seen, .. } = write;
        let floor = seen.newest();
        let deletes_unseen = *content == Content::Tombstone && seen.is_absent() && !has_asked;
        let key = pending.key.clone();
        let runs_ahead = has_seen_far || cx.shared.stamps.is_behind_itself(cx.now.wall) || self.far.get(&key).is_some();
        match versions {
            _ if lasts == Lifetime::AsBefore => self.query(cx, request, Wanted::Record),
            Versions::Quorum | Versions::Head => self.query(cx, request, Wanted::Summary),
            Versions::Clock if runs_ahead => {
                sometimes!(cx, "forward: a write queries first because of a future version");
                self.query(cx, request, Wanted::Summary);
            }
            Versions::Home if deletes_unseen => {
                sometimes!(cx, "forward: a delete without context queries first");
                self.query(cx, request, Wanted::Summary);
            }
            Versions::Clock | Versions::Home => self.choose(cx, request, floor),
        }
    }

    /// Forwards a write for which this node cannot assign a version in time. The delegate must be in sync, have an
    /// accepted boot, and not have declined before. If there is none, or the write was itself forwarded here, it fails
    /// with `reason`.
    pub(super) fn forward(&mut self, cx: &mut Context<'_>, request: RequestId, why: Unavailable) {
        let pending = self.pending(request).expect("only a request in flight can be forwarded");
        let Goal::Write(write) = &pending.goal else { unreachable!("only writes are forwarded") };
        let replicas = cx.shared.cluster.replicas(pending.group, pending.partition);
        let may = |home: &Home| home.counted && !pending.is_forwarded() && !write.declined_by.contains(&home.node);
        let may_stand_in = |node: &NodeId| !pending.is_forwarded() && !write.declined_by.contains(node);
        let others = sloppy::substitutes(cx, pending).filter(|node| may_stand_in(node) && *node != cx.shared.me);
        // For a local level, the coordinator's region determines which replicas count.
        let own = cx.shared.cluster.region(cx.shared.me);
        let is_near = |node: &NodeId| cx.shared.cluster.region(*node) == own;
        let homes = replicas.homes().filter(may).map(|home| home.node);
        let delegates =
            others.chain(homes).filter(|node| !pending.need.is_local() || is_near(node)).filter_map(|node| {
                let &(incarnation, boot) = cx.shared.accepted.get(&node)?;
                Some(Delegate { home: node, incarnation, boot, once: request })
            });
        // Prefer a responsive delegate, since no other may be tried while it is silent; then prefer the local region.
        let rank = |&Delegate { home, .. }: &Delegate| (cx.shared.liveness.doubt(home), !is_near(&home));
        let delegate = delegates.min_by_key(rank);
        let Some(delegate) = delegate else { return self.fail(cx, request, why) };
        if !write.declined_by.is_empty() && !cx.shared.liveness.reachable(delegate.home) {
            // Trying an unreachable node would only turn a definite failure into an unknown outcome.
            return self.fail(cx, request, why);
        }
        sometimes!(cx, !write.declined_by.is_empty(), "forward: a second delegate is tried");
        self.forward_to(cx, request, delegate);
    }

    pub(super) fn forward_to(&mut self, cx: &mut Context<'_>, request: RequestId, delegate: Delegate) {
        let pending = self.pending(request).expect("only a request in flight can be forwarded");
        pending.phase = Phase::Forwarded(delegate);
        cx.account(|| CoordinatorNotice::Forwarded { request, once: delegate.once });
        self.ask_delegate(cx, request);
    }

    /// Sends or resends the write to its delegate.
    pub(super) fn ask_delegate(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight can send");
        let (Phase::Forwarded(delegate), Goal::Write(write)) = (&pending.phase, &pending.goal) else {
            unreachable!("the request is a forwarded write")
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
                    sometimes!(cx, "forward: a write is addressed to an earlier boot");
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
                    Met::UnderWay => sometimes!(cx, "forward: a duplicate arrives for a write in progress"),
                    Met::Ended(end) => {
                        sometimes!(cx, "forward: a duplicate arrives for a finished write");
                        cx.send(from, Body::Forward(ForwardMessage::Ended { request, end }));
                    }
                }
            }
            ForwardMessage::Ended { request, end } => self.on_forwarded_end(cx, from, request, end),
        }
    }

    fn on_forwarded_end(&mut self, cx: &mut Context<'_>, from: NodeId, request: RequestId, end: ForwardedEnd) {
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        // Ignore a reply for a request that has finished or has moved on.
        let Some(pending) = self.pending(request) else { return };
        let asks = matches!(&pending.phase, Phase::Forwarded(delegate) if delegate.home == from);
        if !asks || (request.incarnation, request.boot) != (incarnation, boot) {
            return;
        }
        let response = match end {
            ForwardedEnd::Stored { held, acks, hints } => {
                sometimes!(cx, "forward: the delegate stores the write");
                let (version, context) = (held.newest(), CausalContext::of(held));
                ClientResponse { context, acks, hints, ..ClientResponse::of(Outcome::Stored, version) }
            }
            ForwardedEnd::Unknown { version } => {
                sometimes!(cx, "forward: the delegate reports an unknown outcome");
                ClientResponse::of(Outcome::Unknown, version)
            }
            ForwardedEnd::TooManySiblings { values } => {
                sometimes!(cx, "forward: the delegate reports too many siblings");
                let refusal = RequestRefusal::TooManySiblings { values: values as usize };
                ClientResponse::of(Outcome::Refused(refusal), Version::ABSENT)
            }
            ForwardedEnd::NotDone => {
                sometimes!(cx, "forward: the delegate declines");
                let Goal::Write(write) = &mut pending.goal else { unreachable!("only writes are forwarded") };
                write.declined_by.push(from);
                // Back to the initial state: nothing was stored, so the write fails definitely if no other node can
                // take it.
                pending.phase = Phase::AwaitStamp { floor: write.seen.newest() };
                return self.begin_write(cx, request);
            }
        };
        self.answer(cx, request, response);
        self.end(cx, request);
    }

    /// Sends a response to a client or to the node that forwarded the write.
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
                unreachable!("only puts and deletes are forwarded")
            }
        };
        let limit = cx.shared.config.remembered_operations_max;
        if let Some(request) = self.taken.end(node, once, &end, limit) {
            cx.send(node, Body::Forward(ForwardMessage::Ended { request, end }));
        }
    }
}

marks! {
    "forward: a delete without context queries first",
    "forward: the delegate declines",
    "forward: the delegate reports too many siblings",
    "forward: a second delegate is tried",
    "forward: a write queries first because of a future version",
    "forward: a write is addressed to an earlier boot",
    "forward: a duplicate arrives for a finished write",
    "forward: a duplicate arrives for a write in progress",
    "forward: the delegate stores the write",
    "forward: the delegate reports an unknown outcome",
}
