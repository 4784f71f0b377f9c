//! The output buffer of a connection: small replies are gathered in one buffer, and large values are kept as separate
//! chunks.
//!
//! A value of at least [`OWN_CHUNK_BYTES_MIN`] bytes is not copied. Its `Bytes` is queued between two parts of the
//! buffer, and the host writes all chunks with one `writev` ([`Buf::chunks_vectored`]).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::VecDeque;
use std::io::IoSlice;

/// Minimum size of a value that is written without copying. Below it, a copy is cheaper than another chunk.
pub(super) const OWN_CHUNK_BYTES_MIN: usize = 4_096;

/// A larger buffer is not kept for reuse, and is completed as a chunk instead of being reallocated.
const TAIL_BYTES_KEPT: usize = 128 << 10;

/// Bytes waiting to be written, in order.
#[derive(Debug, Default)]
pub struct Output {
    /// Completed chunks, oldest first.
    chunks: VecDeque<Bytes>,
    /// Total bytes in `chunks`.
    chunk_bytes: usize,
    /// The buffer being appended to. It follows all chunks.
    tail: BytesMut,
    /// Total bytes written so far.
    written: u64,
}

impl Output {
    /// Returns the number of unwritten bytes.
    pub fn len(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    /// Returns whether all output has been written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the total number of bytes written so far.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns the buffer to which small replies are appended.
    pub(super) fn tail(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    /// Appends `bytes`, by copying if it is small and as a separate chunk otherwise.
    pub(super) fn append(&mut self, bytes: Bytes) {
        if bytes.len() < OWN_CHUNK_BYTES_MIN {
            if self.tail.len() + bytes.len() > TAIL_BYTES_KEPT {
                let full = std::mem::take(&mut self.tail).freeze();
                self.push(full);
            }
            self.tail.put_slice(&bytes);
            return;
        }
        if !self.tail.is_empty() {
            let before = self.tail.split().freeze();
            self.push(before);
        }
        self.push(bytes);
    }

    /// Moves all bytes of `other` to the end of this output.
    pub(super) fn take_from(&mut self, other: &mut Self) {
        let Self { chunks, tail, .. } = std::mem::take(other);
        chunks.into_iter().chain([tail.freeze()]).for_each(|chunk| self.append(chunk));
    }

    /// Frees a large buffer once it has been written.
    pub(super) fn shrink(&mut self) {
        if self.is_empty() && self.tail.capacity() > TAIL_BYTES_KEPT {
            (self.tail, self.chunks) = Default::default();
        }
    }

    fn push(&mut self, chunk: Bytes) {
        self.chunk_bytes += chunk.len();
        self.chunks.push_back(chunk);
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.len()
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&self.tail[..], |chunk| &chunk[..])
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let tail = (!self.tail.is_empty()).then_some(&self.tail[..]);
        let pieces = self.chunks.iter().map(|chunk| &chunk[..]).chain(tail);
        let mut filled = 0;
        for (slice, piece) in slices.iter_mut().zip(pieces) {
            *slice = IoSlice::new(piece);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.len(), "cannot advance past the end of the output");
        self.written += count as u64;
        while let Some(front) = self.chunks.front_mut() {
            let step = count.min(front.len());
            front.advance(step);
            self.chunk_bytes -= step;
            count -= step;
            if !front.is_empty() {
                return;
            }
            self.chunks.pop_front();
        }
        if count == self.tail.len() {
            // `clear` keeps the allocation, whereas `advance` would shrink it.
            self.tail.clear();
        } else {
            self.tail.advance(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_stays_in_order_across_partial_writes() {
        for step in [1, 7, 4_096, 5_000, 100_000] {
            let mut output = Output::default();
            output.tail().put_slice(b"head ");
            output.append(Bytes::from(vec![b'v'; 5_000]));
            output.append(Bytes::from_static(b" small "));
            output.append(Bytes::from(vec![b'w'; 4_096]));
            output.tail().put_slice(b" tail");
            let total = 5 + 5_000 + 7 + 4_096 + 5;
            assert_eq!(output.len(), total);
            let mut written = Vec::new();
            while output.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 3];
                let filled = output.chunks_vectored(&mut slices);
                let offered: Vec<u8> = slices[..filled].iter().flat_map(|slice| slice.to_vec()).collect();
                let taken = step.min(offered.len());
                written.extend_from_slice(&offered[..taken]);
                output.advance(taken);
            }
            assert_eq!(written.len(), total);
            assert!(written.starts_with(b"head vvv"));
            assert!(written.ends_with(b"www tail"));
            assert!(output.is_empty());
        }
    }

    #[test]
    fn large_value_is_not_copied() {
        let value = Bytes::from(vec![1u8; OWN_CHUNK_BYTES_MIN]);
        let mut output = Output::default();
        output.append(value.clone());
        assert_eq!(output.chunk().as_ptr(), value.as_ptr());
        output.append(value.slice(1..));
        assert_eq!(output.tail().len(), OWN_CHUNK_BYTES_MIN - 1, "a value one byte below the threshold is copied");
    }
}
