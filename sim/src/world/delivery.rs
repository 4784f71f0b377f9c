//! Message delivery: sends a node's messages into the simulated network, and delivers those that arrive.

use super::context::Context;
use super::event::Event;
use super::machine::hosts::Hosts;
use super::network::{DeliveryOutcome, MessageId, Outgoing, kind_of};
use crate::action::{Action, describe_fields, request_of};
use crate::message_text;
use crate::oracle::{Observation, SentMessage, ServiceEvent};
use bytes::{Bytes, BytesMut};
use quorate_core::Input;
use quorate_core::cluster::ClusterState;
use quorate_core::io::message::{
    Body, ForwardMessage, HintMessage, IdentityMessage, MembershipMessage, Message, ReplicaReply, ReplicaRequest, Route,
};
use quorate_core::types::id::{ClusterId, Epoch, NodeId};
use quorate_core::wire;
use quorate_traces::FaultKind;

/// One in this many messages is decoded as it is sent, and compared with the original.
const ROUND_TRIP_ONE_IN: u64 = 8;

impl Hosts {
    pub(super) fn send(&mut self, cx: &mut Context, node: usize, to: NodeId, message: &Message) {
        let (sender, generation) = (&message.sender, self.all[node].generation);
        cx.observe(Observation::SentAs { node, generation, incarnation: sender.incarnation, boot: sender.boot });
        let encoded = wire::encode(self.bootstrap.cluster(), 0, message);
        let priority = encoded.priority();
        let bytes = encoded.into_bytes();
        if self.deliveries.is_multiple_of(ROUND_TRIP_ONE_IN) {
            check_round_trip(cx, self.bootstrap.cluster(), message, &bytes);
        }
        let (to, kind) = (to.0 - 1, kind_of(&message.body));
        if let Body::Hint(HintMessage::Bring { number, key, record, route, .. }) = &message.body
            && !matches!(route, Route::HandedOn { .. })
        {
            let bytes = (key.bytes().len() + record.encoded_bytes()) as u64;
            cx.observe(Observation::RecordSent { node, replica: to as usize, number: *number, bytes });
        }
        if let Body::Membership(
            MembershipMessage::Ping { rumours: updates, .. } | MembershipMessage::Ack { rumours: updates, .. },
        ) = &message.body
        {
            cx.observe(Observation::Gossiped { by: node, updates });
        }
        match (&mut self.rollback_detection, &message.body) {
            (Some(detection), Body::Identity(IdentityMessage::Introduce { nonce, .. })) => {
                detection.introduced(node, sender.incarnation, *nonce);
            }
            (Some(detection), Body::Identity(IdentityMessage::Known { boot, nonce })) => {
                let applied_epoch = self.all[node].cluster().map_or(Epoch(0), ClusterState::epoch);
                detection.on_boot_accepted((node, applied_epoch), to as usize, (*boot, *nonce));
                if let Some(copy) = detection.copy(to as usize, *nonce).filter(|_| cx.oracles.has_service_level()) {
                    cx.observe(Observation::Service { at: cx.now, event: ServiceEvent::AcceptsOldDisk { node, copy } });
                }
            }
            (Some(detection), Body::ReplicaReply(ReplicaReply::Stored { .. } | ReplicaReply::Deleted { .. }))
                if cx.oracles.has_service_level() =>
            {
                let event = ServiceEvent::Stored { node, known: detection.known_positions(node) };
                cx.observe(Observation::Service { at: cx.now, event });
            }
            _ => {}
        }
        let outgoing =
            Outgoing { bytes: bytes.len(), priority, lifetime: message.body.lifetime().map(|it| it.as_micros()) };
        let (name, mut fate) = self.network.send(cx.now, node as u32, to, kind, outgoing);
        fate.first = fate.first.map(|at| at + self.network.class_delay(&name, &message.body));
        let latency = fate.first.map_or(0, |at| at - cx.now);
        if cx.oracles.has_service_level() {
            let sent =
                SentMessage { from: node, to: to as usize, body: &message.body, bytes: bytes.len() as u64, latency };
            cx.observe(Observation::Service { at: cx.now, event: ServiceEvent::Sent(sent) });
        }
        self.sent.add(message.body.kind(), bytes.len(), latency, &cx.plan.shape.timeouts);
        if let (Some(dropped_queries), Body::Replica(ReplicaRequest::Query { round, .. })) =
            (&mut self.dropped_queries, &message.body)
            && dropped_queries.insert((node as u32, to, round.request.boot.0, round.request.counter))
        {
            fate = DeliveryOutcome::default();
        }
        if let Some(kind) = fate.cause
            && (fate.first.is_none() || fate.second.is_some() || is_delay_fault(kind))
        {
            cx.fault_had_effect(kind);
        }
        cx.record_action(|_| {
            let cause = fate.cause.map_or("", FaultKind::name);
            let fate_label = match (fate.first, fate.second, fate.flipped_bit) {
                (None, None, _) => format!("  lost: {cause}"),
                (_, Some(_), _) => format!("  duplicated: {cause}"),
                (_, _, Some(_)) => format!("  corrupted: {cause}"),
                (Some(_), None, None) => String::new(),
            };
            let description = format!(
                "sends {}  {}{fate_label}",
                message_text::label(&name.to_trace_name(), &message.body),
                message_text::describe(&message.body)
            );
            let request = request_of(&message.body);
            let is_lost = fate.first.is_none() && fate.second.is_none();
            Action {
                message: Some(name.to_trace_name()),
                is_lost,
                request,
                ..Action::by_node(name.from as usize, description)
            }
        });
        self.schedule_delivery(cx, name, fate, bytes, message.body.kind().is_background());
    }

    /// Schedules a message's delivery according to its fate: once, twice, corrupted or not at all.
    pub(super) fn schedule_delivery(
        &mut self,
        cx: &mut Context,
        name: MessageId,
        fate: DeliveryOutcome,
        bytes: Bytes,
        background: bool,
    ) {
        let to = name.to as usize;
        if cx.now < cx.plan.shape.phases.heal_at {
            self.last_delayed_arrival = self.last_delayed_arrival.max(fate.first.max(fate.second).unwrap_or(0));
        }
        if let Some(at) = fate.second {
            *self.in_flight.counter_mut(background) += 1;
            let bytes = bytes.clone();
            cx.schedule_at(at, to, Event::Deliver { name, bytes, flipped: false, repeated: true, background });
        }
        if let Some(at) = fate.first {
            *self.in_flight.counter_mut(background) += 1;
            let flipped = fate.flipped_bit.is_some();
            let bytes = match fate.flipped_bit {
                Some(bit) => flip_bit(&bytes, bit),
                None => bytes,
            };
            cx.schedule_at(at, to, Event::Deliver { name, bytes, flipped, repeated: false, background });
        }
    }

    /// Delivers a frame that has arrived.
    pub(crate) fn deliver(&mut self, cx: &mut Context, name: MessageId, bytes: Bytes, flipped: bool, repeated: bool) {
        self.deliveries += 1;
        let drop_message = |cx: &mut Context, kind: FaultKind| {
            cx.record_action(|_| Action {
                node: None,
                message: Some(name.to_trace_name()),
                is_lost: true,
                request: None,
                op: None,
                words: format!("lost on arrival: {}", kind.name()),
            });
            cx.fault_had_effect(kind);
        };
        if let Some(kind) = self.network.partition_at_arrival(&name) {
            return drop_message(cx, kind);
        }
        if !repeated && self.network.was_sent_before_reset(&name) {
            return drop_message(cx, FaultKind::Reset);
        }
        let to = name.to as usize;
        if self.all[to].running().is_none() {
            return drop_message(cx, FaultKind::Crash);
        }
        if cx.layout.region(name.from) != cx.layout.region(name.to) {
            self.load.wan_bytes += bytes.len() as u64;
        }
        let message = match wire::decode_whole(self.bootstrap.cluster(), bytes) {
            Ok(message) => message,
            Err(_) if flipped => return cx.fault_had_effect(FaultKind::Corrupt),
            Err(error) => {
                let reason = format!("{} arrived intact but was rejected: {error}", name.to_trace_name());
                return cx.observe(Observation::FrameMishandled { reason });
            }
        };
        if flipped {
            let reason = format!("{} was corrupted in transit but was not rejected", name.to_trace_name());
            return cx.observe(Observation::FrameMishandled { reason });
        }
        match message.body {
            Body::Hint(HintMessage::Grant { .. }) => {
                cx.observe(Observation::WindowGranted { node: to, replica: name.from as usize })
            }
            Body::Hint(HintMessage::Taken { number }) => {
                cx.observe(Observation::RecordAcked { node: to, replica: name.from as usize, number });
            }
            Body::Forward(ForwardMessage::Write { request_id, .. }) => {
                cx.observe(Observation::ForwardedWriteArrived {
                    from: name.from as usize,
                    to,
                    counter: request_id.counter,
                });
            }
            _ => {}
        }
        if !message.body.kind().is_background() {
            self.load.on_input(name.to);
        }
        self.on_peer_contact(cx, to, name.from as usize);
        if self.all[to].running().is_some() {
            let is_about_identity = matches!(message.body, Body::Identity(_));
            if let Some(detection) = self.rollback_detection.as_mut().filter(|_| !is_about_identity) {
                detection.on_message(to, name.from as usize, &message.sender);
            }
            self.feed_input(cx, to, Input::Message { from: NodeId(name.from + 1), message });
        }
    }
}

/// Checks that a message decodes as it was sent: from its own frame, and from a batch frame if it fits in one.
fn check_round_trip(cx: &mut Context, cluster: ClusterId, message: &Message, frame: &Bytes) {
    let mut batch = wire::Batch::default();
    let batched = batch.push(message).then(|| {
        let mut bytes = BytesMut::new();
        batch.finish(cluster, &mut bytes);
        wire::Decoder::new(cluster, wire::Limits::default()).next(&mut bytes).ok().flatten()
    });
    // A frame of its own that does not decode is reported on arrival.
    let alone = wire::decode_whole(cluster, frame.clone()).ok().map(Some);
    if let Some(decoded) = alone.into_iter().chain(batched).find(|decoded| decoded.as_ref() != Some(message)) {
        let decoded = decoded.map_or("nothing".to_owned(), |decoded| describe_fields(&decoded.body));
        let (kind, sent) = (message.body.kind().name(), describe_fields(&message.body));
        let reason = format!("a {kind} message was encoded from {sent} but decodes as {decoded}");
        cx.observe(Observation::FrameMishandled { reason });
    }
}

fn is_delay_fault(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::SlowLink | FaultKind::Throttle)
}

fn flip_bit(bytes: &Bytes, bit: u64) -> Bytes {
    let mut bytes = BytesMut::from(&bytes[..]);
    let at = (bit % (bytes.len() as u64 * 8)) as usize;
    bytes[at / 8] ^= 1 << (at % 8);
    bytes.freeze()
}
