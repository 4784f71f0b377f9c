//! Reads the plan, event count and digest from a format 1 snapshot (releases 303aaef and c59d46f).
//!
//! ```text
//! "QSNAP" 00 00 01 | length: u32 | (core, hash of core) | xxh3 of the state: u64 | state
//! state: plan as a JSON string | ... | digest | events | deliveries (303aaef only) | checkpoints
//! ```
//!
//! The state is postcard, which cannot skip values of unknown types. The plan is its first field, and the other fields
//! that we need are its last, so we read those backwards and never decode the middle.
//!
//! Format 1 has no list of edits. Added faults and directives are in its plan; any other edit is lost, and the re-run
//! then has a different digest.

use super::{Header, SnapshotError, verify_checksum};
use quorate_traces::Plan;
use quorate_traces::internal::Json;

pub(super) const MAGIC: &[u8; 8] = b"QSNAP\x00\x00\x01";

/// A checkpoint is a varint and then a string of 18 bytes: `q:` and 16 hexadecimal digits.
const CHECKPOINT_DIGEST_PREFIX: &[u8] = b"\x12q:";
const CHECKPOINT_DIGEST_DIGITS: usize = 16;

/// Reads the bytes that follow [`MAGIC`].
pub(super) fn read_header(bytes: &[u8]) -> Result<Header, SnapshotError> {
    let (length, rest) = bytes.split_first_chunk().ok_or(SnapshotError::Damaged)?;
    let (writer, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or(SnapshotError::Damaged)?;
    let core: String = postcard::from_bytes(writer).map_err(|_| SnapshotError::Damaged)?;
    let (plan, rest) = postcard::take_from_bytes(verify_checksum(rest)?).map_err(|_| SnapshotError::Damaged)?;
    match (Plan::from_json(plan), read_events_and_digest(rest)) {
        (Ok(plan), Some((events, digest))) => Ok(Header { core, events, digest, plan, edits: Vec::new() }),
        (Err(_), _) | (_, None) => Err(SnapshotError::OtherBuild { core }),
    }
}

fn read_events_and_digest(mut state: &[u8]) -> Option<(u64, u64)> {
    let mut checkpoints = 0;
    while let Some(rest) = strip_checkpoint_digest(state) {
        state = rest;
        pop_varint(&mut state)?;
        checkpoints += 1;
    }
    if pop_varint(&mut state)? != checkpoints {
        return None;
    }
    // The releases differ by one counter. A counter fits in 32 bits; a digest does so once in four billion snapshots.
    let (last, second_last) = (pop_varint(&mut state)?, pop_varint(&mut state)?);
    if second_last > u64::from(u32::MAX) {
        Some((last, second_last))
    } else {
        Some((second_last, pop_varint(&mut state)?))
    }
}

fn strip_checkpoint_digest(bytes: &[u8]) -> Option<&[u8]> {
    let (rest, digits) = bytes.split_last_chunk::<CHECKPOINT_DIGEST_DIGITS>()?;
    rest.strip_suffix(CHECKPOINT_DIGEST_PREFIX).filter(|_| digits.iter().all(u8::is_ascii_hexdigit))
}

/// Removes a varint from the end. Only its last byte has the high bit clear, and so has the last byte of every value that
/// precedes a varint read here.
fn pop_varint(bytes: &mut &[u8]) -> Option<u64> {
    let (_, before_last) = bytes.split_last()?;
    let start = before_last.iter().rposition(|byte| byte & 0x80 == 0)? + 1;
    let (rest, varint) = bytes.split_at(start);
    *bytes = rest;
    postcard::from_bytes(varint).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_and_digest_are_found_in_the_layouts_of_both_releases() {
        let digest = 0x9f3a_0123_4567_89ab_u64;
        for events in [0_u64, 127, 128, 1_024, 300_000] {
            let checkpoints: Vec<_> =
                (1..=events / 1_024).map(|index| (index * 1_024, format!("q:{:016x}", digest ^ index))).collect();
            let of_303aaef = postcard::to_vec(&(300_u64, digest, events, events / 2, &checkpoints)).unwrap();
            let of_c59d46f = postcard::to_vec(&(true, digest, events, &checkpoints)).unwrap();
            assert_eq!(read_events_and_digest(&of_303aaef), Some((events, digest)));
            assert_eq!(read_events_and_digest(&of_c59d46f), Some((events, digest)));
        }
    }

    #[test]
    fn state_with_unknown_trailer_is_rejected() {
        for state in [&b""[..], b"\x00", b"\x01\x02\x03\x04", b"\x00\x01\x02\x80"] {
            assert_eq!(read_events_and_digest(state), None, "{state:?}");
        }
    }
}
