//! A long input in pieces that end with their lines, scanned on several threads.

use super::{Chunk, scan};
use crate::format::read::ReadError;
use rayon::prelude::*;
use std::io::{ErrorKind, Read};

/// Scanned by one thread at a time, and small enough to lie in its cache.
const CHUNK_BYTES: usize = 256 << 10;
/// So many chunks are read by one thread before others are even started, and so many are given to each at a time.
const CHUNKS_EACH: usize = 4;
/// What one of them takes at most about, once it is scanned and before what it holds is counted.
pub(crate) const CHUNK_ROOM: usize = 2 << 20;
/// A line longer than this is refused: more than a 1 MiB value in base64 needs.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Calls `each` with the scanned chunks, in order, and the number of the lines before each; so many at most are scanned at
/// a time.
pub(crate) fn for_each_chunk(
    mut input: impl Read,
    at_once_max: usize,
    mut each: impl FnMut(&mut Chunk, u64) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    // Bytes and lines have their places for the whole file: fresh pages cost as much as scanning what is on them.
    let mut places: Vec<(Text, Chunk)> = Vec::new();
    let mut rest = Vec::new();
    let (mut lines, mut chunks) = (0, 0);
    let mut ended = false;
    while !ended {
        let mut filled = 0;
        let at_once = if chunks < CHUNKS_EACH { 1 } else { rayon::current_num_threads() * CHUNKS_EACH };
        let at_once = at_once.min(at_once_max);
        while !ended && filled < at_once {
            if filled == places.len() {
                places.push(Default::default());
            }
            ended = places[filled].0.fill(&mut input, &mut rest)?;
            filled += 1;
        }
        chunks += filled;
        let filled = &mut places[..filled];
        if let [(text, chunk)] = filled {
            scan(text.bytes(), chunk);
        } else {
            filled.par_iter_mut().for_each(|(text, chunk)| scan(text.bytes(), chunk));
        }
        for (_, chunk) in filled {
            each(chunk, lines)?;
            if let Some((line, reason)) = chunk.failed.take() {
                return Err(ReadError::at(lines + line, reason));
            }
            lines += chunk.lines;
        }
    }
    Ok(())
}

/// Room for the bytes of one chunk, used again and again.
#[derive(Default)]
struct Text {
    room: Vec<u8>,
    filled: usize,
}

impl Text {
    fn bytes(&self) -> &[u8] {
        &self.room[..self.filled]
    }

    /// Takes in `rest` and the next bytes up to a line end, leaves what is behind that in `rest`, and tells whether the
    /// input has ended.
    fn fill(&mut self, input: &mut impl Read, rest: &mut Vec<u8>) -> Result<bool, ReadError> {
        self.filled = 0;
        self.grow(rest.len() + CHUNK_BYTES);
        self.room[..rest.len()].copy_from_slice(rest);
        self.filled = rest.len();
        rest.clear();
        loop {
            let before = self.filled;
            while self.filled < self.room.len() {
                match input.read(&mut self.room[self.filled..]) {
                    Ok(0) => return Ok(true),
                    Ok(bytes) => self.filled += bytes,
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) => return Err(error.into()),
                }
            }
            if let Some(at) = self.room[before..].iter().rposition(|byte| *byte == b'\n') {
                self.filled = before + at + 1;
                rest.extend_from_slice(&self.room[self.filled..]);
                return Ok(false);
            }
            if self.filled > LINE_BYTES_MAX {
                return Err(ReadError::at(0, format!("a line is longer than {LINE_BYTES_MAX} bytes")));
            }
            self.grow(self.filled + CHUNK_BYTES);
        }
    }

    fn grow(&mut self, bytes: usize) {
        if self.room.is_empty() {
            // Pages of zeros that nobody touches are free.
            self.room = vec![0; bytes];
        } else if self.room.len() < bytes {
            self.room.resize(bytes, 0);
        }
    }
}
