//! Message delivery: sends a node's messages into the simulated network, and delivers those that arrive.

use super::context::Context;
use super::event::Event;
use super::machine::hosts::Hosts;
use super::network::{Fate, Name, kind_of};
use crate::action::{Deed, brief, request_of};
use crate::oracle::Seen;
use bytes::{Bytes, BytesMut};
use quorate_core::Input;
use quorate_core::cluster::ClusterState;
use quorate_core::io::message::{
    Body, ForwardMessage, HintMessage, IdentityMessage, MembershipMessage, Message, ReplicaRequest, Route,
};
use quorate_core::io::wire;
use quorate_core::types::id::{Epoch, NodeId};
use quorate_traces::FaultKind;

impl Hosts {
    pub(super) fn send(&mut self, cx: &mut Context, node: usize, to: NodeId, message: &Message) {
        let (sender, generation) = (&message.sender, self.all[node].generation);
        cx.see(Seen::Spoke { node, generation, incarnation: sender.incarnation, boot: sender.boot });
        let bytes = wire::encode(self.founding.cluster(), 0, message).into_bytes();
        let (to, kind) = (to.0 - 1, kind_of(&message.body));
        if let Body::Hint(HintMessage::Bring { number, key, record, route, .. }) = &message.body
            && !matches!(route, Route::HandedOn { .. })
        {
            let bytes = (key.bytes().len() + record.encoded_bytes()) as u64;
            cx.see(Seen::Brings { node, home: to as usize, number: *number, bytes });
        }
        if let Body::Membership(MembershipMessage::Ping { rumours, .. } | MembershipMessage::Ack { rumours, .. }) =
            &message.body
        {
            cx.see(Seen::Gossips { by: node, rumours });
        }
        match (&mut self.witnesses, &message.body) {
            (Some(witnesses), Body::Identity(IdentityMessage::Introduce { nonce, .. })) => {
                witnesses.introduced(sender.incarnation, *nonce);
            }
            (Some(witnesses), Body::Identity(IdentityMessage::Known { boot, nonce })) => {
                let read = self.all[node].cluster().map_or(Epoch(0), ClusterState::epoch);
                witnesses.accepts((node, read), to as usize, (*boot, *nonce));
            }
            _ => {}
        }
        let (name, mut fate) = self.network.send(cx.now, node as u32, to, kind, bytes.len());
        let takes = fate.first.map_or(0, |at| at - cx.now);
        self.sent.add(message.body.kind(), bytes.len(), takes, &cx.plan.shape.patience);
        if let (Some(asked), Body::Replica(ReplicaRequest::Query { round, .. })) = (&mut self.asked, &message.body)
            && asked.insert((node as u32, to, round.request.boot.0, round.request.counter))
        {
            fate = Fate::default();
        }
        if let Some(kind) = fate.because
            && (fate.first.is_none() || fate.second.is_some() || delays(kind))
        {
            cx.mattered(kind);
        }
        cx.tell(|_| {
            let because = fate.because.map_or("", FaultKind::name);
            let fares = match (fate.first, fate.second, fate.flipped) {
                (None, None, _) => format!("  lost: {because}"),
                (_, Some(_), _) => format!("  duplicated: {because}"),
                (_, _, Some(_)) => format!("  corrupted: {because}"),
                (Some(_), None, None) => String::new(),
            };
            let words = format!("sends {}  {}{fares}", name.public(), brief(&message.body));
            let request = request_of(&message.body);
            let is_lost = fate.first.is_none() && fate.second.is_none();
            Deed { message: Some(name.public()), is_lost, request, ..Deed::by(name.from as usize, words) }
        });
        self.launch(cx, name, fate, bytes, message.body.kind().is_background());
    }

    /// Schedules a message's delivery according to its fate: once, twice, corrupted or not at all.
    pub(super) fn launch(&mut self, cx: &mut Context, name: Name, fate: Fate, bytes: Bytes, background: bool) {
        let to = name.to as usize;
        if cx.now < cx.plan.shape.phases.heal_at {
            self.held_until = self.held_until.max(fate.first.max(fate.second).unwrap_or(0));
        }
        if let Some(at) = fate.second {
            *self.flying.of(background) += 1;
            let bytes = bytes.clone();
            cx.at(at, to, Event::Deliver { name, bytes, flipped: false, repeated: true, background });
        }
        if let Some(at) = fate.first {
            *self.flying.of(background) += 1;
            let flipped = fate.flipped.is_some();
            let bytes = match fate.flipped {
                Some(bit) => flip(&bytes, bit),
                None => bytes,
            };
            cx.at(at, to, Event::Deliver { name, bytes, flipped, repeated: false, background });
        }
    }

    /// Delivers a frame that has arrived.
    pub(crate) fn deliver(&mut self, cx: &mut Context, name: Name, bytes: Bytes, flipped: bool, repeated: bool) {
        self.deliveries += 1;
        let lost = |cx: &mut Context, kind: FaultKind| {
            cx.tell(|_| Deed {
                node: None,
                message: Some(name.public()),
                is_lost: true,
                request: None,
                op: None,
                words: format!("lost on arrival: {}", kind.name()),
            });
            cx.mattered(kind);
        };
        if let Some(kind) = self.network.cut_at_arrival(&name) {
            return lost(cx, kind);
        }
        if !repeated && self.network.was_broken(&name) {
            return lost(cx, FaultKind::Reset);
        }
        let to = name.to as usize;
        if self.all[to].running().is_none() {
            return lost(cx, FaultKind::Crash);
        }
        let message = match wire::decode_whole(self.founding.cluster(), bytes) {
            Ok(message) => message,
            Err(_) if flipped => return cx.mattered(FaultKind::Corrupt),
            Err(error) => {
                let why = format!("{} arrived intact but was rejected: {error}", name.public());
                return cx.see(Seen::WrongFrame { why });
            }
        };
        if flipped {
            let why = format!("{} was corrupted in transit but was not rejected", name.public());
            return cx.see(Seen::WrongFrame { why });
        }
        match message.body {
            Body::Hint(HintMessage::Grant { .. }) => cx.see(Seen::Granted { node: to, home: name.from as usize }),
            Body::Hint(HintMessage::Taken { number }) => {
                cx.see(Seen::Signed { node: to, home: name.from as usize, number });
            }
            Body::Forward(ForwardMessage::Write { once, .. }) => {
                cx.see(Seen::Handed { from: name.from as usize, to, counter: once.counter });
            }
            _ => {}
        }
        self.meet(cx, to, name.from as usize);
        if self.all[to].running().is_some() {
            let is_about_identity = matches!(message.body, Body::Identity(_));
            if let Some(witnesses) = self.witnesses.as_mut().filter(|_| !is_about_identity) {
                witnesses.hears(to, name.from as usize, &message.sender);
            }
            self.feed(cx, to, Input::Message { from: NodeId(name.from + 1), message });
        }
    }
}

fn delays(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::SlowLink | FaultKind::Throttle)
}

fn flip(bytes: &Bytes, bit: u64) -> Bytes {
    let mut bytes = BytesMut::from(&bytes[..]);
    let at = (bit % (bytes.len() as u64 * 8)) as usize;
    bytes[at / 8] ^= 1 << (at % 8);
    bytes.freeze()
}
