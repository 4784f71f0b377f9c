//! What waits to be written to one peer, bounded in bytes, the urgent before the long.
//!
//! A post office with one van. Letters that keep the cluster together go first, then a tray of small ones, then
//! parcels; a parcel was cut into slices when it came in, and the van takes a tray, or a slice, or both if they are small.
//! So nothing urgent waits for more than 64 KiB, which is looked at with each load.
//!
//! State: the trays, the slices, and what the van holds (bytes that are being written and keep their order). When there
//! is no room a message is dropped and counted: sends may be lost, and whoever misses an answer asks again.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::{Buf, Bytes, BytesMut};
use quorate_core::io::message::Message;
use quorate_core::io::wire::{self, FRAME_BYTES_MAX, Frame, Heartbeat, Priority};
use quorate_core::types::id::ClusterId;

/// What is urgent never waits behind more than this, but for what is as urgent: half a millisecond on a link of 1 Gbit/s.
const AHEAD_BYTES_MAX: usize = FRAME_BYTES_MAX;

/// A tray that has reached this size takes no more small messages: with the last of them it is no larger than a frame may be.
const TRAY_BYTES: usize = AHEAD_BYTES_MAX - Priority::SMALL_BYTES_MAX - (1 << 10);

/// See the module's page.
#[derive(Debug)]
pub(super) struct Outbox {
    cluster: ClusterId,
    bytes_max: usize,
    control: BytesMut,
    small: VecDeque<BytesMut>,
    /// An emptied tray, for the next one.
    spare: BytesMut,
    bulk: VecDeque<Frame>,
    /// Bytes in `small` and `bulk`.
    queued_bytes: usize,
    /// Being written: these bytes, then this frame.
    active: BytesMut,
    active_frame: Option<Frame>,
    /// A frame had no room beside a tray: it goes next.
    frame_is_next: bool,
    stream: u32,
    /// Messages that found no room.
    dropped: u64,
}

impl Outbox {
    /// An empty one that holds at most `bytes_max` bytes.
    pub(super) fn new(cluster: ClusterId, bytes_max: usize) -> Self {
        Self {
            cluster,
            bytes_max,
            control: BytesMut::new(),
            small: VecDeque::new(),
            spare: BytesMut::new(),
            bulk: VecDeque::new(),
            queued_bytes: 0,
            active: BytesMut::new(),
            active_frame: None,
            frame_is_next: false,
            stream: 0,
            dropped: 0,
        }
    }

    /// It holds at most so many bytes from now on. What is in it stays.
    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Adds a message, or drops it when there is no room. Returns how many bytes it takes on the wire.
    pub(super) fn push(&mut self, message: &Message) -> usize {
        // Each message has a number of its own: what was pushed before a long one may be written between two slices of it.
        self.stream = self.stream.wrapping_add(1).max(1);
        let encoded = wire::encode(self.cluster, self.stream, message);
        let bytes = encoded.len();
        if self.len() + bytes > self.bytes_max {
            self.dropped += 1;
            return 0;
        }
        match encoded.priority() {
            Priority::Control => append(&mut self.control, encoded.chunks()),
            Priority::Small => {
                self.queued_bytes += bytes;
                if self.small.back().is_none_or(|tray| tray.len() >= TRAY_BYTES) {
                    self.small.push_back(std::mem::take(&mut self.spare));
                }
                // Copying a small value is cheaper than two more pieces for the kernel to walk.
                append(self.small.back_mut().expect("just made"), encoded.chunks());
            }
            Priority::Bulk => {
                self.queued_bytes += bytes;
                self.bulk.extend(encoded.into_frames());
            }
        }
        bytes
    }

    /// Adds a heartbeat. It goes first, and however much waits there is room for it.
    pub(super) fn push_heartbeat(&mut self, heartbeat: &Heartbeat) {
        // Of a peer that takes nothing they would gather, and the newest says all.
        if self.control.is_empty() {
            self.control.extend_from_slice(&heartbeat.encode(self.cluster));
        }
    }

    /// Bytes that wait.
    pub(super) fn len(&self) -> usize {
        let active_frame = self.active_frame.as_ref().map_or(0, Frame::len);
        self.control.len() + self.queued_bytes + self.active.len() + active_frame
    }

    /// Messages that found no room so far.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Forgets everything: the connection it was meant for is gone. What was half written must not be continued on
    /// another one.
    pub(super) fn clear(&mut self) {
        let before = std::mem::replace(self, Self::new(self.cluster, self.bytes_max));
        self.dropped = before.dropped;
    }

    /// Writes as much as `write` takes, most urgent first. `Ok(true)` when everything is out.
    ///
    /// # Errors
    /// Those of `write`, but for `WouldBlock`, which gives `Ok(false)`, and `Interrupted`, after which it goes on.
    pub(super) fn write(&mut self, mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>) -> io::Result<bool> {
        loop {
            self.load();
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
                Ok(written) => self.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Loads the van when it is empty: all that is urgent, and behind it a tray of small messages, a frame of a long one, or both.
    fn load(&mut self) {
        if !self.active.is_empty() || self.active_frame.is_some() {
            return;
        }
        let tray = if self.frame_is_next { None } else { self.small.pop_front() };
        if let Some(tray) = tray {
            self.queued_bytes -= tray.len();
            let emptied = std::mem::replace(&mut self.active, tray);
            self.spare = emptied;
        }
        let tray_bytes = self.active.len();
        let has_room = self.bulk.front().is_some_and(|frame| tray_bytes + frame.len() <= AHEAD_BYTES_MAX);
        self.active_frame = if has_room { self.bulk.pop_front() } else { None };
        let frame_bytes = self.active_frame.as_ref().map_or(0, Frame::len);
        self.queued_bytes -= frame_bytes;
        self.frame_is_next = self.active_frame.is_none() && !self.bulk.is_empty();
        assert!(tray_bytes + frame_bytes <= AHEAD_BYTES_MAX, "what is urgent waits for little");
        if !self.control.is_empty() {
            self.control.extend_from_slice(&self.active);
            self.active.clear();
            std::mem::swap(&mut self.active, &mut self.control);
        }
    }

    fn advance(&mut self, mut written: usize) {
        let step = written.min(self.active.len());
        written -= step;
        // `clear` keeps the memory for the next tray, where `advance` would give it up piece by piece.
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

fn append<'a>(buffer: &mut BytesMut, chunks: impl Iterator<Item = &'a Bytes>) {
    chunks.for_each(|chunk| buffer.extend_from_slice(chunk));
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::io::message::{Body, IdentityMessage, ReplicaRequest, Round, Route, Sender, StampRule};
    use quorate_core::io::wire::{Decoder, Limits};
    use quorate_core::types::id::{Boot, Epoch, Incarnation, Key, LogPosition, RequestId};
    use quorate_core::types::time::Duration;
    use quorate_core::types::version::{Content, Hlc, Record, Version};

    const CLUSTER: ClusterId = ClusterId(5);

    fn message(body: Body) -> Message {
        let sender = Sender { incarnation: Incarnation(1), boot: Boot(1), position: LogPosition(3) };
        Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body }
    }
    fn store(counter: u64, bytes: usize) -> Message {
        let version = Version { hlc: Hlc::from_ticks(counter).unwrap(), ..Version::ABSENT };
        let record = Record::stamped(version, Content::Value(vec![7; bytes].into()));
        let request = RequestId { incarnation: Incarnation(1), boot: Boot(1), counter, slot: 0 };
        message(Body::Replica(ReplicaRequest::Store {
            round: Round { request, phase: 1, epoch: Epoch(1) },
            within: Duration::from_millis(900),
            key: Key::new(Bytes::from_static(b"key")).unwrap(),
            record,
            stamp: StampRule::Fresh,
            keep_for: Vec::new(),
            route: Route::Direct,
        }))
    }
    fn stranger() -> Message {
        message(Body::Identity(IdentityMessage::Stranger { boot: Boot(9) }))
    }
    /// A socket that takes `per_call` bytes per call until `room` is used up.
    fn socket<'a>(
        taken: &'a mut Vec<u8>,
        per_call: usize,
        room: &'a mut usize,
    ) -> impl FnMut(&[IoSlice<'_>]) -> io::Result<usize> + 'a {
        move |slices| {
            if *room == 0 {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let offered = slices.iter().flat_map(|slice| slice.iter().copied());
            let before = taken.len();
            taken.extend(offered.take(per_call.min(*room)));
            let count = taken.len() - before;
            *room -= count;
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
    fn everything_arrives_whole_however_the_socket_cuts_it() {
        for per_call in [7, 5_000, 1 << 20] {
            let mut outbox = Outbox::new(CLUSTER, 16 << 20);
            let sent = [store(1, 10), store(2, 200_000), stranger(), store(3, 20_000), store(4, 0)];
            assert!(sent.iter().all(|message| outbox.push(message) > 0));
            let mut taken = Vec::new();
            while !outbox.write(socket(&mut taken, per_call, &mut 100_000)).unwrap() {}
            assert_eq!(outbox.len(), 0);
            let arrived = decoded(&taken);
            assert_eq!(arrived[0], stranger(), "control goes first");
            assert_eq!(arrived.len(), sent.len());
            assert!(sent.iter().all(|message| arrived.contains(message)));
        }
    }

    #[test]
    fn what_is_urgent_waits_for_one_frame_of_a_long_value_at_most() {
        let mut outbox = Outbox::new(CLUSTER, 16 << 20);
        outbox.push(&store(1, 1 << 20));
        let (mut taken, mut first) = (Vec::new(), 10);
        assert!(!outbox.write(socket(&mut taken, usize::MAX, &mut first)).unwrap(), "the socket is full at once");
        outbox.push(&stranger());
        outbox.push(&store(2, 100));
        while !outbox.write(socket(&mut taken, usize::MAX, &mut 1_000)).unwrap() {}
        let arrived = decoded(&taken);
        assert_eq!(arrived, [stranger(), store(2, 100), store(1, 1 << 20)]);
        let small_at = taken.windows(100).position(|window| window == [7; 100]);
        assert!(small_at.is_some(), "the values are there");
        let mut decoder = Decoder::new(CLUSTER, Limits::default());
        let mut early = BytesMut::from(&taken[..FRAME_BYTES_MAX + 1_000]);
        assert_eq!(decoder.next(&mut early), Ok(Some(stranger())), "within a frame of where it was sent");
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(60))]

        /// Whatever waits and however slowly the peer reads: behind the bytes that were taken when something urgent came there are
        /// 64 KiB at most before it, and all else arrives too.
        #[test]
        fn what_is_urgent_waits_behind_64_kib_at_most(
            sizes in proptest::collection::vec(proptest::prop_oneof![0usize..300, 300usize..17_000, 17_000usize..200_000], 1..60),
            taken_before in 0usize..400_000,
        ) {
            let mut outbox = Outbox::new(CLUSTER, 64 << 20);
            for (counter, bytes) in sizes.iter().enumerate() {
                outbox.push(&store(counter as u64 + 1, *bytes));
            }
            let (mut taken, mut room) = (Vec::new(), taken_before);
            let _ = outbox.write(socket(&mut taken, usize::MAX, &mut room)).unwrap();
            let before = taken.len();
            let encoded = wire::encode(CLUSTER, outbox.stream + 1, &stranger()).into_bytes();
            let urgent = outbox.push(&stranger());
            while !outbox.write(socket(&mut taken, usize::MAX, &mut 50_000)).unwrap() {}
            let at = taken.windows(urgent).position(|window| *window == encoded[..]).expect("it is there");
            proptest::prop_assert!(at <= before + AHEAD_BYTES_MAX, "{} bytes went first", at - before);
            proptest::prop_assert_eq!(decoded(&taken).len(), sizes.len() + 1);
        }
    }

    #[test]
    fn a_full_outbox_drops_and_counts() {
        let mut outbox = Outbox::new(CLUSTER, 100_000);
        for counter in 0..10 {
            outbox.push(&store(counter, 30_000));
        }
        assert_eq!(outbox.dropped(), 7);
        assert!(outbox.len() <= 100_000);
        outbox.clear();
        assert_eq!(outbox.len(), 0);
        assert_eq!(outbox.dropped(), 7, "what was lost stays counted");
        outbox.push(&stranger());
        let mut taken = Vec::new();
        assert!(outbox.write(socket(&mut taken, usize::MAX, &mut 1_000)).unwrap());
        assert_eq!(decoded(&taken), [stranger()], "nothing of before");
    }
}
