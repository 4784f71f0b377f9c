//! The record of all writes on the clients' connections. Two runs of a deterministic test have the same one.

use bytes::Bytes;
use quorate_traces::Seconds;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The bytes that a report shows of a write, on either side of the first difference.
const SHOWN_BYTES: usize = 60;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Client,
    Node,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) at: u64,
    pub(crate) node: usize,
    pub(crate) by: Side,
    pub(crate) bytes: Bytes,
}

impl Side {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Client => Self::Node,
            Self::Node => Self::Client,
        }
    }
}

pub(crate) fn digest(traffic: &[Write]) -> u64 {
    traffic.iter().fold(0, |digest, write| xxh3_64_with_seed(&write.bytes, digest ^ write.at))
}

/// Describes the first write in which two runs differ.
pub(crate) fn first_difference(first: &[Write], second: &[Write]) -> Option<String> {
    let index = (0..first.len().max(second.len())).find(|index| first.get(*index) != second.get(*index))?;
    let equal_bytes = first
        .get(index)
        .zip(second.get(index))
        .map_or(0, |(one, other)| one.bytes.iter().zip(&other.bytes).take_while(|(one, other)| one == other).count());

    let describe = |traffic: &[Write]| {
        let Some(Write { at, node, by, bytes }) = traffic.get(index) else { return "nothing more".to_owned() };
        let shown = &bytes[equal_bytes.saturating_sub(SHOWN_BYTES)..bytes.len().min(equal_bytes + SHOWN_BYTES)];
        let direction = if *by == Side::Client { "to" } else { "from" };
        format!("{} {direction} n{}: {}", Seconds(*at), node + 1, shown.escape_ascii())
    };
    Some(format!("first run   {}\nsecond run  {}", describe(first), describe(second)))
}
