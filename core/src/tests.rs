//! Example values for the golden bytes of the messages and rows of cluster versions 2 to 4.
//!
//! The files in `tests/golden` have a name and its bytes on each line. The word before the first dot is the section. Each
//! section has one test, next to its types if they are private. If a test fails, restore the encoding: never edit a line.

extern crate std;

use crate::io::message::{Body, ChainId, Message, Sender};
use crate::types::id::{
    Boot, ClusterId, Epoch, GroupId, Incarnation, Key, LogPosition, PartitionId, PartitionRef, RequestId,
};
use crate::types::row::Row;
use crate::types::time::Duration;
use crate::types::version::{Content, Expiry, Hlc, Record, Version};
use crate::wire;
use alloc::format;
use alloc::string::String;
use bytes::Bytes;

pub(crate) const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef);
pub(crate) const PARTITION: PartitionRef = PartitionRef::new(GroupId(1), PartitionId(300));
pub(crate) const CHAIN: ChainId = ChainId { group: PARTITION.group, partition: PARTITION.id, epoch: Epoch(9) };
pub(crate) const REQUEST: RequestId =
    RequestId { incarnation: Incarnation(0x1111), boot: Boot(2), counter: 77, slot: 0 };
pub(crate) const TIMEOUT: Duration = Duration::from_millis(800);
pub(crate) const VALUE: Bytes = Bytes::from_static(b"red");

/// Asserts that a section of the file has exactly these lines.
#[track_caller]
pub(crate) fn assert_golden<'a>(section: &str, examples: impl IntoIterator<Item = (&'a str, Bytes)>) {
    let read = |name| std::fs::read_to_string(format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let file = ["8616ce8.txt", "753466d5.txt", "c465294b.txt", "version4.txt"].map(read).concat();
    let is_in_section = |line: &&str| line.split('.').next() == Some(section);
    let golden: String = file.split_inclusive('\n').filter(is_in_section).collect();
    let encoded: String = examples.into_iter().map(|(name, bytes)| format!("{section}.{name} {bytes:x}\n")).collect();
    assert!(encoded == golden, "this build encodes\n{encoded}but the release encoded\n{golden}");
}

/// Returns the frame of a message, and asserts that it decodes to the same message. So must its JSON, which node
/// recordings hold.
pub(crate) fn frame(body: Body) -> Bytes {
    let message = message(body);
    assert_eq!(serde_json::from_str::<Message>(&serde_json::to_string(&message).unwrap()).unwrap(), message);
    let frame = wire::encode(CLUSTER, 0, &message).into_bytes();
    assert_eq!(wire::decode_whole(CLUSTER, frame.clone()), Ok(message));
    frame
}

/// Returns a row's key, followed by its value.
pub(crate) fn stored(row: &Row, value: &[u8]) -> Bytes {
    [&row.encode()[..], value].concat().into()
}

pub(crate) fn key() -> Key {
    Key::new(Bytes::from_static(b"apple")).unwrap()
}

pub(crate) fn version() -> Version {
    "1600000000000000000.n3.i2222.41".parse().unwrap()
}

pub(crate) fn record() -> Record {
    Record::versioned(version(), Content::Value(VALUE))
}

pub(crate) fn tombstone() -> Record {
    Record::versioned(version(), Content::Tombstone)
}

pub(crate) fn expiry() -> Expiry {
    Expiry { said: version().hlc, ends: Some(version().hlc.later_by(TIMEOUT)) }
}

pub(crate) fn message(body: Body) -> Message {
    let sender = Sender { incarnation: Incarnation(0x1111), boot: Boot(2), position: LogPosition(300) };
    Message { sender, clock: Hlc::from_ticks(1_700_000_000_000_000_000).unwrap(), epoch: Epoch(5), body }
}
