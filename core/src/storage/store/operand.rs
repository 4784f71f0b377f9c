//! Encoding of a storage operation as one log record. Integers are little-endian, except in ranges.
//!
//! ```text
//! record   one or more steps
//! step     1 | row | length u32 | record                     merge
//!          2 | row | length u32 | bytes                      put
//!          3 | row                                           delete
//!          4 | range | bytes_max u32 | 0, or 1 and a key     delete range
//!          5 | length u32 | a `Fact`, postcard               fact
//!          6 | row | values_max u16 | bytes_max u32 | length u32 | context | length u32 | record
//!                                                            mint (assign a dot)
//!          7 | same as 6                                     mint on a fallback replica
//!          8 | range | by u64 | bytes_max u32                expire
//!          9 | range | after u64 | up_to u64                 settle
//!          10 | length u32 | a `WrittenOff`, postcard        write off
//!          11 | length u32 | a `Restored`, postcard          restore
//! row      range | key
//! range    kind u8 | group u16 | partition u16, big-endian
//! key      length u16 | bytes
//! ```
//!
//! A purge and a backfill are logged as a put and a range deletion; see `stored/step.rs`.
//!
//! Each record is labelled with a row kind, group and partition, so that recovery can report what a corrupt record
//! contained. A record that touches any node-local row is labelled as node-local, because that is the more serious
//! loss.

use crate::io::storage_op::{Fact, Step};
use crate::storage::wal::Log;
use crate::storage::wal::payload::Payload;
use crate::stored;
use crate::types::id::{LogPosition, PartitionRef};
use crate::types::non_empty::NonEmpty;
use crate::types::row::{Label, Row, RowKind, RowRange};
use crate::types::version::{CausalContext, Expiry, Hlc, Put, Record, VersionedValue};
use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes, BytesMut};

const MERGE: u8 = 1;
const PUT: u8 = 2;
const DELETE: u8 = 3;
const DELETE_RANGE: u8 = 4;
const FACT: u8 = 5;
const MINT: u8 = 6;
const MINT_ALONE: u8 = 7;
const EXPIRE: u8 = 8;
const SETTLE: u8 = 9;
const WRITE_OFF: u8 = 10;
const RESTORE: u8 = 11;

/// Appends an operation to the log.
///
/// # Panics
/// Panics if the steps span two partitions, or if a step does not match the kind of its row.
pub(super) fn append(log: &mut Log, steps: &NonEmpty<Step>) -> LogPosition {
    log.append_with(label(steps).number(), |payload| write(steps, payload))
}

fn write(steps: &NonEmpty<Step>, payload: &mut Payload) {
    for step in steps.iter() {
        if let Some(tail) = encode(step, &mut payload.buffer) {
            payload.put_value(&tail);
        }
    }
}

fn label(steps: &NonEmpty<Step>) -> Label {
    let mut label = steps.first.range();
    for step in steps.iter() {
        match step {
            Step::Merge { row, .. } | Step::AssignDot { row, .. } => {
                assert!(row.range.kind.holds_records(), "merges apply only to rows that hold records");
            }
            Step::Put { row, .. } => {
                assert!(!row.range.kind.holds_records(), "a row that holds records must be merged, not put")
            }
            Step::Purge { row, .. } => assert!(row.range.kind == RowKind::Data, "only data rows are purged"),
            Step::Expire { range, .. } => assert!(range.kind == RowKind::Data, "only data rows expire"),
            Step::Settle { range, .. } => assert!(range.kind == RowKind::Chain, "only chain rows hold updates"),
            Step::Delete { .. }
            | Step::DeleteRange { .. }
            | Step::Fact(_)
            | Step::WriteOff(_)
            | Step::Backfill(_)
            | Step::Restore(_) => {}
        }
    }
    assert!(
        !steps.more.iter().any(|step| matches!(step, Step::WriteOff(_) | Step::Restore(_))),
        "a write-off or a restore must be the first step, so that the other steps can read the remaining rows"
    );
    for range in steps.more.iter().map(Step::range) {
        if range.kind.is_own() {
            label = range;
        } else if !label.kind.is_own() {
            let is_same =
                PartitionRef::new(range.group, range.partition) == PartitionRef::new(label.group, label.partition);
            assert!(is_same, "the steps of an operation must be in one partition");
        }
    }
    Label(label)
}

/// Appends a step except for its trailing value, which it returns.
fn encode<'a>(step: &'a Step, out: &mut BytesMut) -> Option<Cow<'a, Bytes>> {
    let mut tail = None;
    match step {
        Step::Purge { .. } | Step::Backfill(_) => {
            tail = encode(&step.sealed(), out).map(|value| Cow::Owned(value.into_owned()))
        }
        Step::Merge { row, record } => {
            put_step_header(out, MERGE, row);
            out.extend_from_slice(&(record.encoded_bytes() as u32).to_le_bytes());
            tail = record.put_head(out).map(Cow::Borrowed);
        }
        Step::AssignDot { row, put } => {
            let Put { version, content, ends, seen, values_max, bytes_max, is_alone } = &**put;
            put_step_header(out, if *is_alone { MINT_ALONE } else { MINT }, row);
            out.put_u16_le(*values_max);
            out.put_u32_le(*bytes_max);
            let context = CausalContext::of(seen.clone()).to_bytes();
            out.put_u32_le(context.len() as u32);
            out.put_slice(&context);
            // Encode the version and content as a plain last-write-wins record.
            let expiry = ends.map(|ends| Expiry { said: version.hlc, ends: Some(ends) });
            let record = Record::versioned(*version, content.clone()).with_expiry(expiry);
            out.put_u32_le(record.encoded_bytes() as u32);
            tail = record.put_head(out).cloned().map(Cow::Owned);
        }
        Step::Put { row, value } => {
            put_step_header(out, PUT, row);
            out.put_u32_le(value.len() as u32);
            tail = Some(Cow::Borrowed(value));
        }
        Step::Delete { row } => put_step_header(out, DELETE, row),
        Step::DeleteRange { range, after, bytes_max } => {
            out.put_u8(DELETE_RANGE);
            out.put_slice(&range.encode());
            out.put_u32_le(*bytes_max);
            out.put_u8(after.is_some().into());
            if let Some(key) = after {
                put_key(out, key);
            }
        }
        Step::Expire { range, by, bytes_max } => {
            out.put_u8(EXPIRE);
            out.put_slice(&range.encode());
            out.put_u64_le(by.as_ticks());
            out.put_u32_le(*bytes_max);
        }
        Step::Settle { range, after, up_to } => {
            out.put_u8(SETTLE);
            out.put_slice(&range.encode());
            out.put_u64_le(*after);
            out.put_u64_le(*up_to);
        }
        Step::Fact(fact) => {
            let fact = fact.encode();
            out.put_u8(FACT);
            out.put_u32_le(fact.len() as u32);
            tail = Some(Cow::Owned(fact));
        }
        Step::WriteOff(written_off) => {
            let written_off = postcard::to_vec(written_off).expect("serializing plain data cannot fail");
            out.put_u8(WRITE_OFF);
            out.put_u32_le(written_off.len() as u32);
            tail = Some(Cow::Owned(written_off.into()));
        }
        Step::Restore(restored) => {
            let restored = crate::types::codec::encode(restored);
            out.put_u8(RESTORE);
            out.put_u32_le(restored.len() as u32);
            tail = Some(Cow::Owned(restored));
        }
    }
    tail
}

fn put_step_header(out: &mut BytesMut, kind: u8, row: &Row) {
    let mut header = [kind; 1 + RowRange::ENCODED_BYTES];
    header[1..].copy_from_slice(&row.range.encode());
    out.extend_from_slice(&header);
    put_key(out, &row.key);
}

fn put_key(out: &mut BytesMut, key: &Bytes) {
    assert!(key.len() <= Row::KEY_BYTES_MAX, "row keys have a bounded length");
    out.extend_from_slice(&(key.len() as u16).to_le_bytes());
    out.extend_from_slice(key);
}

/// Decodes a log record. Returns `None` if the format is not recognized.
pub(super) fn decode(mut bytes: Bytes) -> Option<NonEmpty<Step>> {
    let mut steps = Vec::new();
    while !bytes.is_empty() {
        steps.push(stored::open_step(decode_step(&mut bytes)?));
    }
    NonEmpty::of(steps)
}

fn decode_step(bytes: &mut Bytes) -> Option<Step> {
    let kind = bytes.try_get_u8().ok()?;
    Some(match kind {
        MERGE => {
            let row = take_row(bytes)?;
            // Copy the value, because it outlives the read buffer.
            Step::Merge { row, record: Record::decode(take_value(bytes)?)?.detached(usize::MAX) }
        }
        MINT | MINT_ALONE => {
            let row = take_row(bytes)?;
            let (values_max, bytes_max) = (bytes.try_get_u16_le().ok()?, bytes.try_get_u32_le().ok()?);
            let seen = CausalContext::from_bytes(&take_value(bytes)?).ok()?.summary().clone();
            let record = Record::decode(take_value(bytes)?)?.detached(usize::MAX);
            let Record::Stamped(VersionedValue { version, content, expiry }) = record else { return None };
            let ends = expiry.and_then(|expiry| expiry.ends);
            let put = Put { version, content, ends, seen, values_max, bytes_max, is_alone: kind == MINT_ALONE };
            Step::AssignDot { row, put: Box::new(put) }
        }
        PUT => Step::Put { row: take_row(bytes)?, value: Bytes::copy_from_slice(&take_value(bytes)?) },
        DELETE => Step::Delete { row: take_row(bytes)? },
        DELETE_RANGE => {
            let range = take_range(bytes)?;
            let bytes_max = bytes.try_get_u32_le().ok()?;
            let after = match bytes.try_get_u8().ok()? {
                0 => None,
                1 => Some(take_key(bytes)?),
                _ => return None,
            };
            Step::DeleteRange { range, after, bytes_max }
        }
        EXPIRE => {
            let (range, by) = (take_range(bytes)?, Hlc::from_ticks(bytes.try_get_u64_le().ok()?)?);
            Step::Expire { range, by, bytes_max: bytes.try_get_u32_le().ok()? }
        }
        SETTLE => {
            let range = take_range(bytes)?;
            Step::Settle { range, after: bytes.try_get_u64_le().ok()?, up_to: bytes.try_get_u64_le().ok()? }
        }
        FACT => Step::Fact(Box::new(Fact::decode(&take_value(bytes)?)?)),
        WRITE_OFF => Step::WriteOff(Box::new(postcard::from_bytes(&take_value(bytes)?).ok()?)),
        RESTORE => Step::Restore(Box::new(postcard::from_bytes(&take_value(bytes)?).ok()?)),
        _ => return None,
    })
}

fn take_row(bytes: &mut Bytes) -> Option<Row> {
    Some(take_range(bytes)?.row(take_key(bytes)?))
}

fn take_range(bytes: &mut Bytes) -> Option<RowRange> {
    RowRange::decode(take(bytes, RowRange::ENCODED_BYTES)?[..].try_into().ok()?)
}

fn take_key(bytes: &mut Bytes) -> Option<Bytes> {
    let length = usize::from(bytes.try_get_u16_le().ok()?);
    let key = take(bytes, length).filter(|key| key.len() <= Row::KEY_BYTES_MAX)?;
    Some(Bytes::copy_from_slice(&key))
}

fn take_value(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32_le().ok()? as usize;
    take(bytes, length)
}

fn take(bytes: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::storage_op::{Restored, WrittenOff};
    use crate::types::id::{Boot, GroupId, PartitionId};
    use crate::types::span::Span;
    use crate::types::version::{Content, Summary, Version};
    use alloc::vec;

    fn range_of_kind(kind: RowKind) -> RowRange {
        RowRange { kind, group: GroupId(3), partition: PartitionId(7) }
    }
    fn all_steps() -> Vec<Step> {
        let key = Bytes::from_static(b"k");
        let version: Version = "17.n2.i9.4".parse().unwrap();
        let record = |content| Record::versioned(version, content);
        let mint = |content: Content, seen| Step::AssignDot {
            row: range_of_kind(RowKind::Data).row(key.clone()),
            put: Box::new(Put {
                version,
                is_alone: content == Content::Tombstone,
                ends: (content != Content::Tombstone).then_some(version.hlc),
                content,
                seen,
                values_max: 9,
                bytes_max: 99,
            }),
        };
        vec![
            Step::Merge {
                row: range_of_kind(RowKind::Data).row(key.clone()),
                record: record(Content::Value(key.clone())),
            },
            Step::Merge { row: range_of_kind(RowKind::Hint).row(key.clone()), record: record(Content::Tombstone) },
            Step::Put { row: range_of_kind(RowKind::Expiry).row(Bytes::new()), value: key.clone() },
            mint(Content::Tombstone, Summary::ABSENT),
            mint(Content::Value(key.clone()), Summary::of_event("12.n3.i9.4".parse().unwrap())),
            Step::Delete { row: range_of_kind(RowKind::Data).row(key.clone()) },
            Step::DeleteRange { range: range_of_kind(RowKind::Data), after: None, bytes_max: 5 },
            Step::DeleteRange { range: range_of_kind(RowKind::Data), after: Some(key), bytes_max: 5 },
            Step::Expire { range: range_of_kind(RowKind::Data), by: version.hlc, bytes_max: 5 },
            Step::Settle { range: range_of_kind(RowKind::Chain), after: 5, up_to: 7 },
            Step::Fact(Box::new(Fact::Boot(Boot(4)))),
            Step::WriteOff(Box::new(WrittenOff {
                up_to: 3,
                partitions: vec![(GroupId(1), PartitionId(2))],
                is_all: true,
            })),
            restore(),
        ]
    }
    fn restore() -> Step {
        let span = Span { range: range_of_kind(RowKind::Data), from: "a".into(), to: Some("b".into()) };
        Step::Restore(Box::new(Restored { up_to: 300, span }))
    }
    fn bytes_of(steps: &NonEmpty<Step>) -> Bytes {
        let mut payload = Payload::default();
        write(steps, &mut payload);
        payload.into_bytes()
    }

    #[test]
    fn steps_round_trip_and_truncated_records_do_not() {
        let together = NonEmpty::of(all_steps()).unwrap();
        let alone = all_steps().into_iter().map(NonEmpty::one);
        for steps in alone.chain([together]) {
            let bytes = bytes_of(&steps);
            assert_eq!(decode(bytes.clone()), Some(steps.clone()));
            for length in 0..bytes.len() {
                // A prefix may decode to complete steps, but never to all of them.
                let count = decode(bytes.slice(..length)).map_or(0, |steps| steps.count());
                assert!(count < steps.count(), "{length} of {} bytes", bytes.len());
            }
        }
        assert_eq!(decode(Bytes::new()), None);
        assert_eq!(decode(Bytes::from_static(&[9])), None);
    }

    #[test]
    fn label_names_partition_unless_record_has_node_local_rows() {
        let steps = |from: usize, to: usize| NonEmpty::of(all_steps()[from..to].to_vec()).unwrap();
        assert_eq!(label(&steps(0, 10)), Label(range_of_kind(RowKind::Data)));
        assert_eq!(label(&steps(2, 4)), Label(range_of_kind(RowKind::Expiry)));
        assert_eq!(label(&steps(0, 11)), Label(RowRange::own(RowKind::Fact)));
        assert_eq!(label(&steps(10, 11)), Label(RowRange::own(RowKind::Fact)));
    }

    #[test]
    #[should_panic(expected = "in one partition")]
    fn operation_spanning_two_partitions_panics() {
        let other_partition = RowRange { partition: PartitionId(8), ..range_of_kind(RowKind::Data) };
        let more = vec![Step::Delete { row: other_partition.row(Bytes::new()) }];
        label(&NonEmpty { more, ..NonEmpty::one(all_steps()[0].clone()) });
    }

    #[test]
    fn steps_of_cluster_version_2_have_golden_bytes() {
        use crate::io::storage_op::Backfill;
        use crate::tests::{PARTITION, assert_golden, key, record, tombstone};

        let row = Row::data(PARTITION.group, PARTITION.id, key());
        let steps = [
            ("purge_tombstone", Step::Purge { row: row.clone(), expected: tombstone() }),
            ("purge_value", Step::Purge { row, expected: record() }),
            ("backfill", Step::Backfill(Backfill { partition: PARTITION, seed: Some(300), bytes_max: 1 << 20 })),
            ("backfill_chain", Step::Backfill(Backfill { partition: PARTITION, seed: None, bytes_max: 1 << 20 })),
        ];
        assert_golden("step", steps.map(|(name, step)| (name, bytes_of(&NonEmpty::one(step)))));
    }

    #[test]
    fn restore_step_has_golden_bytes() {
        crate::tests::assert_golden("restore", [("step", bytes_of(&NonEmpty::one(restore())))]);
    }
}
