//! Follows the commands and replies on one connection, and tells when each has arrived whole.

use std::collections::VecDeque;

use quorate_client::internal::connection::Reply;
use redis_protocol::resp3::types::OwnedFrame as Resp3;
use redis_protocol::{resp2, resp3};

/// The position of a call in the journal, and that of one of its attempts.
pub(super) type AttemptId = (usize, usize);

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct Direction {
    /// The bytes of a frame that is not complete yet.
    partial: Vec<u8>,
    /// Set once the bytes have made no sense. Nothing more is then known.
    is_garbled: bool,
    written: usize,
    arrived: usize,
    /// The frames in flight that belong to a call, each with the position of its end.
    in_flight: VecDeque<(usize, AttemptId)>,
}

impl Direction {
    /// Takes the bytes of a write. `identify` gets each frame that they complete, and returns its attempt, if any.
    pub(super) fn on_write(&mut self, bytes: &[u8], mut identify: impl FnMut(Reply) -> Option<AttemptId>) {
        if self.is_garbled {
            return;
        }
        self.partial.extend_from_slice(bytes);
        let mut used = 0;
        while used < self.partial.len() {
            let decoded = decode(&self.partial[used..]);
            self.is_garbled = decoded.is_err();
            let Ok(Some((frame, length))) = decoded else { break };
            used += length;
            self.in_flight.extend(identify(frame).map(|attempt| (self.written + used, attempt)));
        }
        self.partial.drain(..used);
        self.written += used;
    }

    /// Returns the attempts whose frames these bytes complete.
    pub(super) fn on_arrival(&mut self, bytes: usize) -> Vec<AttemptId> {
        self.arrived += bytes;
        let complete = self.in_flight.iter().take_while(|(end, _)| *end <= self.arrived).count();
        self.in_flight.drain(..complete).map(|(_, attempt)| attempt).collect()
    }

    pub(super) fn in_flight(&self) -> impl Iterator<Item = AttemptId> + '_ {
        self.in_flight.iter().map(|(_, attempt)| *attempt)
    }
}

/// Returns the first frame and its length, or `None` if it is incomplete. An inline command becomes an array.
fn decode(bytes: &[u8]) -> Result<Option<(Reply, usize)>, ()> {
    if bytes[0].is_ascii_alphabetic() {
        let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let words = bytes[..end].split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        return Ok(Some((Reply::Array(words.map(|word| Reply::BulkString(word.to_vec())).collect()), end + 1)));
    }
    resp2::decode::decode(bytes).or_else(|_| {
        let decoded = resp3::decode::complete::decode(bytes).map_err(drop)?;
        Ok(decoded.map(|(frame, length)| (to_resp2(frame), length)))
    })
}

fn to_resp2(frame: Resp3) -> Reply {
    match frame {
        Resp3::BlobString { data, .. } | Resp3::SimpleString { data, .. } | Resp3::VerbatimString { data, .. } => {
            Reply::BulkString(data)
        }
        Resp3::SimpleError { data, .. } => Reply::Error(data),
        Resp3::Number { data, .. } => Reply::Integer(data),
        Resp3::Array { data, .. } => Reply::Array(data.into_iter().map(to_resp2).collect()),
        Resp3::Null => Reply::Null,
        // The decoder does not keep the order of a map or a set.
        _ => Reply::SimpleString("…".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_arrives_with_its_last_byte_however_it_is_split() {
        let frames = ["*1\r\n$4\r\nPING\r\n", "GET k\r\n", "%1\r\n+a\r\n_\r\n", "$-1\r\n"];
        for piece in 1..20 {
            let (mut direction, mut count) = (Direction::default(), 0..);
            for bytes in frames.concat().as_bytes().chunks(piece) {
                direction.on_write(bytes, |_| Some((count.next()?, 0)));
            }
            for (call, frame) in frames.iter().enumerate() {
                assert_eq!(direction.on_arrival(frame.len() - 1), []);
                assert_eq!(direction.on_arrival(1), [(call, 0)]);
            }
        }
    }
}
