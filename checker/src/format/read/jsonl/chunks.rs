//! Parallel parsing: splits the input into chunks at line boundaries and scans them on a thread pool.

use super::{Chunk, scan};
use crate::format::read::limits::ReadLimits;
use crate::format::read::{ReadError, text};
use rayon::prelude::*;
use std::io::{ErrorKind, Read};

/// Chunk size. One thread scans a chunk, so it should fit in that core's cache.
const CHUNK_BYTES: usize = 256 << 10;
/// Chunks per thread in each batch. Also the number of chunks scanned sequentially before the thread pool is started.
const CHUNKS_PER_THREAD: usize = 4;
/// Approximate maximum memory of a scanned chunk, before its contents are charged to the budget.
const CHUNK_MEMORY_BYTES: usize = 2 << 20;
/// Maximum line length. Ample for a 1 MiB value in base64.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Calls `each`, in input order, with every scanned chunk and the number of lines before it. Scans only as
/// much at a time as `limits` allow.
pub(crate) fn for_each_chunk(
    mut input: impl Read,
    limits: &ReadLimits,
    mut each: impl FnMut(&mut Chunk, u64) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    // Reuse the buffers for the whole file: faulting in fresh pages costs as much as scanning them.
    let mut buffers: Vec<(ChunkBuffer, Chunk)> = Vec::new();
    let mut rest = Vec::new();
    let (mut lines, mut chunks) = (0, 0);
    let mut ended = false;
    while !ended {
        let mut filled = 0;
        let batch_size = if chunks < CHUNKS_PER_THREAD { 1 } else { rayon::current_num_threads() * CHUNKS_PER_THREAD };
        let batch_size = batch_size.min(limits.max_chunks_in_flight(CHUNK_MEMORY_BYTES));
        while !ended && filled < batch_size {
            if filled == buffers.len() {
                buffers.push(Default::default());
            }
            ended = buffers[filled].0.fill(&mut input, &mut rest)?;
            limits.check_json_fits(buffers[filled].0.bytes(), 0)?;
            filled += 1;
        }
        chunks += filled;
        let filled = &mut buffers[..filled];
        if let [(text, chunk)] = filled {
            check_and_scan(text.bytes(), chunk);
        } else {
            filled.par_iter_mut().for_each(|(text, chunk)| check_and_scan(text.bytes(), chunk));
        }
        for (_, chunk) in filled {
            each(chunk, lines)?;
            if let Some((line, reason)) = chunk.error.take() {
                return Err(ReadError::at(lines + line, reason));
            }
            lines += chunk.lines;
        }
    }
    Ok(())
}

/// Scans a chunk. It ends with a line, so no character is split between two chunks.
fn check_and_scan(bytes: &[u8], chunk: &mut Chunk) {
    match text::find_invalid_utf8(bytes) {
        None => scan(bytes, chunk),
        error => *chunk = Chunk { error, ..Chunk::default() },
    }
}

/// A reusable buffer for the bytes of one chunk.
#[derive(Default)]
struct ChunkBuffer {
    buffer: Vec<u8>,
    filled: usize,
}

impl ChunkBuffer {
    fn bytes(&self) -> &[u8] {
        &self.buffer[..self.filled]
    }

    /// Fills the buffer with `rest` and further input up to a line boundary, and leaves the remainder in `rest`.
    /// Returns whether the input has ended.
    fn fill(&mut self, input: &mut impl Read, rest: &mut Vec<u8>) -> Result<bool, ReadError> {
        self.filled = 0;
        self.grow(rest.len() + CHUNK_BYTES);
        self.buffer[..rest.len()].copy_from_slice(rest);
        self.filled = rest.len();
        rest.clear();
        loop {
            let before = self.filled;
            while self.filled < self.buffer.len() {
                match input.read(&mut self.buffer[self.filled..]) {
                    Ok(0) => return Ok(true),
                    Ok(bytes) => self.filled += bytes,
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) => return Err(error.into()),
                }
            }
            if let Some(at) = self.buffer[before..].iter().rposition(|byte| *byte == b'\n') {
                self.filled = before + at + 1;
                rest.extend_from_slice(&self.buffer[self.filled..]);
                return Ok(false);
            }
            if self.filled > LINE_BYTES_MAX {
                return Err(ReadError::at(0, format!("a line is longer than {LINE_BYTES_MAX} bytes")));
            }
            self.grow(self.filled + CHUNK_BYTES);
        }
    }

    fn grow(&mut self, bytes: usize) {
        if self.buffer.is_empty() {
            // Zeroed pages cost nothing until they are touched.
            self.buffer = vec![0; bytes];
        } else if self.buffer.len() < bytes {
            self.buffer.resize(bytes, 0);
        }
    }
}
