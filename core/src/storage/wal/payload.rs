//! The bytes of the records that wait for a batch. Short ones are encoded into one buffer, and long values are shared.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// A longer value is shared with the log. Copying a shorter one costs less than another chunk.
const COPIED_BYTES_MAX: usize = 256;
/// The buffer grows by at least this much, once it has no room for a typical record.
const RESERVED_BYTES: usize = 4 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Payload {
    chunks: VecDeque<Bytes>,
    /// The bytes that follow the chunks. A record may only append to it.
    pub(crate) buffer: BytesMut,
}

impl Payload {
    /// Appends the record that `write` produces, and returns its length and its checksum.
    pub(super) fn append(&mut self, write: impl FnOnce(&mut Self)) -> (u64, u32) {
        if self.buffer.capacity() - self.buffer.len() < COPIED_BYTES_MAX {
            self.buffer.reserve(RESERVED_BYTES);
        }
        let first_chunk = self.chunks.len();
        let mut offset = self.buffer.len();
        write(self);

        // The earlier bytes of the buffer are at the start of the first part.
        let parts = (first_chunk..self.chunks.len()).map(|at| &self.chunks[at][..]).chain([&self.buffer[..]]);
        parts.fold((0, 0), |(bytes, checksum), part| {
            let part = &part[core::mem::take(&mut offset)..];
            (bytes + part.len() as u64, crc32c::crc32c_append(checksum, part))
        })
    }

    pub(crate) fn put_value(&mut self, value: &Bytes) {
        if value.len() > COPIED_BYTES_MAX { self.share(value) } else { self.buffer.extend_from_slice(value) }
    }

    pub(super) fn share(&mut self, chunk: &Bytes) {
        self.close_buffer();
        self.chunks.push_back(chunk.clone());
    }

    /// Moves the first `bytes` to `out`.
    pub(super) fn take(&mut self, mut bytes: usize, out: &mut Vec<Bytes>) {
        self.close_buffer();
        while let Some(mut chunk) = self.chunks.pop_front() {
            if chunk.len() > bytes {
                out.push(chunk.split_to(bytes));
                return self.chunks.push_front(chunk);
            }
            bytes -= chunk.len();
            out.push(chunk);
        }
    }

    fn close_buffer(&mut self) {
        if !self.buffer.is_empty() {
            self.chunks.push_back(self.buffer.split().freeze());
        }
    }

    #[cfg(test)]
    pub(crate) fn into_bytes(mut self) -> Bytes {
        self.close_buffer();
        self.chunks.make_contiguous().concat().into()
    }
}
