//! The bounded, prioritized send queue for one peer.
//!
//! Control messages go first, then small messages, which are packed into batches, then large messages, which are split
//! into frames when they are queued. Each write takes one batch, one frame, or both if they fit together. A control
//! message therefore never waits behind more than 64 KiB, which is asserted for every write.
//!
//! A message whose request has expired is dropped unless its first byte has been written. A batch is dropped once all its
//! messages have expired. The node gets a report of the backlog, and refuses writes before the queue is full.
//!
//! State: the queued batches and frames, and the bytes currently being written, whose order is fixed. A message that
//! exceeds the byte limit is dropped and counted. That is safe because the protocols tolerate message loss and resend.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quorate_core::io::input::{Backlog, SendQueue};
use quorate_core::io::message::{Class, Message};
use quorate_core::types::id::ClusterId;
use quorate_core::types::time::Instant;
use quorate_core::wire::{self, Batch, FRAME_BYTES_MAX, Frame, Heartbeat, Priority};

use super::queue_budget::{QueueBudget, QueueShare};

/// Maximum bytes of lower-priority data ahead of a control message: half a millisecond at 1 Gbit/s.
const AHEAD_BYTES_MAX: usize = FRAME_BYTES_MAX;

/// A batch of this size accepts no more small messages, so that with its last message it stays within the maximum frame
/// size.
const BATCH_BYTES: usize = AHEAD_BYTES_MAX - Class::SMALL_BYTES_MAX - (1 << 10);

/// The expiry time of what must be sent however late.
const NEVER: Instant = Instant::from_micros(u64::MAX);

/// When the first of some messages was queued, and when the last of them expires.
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    queued_at: Instant,
    expires_at: Instant,
}

impl Span {
    fn of(message: &Message, now: Instant) -> Self {
        Self { queued_at: now, expires_at: message.body.lifetime().map_or(NEVER, |lifetime| now + lifetime) }
    }
}

/// The send queue for one peer. See the module documentation.
#[derive(Debug)]
pub(super) struct Outbox {
    cluster: ClusterId,
    bytes_max: usize,
    share: QueueShare,
    /// The latest heartbeat, until it is written.
    heartbeat: Bytes,
    control: BytesMut,
    small: VecDeque<(BytesMut, Span)>,
    /// The newest small messages, which will share one frame.
    shared_frame: Batch,
    shared_span: Span,
    /// An empty buffer, kept for the next batch.
    spare: BytesMut,
    /// The remaining frames of each large message.
    bulk: VecDeque<(VecDeque<Frame>, Span)>,
    small_bytes: usize,
    bulk_bytes: usize,
    /// Nothing in `small` or `bulk` expires before this time.
    next_expiry: Instant,
    /// Bytes written since the last report.
    sent_bytes: u64,
    /// The bytes being written. `active_frame` follows them.
    active: BytesMut,
    active_frame: Option<Frame>,
    /// A frame did not fit next to the last batch, so it goes next.
    frame_is_next: bool,
    stream: u32,
    /// Messages dropped because the outbox was full.
    dropped: u64,
}

impl Outbox {
    /// Creates an empty outbox that holds at most `bytes_max` bytes, as far as `budget` allows.
    pub(super) fn new(cluster: ClusterId, bytes_max: usize, budget: &Arc<QueueBudget>) -> Self {
        Self {
            cluster,
            bytes_max,
            share: QueueShare::new(budget),
            heartbeat: Bytes::new(),
            control: BytesMut::new(),
            small: VecDeque::new(),
            shared_frame: Batch::default(),
            shared_span: Span::default(),
            spare: BytesMut::new(),
            bulk: VecDeque::new(),
            small_bytes: 0,
            bulk_bytes: 0,
            next_expiry: NEVER,
            sent_bytes: 0,
            active: BytesMut::new(),
            active_frame: None,
            frame_is_next: false,
            stream: 0,
            dropped: 0,
        }
    }

    /// Sets the byte limit. Messages that are already queued are kept.
    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Like [`Self::push`], but lets small messages share a frame.
    pub(super) fn push_batched(&mut self, message: &Message, now: Instant) -> usize {
        if self.shared_frame.is_full() {
            self.finish_shared_frame();
        }
        let (before, was_empty) = (self.shared_frame.len(), self.shared_frame.is_empty());
        if !(self.has_room(Batch::MESSAGE_BYTES_MAX) && self.shared_frame.push(message)) {
            return self.push(message, now);
        }
        let span = Span::of(message, now);
        if was_empty {
            self.shared_span = span;
        }
        self.shared_span.expires_at = self.shared_span.expires_at.max(span.expires_at);
        self.shared_frame.len() - before
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.len() + bytes <= self.bytes_max && self.share.admits(bytes, self.bytes_max)
    }

    fn finish_shared_frame(&mut self) {
        if !self.shared_frame.is_empty() {
            self.small_bytes += self.shared_frame.len();
            self.next_expiry = self.next_expiry.min(self.shared_span.expires_at);
            self.shared_frame.finish(self.cluster, open_batch(&mut self.small, &mut self.spare, self.shared_span));
            self.share.set(self.len());
        }
    }

    /// Queues a message and returns its size on the wire. If the outbox is full, drops the message and returns 0.
    fn push(&mut self, message: &Message, now: Instant) -> usize {
        // Each message gets its own stream number, because other messages may be written between two frames of a large
        // one.
        self.stream = self.stream.wrapping_add(1).max(1);
        let encoded = wire::encode(self.cluster, self.stream, message);
        let bytes = encoded.len();
        if !self.has_room(bytes) {
            self.dropped += 1;
            return 0;
        }
        let span = Span::of(message, now);
        self.next_expiry = self.next_expiry.min(span.expires_at);
        match encoded.priority() {
            Priority::Control => append(&mut self.control, encoded.chunks()),
            Priority::Small => {
                self.finish_shared_frame();
                self.small_bytes += bytes;
                // Copying a small value is cheaper than passing two more buffers to the kernel.
                append(open_batch(&mut self.small, &mut self.spare, span), encoded.chunks());
            }
            Priority::Bulk => {
                self.bulk_bytes += bytes;
                self.bulk.push_back((encoded.into_frames().collect(), span));
            }
        }
        self.share.set(self.len());
        bytes
    }

    /// Queues a heartbeat. It has the highest priority and is exempt from the byte limit. It replaces one that is still
    /// queued, so that they do not accumulate for a peer that is not reading.
    pub(super) fn push_heartbeat(&mut self, heartbeat: &Heartbeat) {
        self.heartbeat = heartbeat.encode(self.cluster);
    }

    /// Returns the number of queued bytes.
    pub(super) fn len(&self) -> usize {
        let active_frame = self.active_frame.as_ref().map_or(0, Frame::len);
        self.heartbeat.len()
            + self.control.len()
            + self.shared_frame.len()
            + self.small_bytes
            + self.bulk_bytes
            + self.active.len()
            + active_frame
    }

    /// Drops the messages that have expired, and describes the rest.
    pub(super) fn report(&mut self, now: Instant) -> SendQueue {
        self.finish_shared_frame();
        if now >= self.next_expiry {
            self.drop_expired(now);
        }
        let backlog = |bytes: usize, span: &Span| Backlog { bytes: bytes as u64, age: now.since(span.queued_at) };
        SendQueue {
            small: self.small.front().map(|(_, span)| backlog(self.small_bytes, span)),
            large: self.bulk.front().map(|(_, span)| backlog(self.bulk_bytes, span)),
            sent_bytes: std::mem::take(&mut self.sent_bytes),
            is_full: !self.has_room(self.len() / 4),
        }
    }

    fn drop_expired(&mut self, now: Instant) {
        self.small.retain(|(_, span)| now < span.expires_at);
        self.bulk.retain(|(_, span)| now < span.expires_at);
        self.small_bytes = self.small.iter().map(|(batch, _)| batch.len()).sum();
        self.bulk_bytes = self.bulk.iter().flat_map(|(frames, _)| frames).map(Frame::len).sum();
        self.share.set(self.len());

        let spans = self.small.iter().map(|(_, span)| span).chain(self.bulk.iter().map(|(_, span)| span));
        self.next_expiry = spans.map(|span| span.expires_at).min().unwrap_or(NEVER);
    }

    /// Returns the number of messages dropped so far because the outbox was full.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Discards all queued data because its connection is gone. A partly written frame must not be continued on another
    /// connection.
    pub(super) fn clear(&mut self) {
        let before = std::mem::replace(self, Self::new(self.cluster, self.bytes_max, self.share.budget()));
        self.dropped = before.dropped;
    }

    /// Writes as much as `write` accepts, in priority order. Returns `Ok(true)` once the outbox is empty.
    ///
    /// # Errors
    /// Returns the errors of `write`, except `WouldBlock`, which yields `Ok(false)`, and `Interrupted`, which is
    /// retried.
    pub(super) fn write(&mut self, mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>) -> io::Result<bool> {
        self.finish_shared_frame();
        loop {
            self.refill_active();
            let frame = self.active_frame.as_ref();
            let pieces =
                [&self.active[..], frame.map_or(&[], |frame| &frame.head), frame.map_or(&[], |frame| &frame.value)];
            let mut slices = [IoSlice::new(&[]); 3];
            let mut filled = 0;
            for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
                slices[filled] = IoSlice::new(piece);
                filled += 1;
            }
            if filled == 0 {
                return Ok(true);
            }
            match write(&slices[..filled]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.advance(written);
                    self.sent_bytes += written as u64;
                    self.share.set(self.len());
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Selects the next data to write once the active buffers are empty: all control messages, followed by a batch of
    /// small messages, a frame of a large one, or both.
    fn refill_active(&mut self) {
        if !self.active.is_empty() || self.active_frame.is_some() {
            return;
        }
        let batch = if self.frame_is_next { None } else { self.small.pop_front() };
        if let Some((batch, _)) = batch {
            self.small_bytes -= batch.len();
            let emptied = std::mem::replace(&mut self.active, batch);
            self.spare = emptied;
        }
        let batch_bytes = self.active.len();
        self.active_frame = self.take_frame(AHEAD_BYTES_MAX - batch_bytes);
        let frame_bytes = self.active_frame.as_ref().map_or(0, Frame::len);
        self.bulk_bytes -= frame_bytes;
        self.frame_is_next = self.active_frame.is_none() && !self.bulk.is_empty();
        assert!(
            batch_bytes + frame_bytes <= AHEAD_BYTES_MAX,
            "the data ahead of a control message must not exceed AHEAD_BYTES_MAX"
        );
        self.control.extend_from_slice(&std::mem::take(&mut self.heartbeat));
        if !self.control.is_empty() {
            self.control.extend_from_slice(&self.active);
            self.active.clear();
            std::mem::swap(&mut self.active, &mut self.control);
        }
    }

    fn take_frame(&mut self, bytes_max: usize) -> Option<Frame> {
        let (frames, span) = self.bulk.front_mut()?;
        let frame = frames.pop_front_if(|frame| frame.len() <= bytes_max)?;
        // The peer would wait for the rest.
        span.expires_at = NEVER;
        if frames.is_empty() {
            self.bulk.pop_front();
        }
        Some(frame)
    }

    fn advance(&mut self, mut written: usize) {
        let step = written.min(self.active.len());
        written -= step;
        // `clear` keeps the allocation for the next batch, whereas `advance` would give it up piece by piece.
        if step == self.active.len() {
            self.active.clear()
        } else {
            self.active.advance(step)
        }
        let Some(frame) = &mut self.active_frame else { return };
        for piece in [&mut frame.head, &mut frame.value] {
            let step = written.min(piece.len());
            piece.advance(step);
            written -= step;
        }
        if frame.len() == 0 {
            self.active_frame = None;
        }
    }
}

/// Returns the batch that takes the next small frame.
fn open_batch<'a>(batches: &'a mut VecDeque<(BytesMut, Span)>, spare: &mut BytesMut, added: Span) -> &'a mut BytesMut {
    if batches.back().is_none_or(|(batch, _)| batch.len() >= BATCH_BYTES) {
        batches.push_back((std::mem::take(spare), added));
    }
    let (batch, span) = batches.back_mut().expect("a batch was just added");
    span.expires_at = span.expires_at.max(added.expires_at);
    batch
}

fn append<'a>(buffer: &mut BytesMut, chunks: impl Iterator<Item = &'a Bytes>) {
    chunks.for_each(|chunk| buffer.extend_from_slice(chunk));
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::io::message::{
        Body, HintTargets, IdentityMessage, ReplicaRequest, Round, Route, Sender, TimestampRule,
    };
    use quorate_core::types::id::{Boot, Epoch, Incarnation, Key, LogPosition, RequestId};
    use quorate_core::types::time::{Duration, WallTime};
    use quorate_core::types::version::{Content, Hlc, Record, Version};
    use quorate_core::wire::{Decoder, Limits};

    const CLUSTER: ClusterId = ClusterId(5);

    fn message(body: Body) -> Message {
        let sender = Sender { incarnation: Incarnation(1), boot: Boot(1), position: LogPosition(3) };
        Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body }
    }
    fn store(counter: u64, bytes: usize) -> Message {
        let version = Version { hlc: Hlc::from_ticks(counter).unwrap(), ..Version::ABSENT };
        let record = Record::versioned(version, Content::Value(vec![7; bytes].into()));
        let request = RequestId { incarnation: Incarnation(1), boot: Boot(1), counter, slot: 0 };
        message(Body::Replica(ReplicaRequest::Store {
            round: Round { request, phase: 1, epoch: Epoch(1) },
            within: Duration::from_millis(900),
            key: Key::new(Bytes::from_static(b"key")).unwrap(),
            record,
            stamp: TimestampRule::Fresh,
            keep_for: HintTargets::NONE,
            route: Route::Direct,
        }))
    }
    fn control_message() -> Message {
        message(Body::Identity(IdentityMessage::Stranger { boot: Boot(9) }))
    }
    /// Returns a mock socket that accepts `per_call` bytes per call until `budget` is exhausted.
    fn socket<'a>(
        written: &'a mut Vec<u8>,
        per_call: usize,
        budget: &'a mut usize,
    ) -> impl FnMut(&[IoSlice<'_>]) -> io::Result<usize> + 'a {
        move |slices| {
            if *budget == 0 {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let offered = slices.iter().flat_map(|slice| slice.iter().copied());
            let before = written.len();
            written.extend(offered.take(per_call.min(*budget)));
            let count = written.len() - before;
            *budget -= count;
            Ok(count)
        }
    }
    fn decoded(bytes: &[u8]) -> Vec<Message> {
        let mut decoder = Decoder::new(CLUSTER, Limits::default());
        let mut input = BytesMut::from(bytes);
        let mut messages = Vec::new();
        while let Some(message) = decoder.next(&mut input).unwrap() {
            messages.push(message);
        }
        assert!(input.is_empty());
        messages
    }

    #[test]
    fn messages_arrive_intact_despite_partial_writes() {
        for per_call in [7, 5_000, 1 << 20] {
            let mut outbox = Outbox::new(CLUSTER, 16 << 20, &Arc::default());
            let sent = [store(1, 10), store(2, 200_000), control_message(), store(3, 20_000), store(4, 0)];
            assert!(sent.iter().all(|message| outbox.push(message, Instant::ZERO) > 0));
            let mut written = Vec::new();
            while !outbox.write(socket(&mut written, per_call, &mut 100_000)).unwrap() {}
            assert_eq!(outbox.len(), 0);
            let arrived = decoded(&written);
            assert_eq!(arrived[0], control_message(), "the control message arrives first");
            assert_eq!(arrived.len(), sent.len());
            assert!(sent.iter().all(|message| arrived.contains(message)));
        }
    }

    #[test]
    fn batched_messages_keep_their_order_and_the_byte_limit() {
        let mut outbox = Outbox::new(CLUSTER, 200_000, &Arc::default());
        for _ in 0..2 {
            let offered = (1..2_000).map(|counter| store(counter, if counter % 97 == 0 { 5_000 } else { 100 }));
            let sent: Vec<Message> =
                offered.filter(|message| outbox.push_batched(message, Instant::ZERO) > 0).collect();
            let (queued, mut written) = (outbox.len(), Vec::new());
            assert!((199_000..=200_000).contains(&queued), "{queued}");
            while !outbox.write(socket(&mut written, 777, &mut 10_000)).unwrap() {}
            assert_eq!((written.len(), decoded(&written)), (queued, sent));
        }
    }

    #[test]
    fn latest_heartbeat_is_sent_whatever_is_queued() {
        let (heard, kept, wall) = (Instant::ZERO, Duration::ZERO, WallTime::default());
        let heartbeat = |micros| Heartbeat { sent: Instant::from_micros(micros), heard, kept, wall };
        let mut outbox = Outbox::new(CLUSTER, 16 << 20, &Arc::default());
        outbox.push(&control_message(), Instant::ZERO);
        outbox.push_heartbeat(&heartbeat(1));
        let bytes = outbox.len();
        outbox.push_heartbeat(&heartbeat(2));
        assert_eq!(outbox.len(), bytes, "heartbeats do not accumulate");
        let mut written = Vec::new();
        assert!(outbox.write(socket(&mut written, usize::MAX, &mut 1_000)).unwrap());
        let (mut decoder, mut input) = (Decoder::new(CLUSTER, Limits::default()), BytesMut::from(&written[..]));
        assert_eq!(decoder.next(&mut input), Ok(Some(control_message())));
        assert_eq!(decoder.next(&mut input), Ok(None));
        assert_eq!(decoder.take_heartbeat(), Some(heartbeat(2)));
    }

    #[test]
    fn control_message_waits_for_at_most_one_frame() {
        let mut outbox = Outbox::new(CLUSTER, 16 << 20, &Arc::default());
        outbox.push(&store(1, 1 << 20), Instant::ZERO);
        let (mut written, mut first) = (Vec::new(), 10);
        assert!(
            !outbox.write(socket(&mut written, usize::MAX, &mut first)).unwrap(),
            "the socket fills up immediately"
        );
        outbox.push(&control_message(), Instant::ZERO);
        outbox.push(&store(2, 100), Instant::ZERO);
        while !outbox.write(socket(&mut written, usize::MAX, &mut 1_000)).unwrap() {}
        let arrived = decoded(&written);
        assert_eq!(arrived, [control_message(), store(2, 100), store(1, 1 << 20)]);
        let small_at = written.windows(100).position(|window| window == [7; 100]);
        assert!(small_at.is_some(), "the value was written");
        let mut decoder = Decoder::new(CLUSTER, Limits::default());
        let mut early = BytesMut::from(&written[..FRAME_BYTES_MAX + 1_000]);
        assert_eq!(
            decoder.next(&mut early),
            Ok(Some(control_message())),
            "the control message is delayed by at most one frame"
        );
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(60))]

        /// For any queue contents and read speed, at most 64 KiB are written between queuing a control message and
        /// sending it, and all other messages arrive too.
        #[test]
        #[ignore = "slow"]
        fn control_message_waits_behind_at_most_64_kib(
            sizes in proptest::collection::vec(proptest::prop_oneof![0usize..300, 300usize..17_000, 17_000usize..200_000], 1..60),
            written_before in 0usize..400_000,
        ) {
            let mut outbox = Outbox::new(CLUSTER, 64 << 20, &Arc::default());
            for (counter, bytes) in sizes.iter().enumerate() {
                outbox.push(&store(counter as u64 + 1, *bytes), Instant::ZERO);
            }
            let (mut written, mut budget) = (Vec::new(), written_before);
            let _ = outbox.write(socket(&mut written, usize::MAX, &mut budget)).unwrap();
            let before = written.len();
            let encoded = wire::encode(CLUSTER, outbox.stream + 1, &control_message()).into_bytes();
            let urgent = outbox.push(&control_message(), Instant::ZERO);
            while !outbox.write(socket(&mut written, usize::MAX, &mut 50_000)).unwrap() {}
            let at = written.windows(urgent).position(|window| *window == encoded[..]).expect("the control message was written");
            proptest::prop_assert!(at <= before + AHEAD_BYTES_MAX, "{} bytes were written ahead of the control message", at - before);
            proptest::prop_assert_eq!(decoded(&written).len(), sizes.len() + 1);
        }
    }

    #[test]
    fn expired_messages_are_dropped_unless_they_have_begun() {
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        let mut outbox = Outbox::new(CLUSTER, 16 << 20, &Arc::default());
        let mut written = Vec::new();
        outbox.push(&store(1, 200_000), at(0));
        assert!(!outbox.write(socket(&mut written, usize::MAX, &mut 10)).unwrap());
        for (counter, bytes, millis) in [(2, 100_000, 0), (3, 10, 0), (4, 100_000, 500)] {
            outbox.push_batched(&store(counter, bytes), at(millis));
        }

        let before = outbox.report(at(899));
        assert_eq!((before.small.unwrap().age, before.sent_bytes), (Duration::from_millis(899), 10));
        let after = outbox.report(at(900));
        assert_eq!((after.small, after.sent_bytes), (None, 0));
        assert!((100_000..101_000).contains(&(before.large.unwrap().bytes - after.large.unwrap().bytes)));

        assert!(outbox.write(socket(&mut written, usize::MAX, &mut 1_000_000)).unwrap());
        assert_eq!(decoded(&written), [store(1, 200_000), store(4, 100_000)]);
        assert_eq!((outbox.report(at(901)).large, outbox.len()), (None, 0));
    }

    #[test]
    fn full_outbox_drops_and_counts_messages() {
        let mut outbox = Outbox::new(CLUSTER, 100_000, &Arc::default());
        for counter in 0..10 {
            outbox.push(&store(counter, 30_000), Instant::ZERO);
        }
        assert_eq!(outbox.dropped(), 7);
        assert!(outbox.report(Instant::ZERO).is_full);
        assert!(outbox.len() <= 100_000);
        outbox.clear();
        assert_eq!(outbox.len(), 0);
        assert_eq!(outbox.dropped(), 7, "clearing keeps the drop count");
        outbox.push(&control_message(), Instant::ZERO);
        let mut written = Vec::new();
        assert!(outbox.write(socket(&mut written, usize::MAX, &mut 1_000)).unwrap());
        assert_eq!(decoded(&written), [control_message()], "nothing queued before the clear is sent");
    }

    #[test]
    fn stalled_peers_share_one_budget_and_do_not_block_the_others() {
        let budget = Arc::default();
        let mut stalled: Vec<Outbox> = (0..100).map(|_| Outbox::new(CLUSTER, 1 << 20, &budget)).collect();
        let mut healthy = Outbox::new(CLUSTER, 1 << 20, &budget);
        let fill = |outbox: &mut Outbox| {
            while outbox.push(&store(1, 10_000), Instant::ZERO) > 0 {}
            outbox.len()
        };
        let total: usize = stalled.iter_mut().map(fill).sum();
        assert!((4 << 20..9 << 20).contains(&total), "{total}");
        assert!(
            healthy.push(&store(1, 500_000), Instant::ZERO) > 0,
            "an empty queue accepts a message larger than its share"
        );
        assert_eq!(healthy.push(&control_message(), Instant::ZERO), 0);

        // Bytes return to the budget when they are written, and when the connection or the peer is gone.
        for outbox in &mut stalled[..4] {
            assert!(outbox.write(|slices| Ok(slices[0].len())).unwrap());
        }
        stalled[4..50].iter_mut().for_each(Outbox::clear);
        stalled.truncate(50);
        healthy.clear();
        assert!(stalled[4..8].iter_mut().all(|outbox| fill(outbox) > 1_000_000));
    }
}
