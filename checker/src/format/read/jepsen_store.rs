//! Reads `test.jepsen`, Jepsen's binary store of a whole test, and converts it to the equivalent `history.edn`.
//!
//! ```text
//! "JEPSEN"  version u32  index offset u64 | block | block | ...
//! block:  length u64 including this header, crc32 u32, type u16, 14 zero bytes | data
//! ```
//! All numbers are big-endian. The index lists the blocks and names the one that holds the test. That block refers to
//! the history, which is either one block or a vector of blocks with a few thousand events each. While a test runs, the
//! last of these has no header yet. For a test that was killed, the events on disk are therefore those in the index
//! plus those that follow it.
//!
//! Each event becomes one line, as in `history.edn`, so line numbers in a report are 1-based event numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::fressian::{DecodeError, Decoder};
use super::layers::Layers;
use super::{ReadError, ReadLimits};
use crate::Value;

const MAGIC: &[u8] = b"JEPSEN\0\0\0";
/// Byte range of the index offset. The version ends before it, and the first block begins after it.
const INDEX_AT: Range<usize> = 10..18;
/// Highest supported version, which is the last byte of the version field.
const VERSION_MAX: u8 = 1;
const HEADER_BYTES: usize = 28;
const CRC_AT: Range<usize> = 8..12;

/// Returns whether a file starts with the magic bytes of `test.jepsen`.
pub(crate) fn is_store(prefix: &[u8]) -> bool {
    prefix.starts_with(MAGIC)
}

#[derive(Clone, Copy, PartialEq)]
enum BlockKind {
    Index,
    /// A single value.
    Single,
    /// Part of a map, with the ID of the block that holds the rest.
    PartialMap,
    /// A sequence of values.
    Stream,
    /// The list of blocks that make up a long vector.
    Chunks,
}

struct Block<'a> {
    at: usize,
    kind: BlockKind,
    data: &'a [u8],
}

impl Block<'_> {
    fn error(&self, reason: impl std::fmt::Display) -> ReadError {
        block_error(self.at, reason)
    }

    fn end(&self) -> usize {
        self.at + HEADER_BYTES + self.data.len()
    }
}

fn block_error(at: usize, reason: impl std::fmt::Display) -> ReadError {
    ReadError::at(0, format!("test.jepsen, block at byte {at}: {reason}"))
}

fn read_be(bytes: &[u8]) -> usize {
    let value = bytes.iter().fold(0, |value: u64, byte| value << 8 | u64::from(*byte));
    usize::try_from(value).unwrap_or(usize::MAX)
}

/// Converts the events of a stored test to EDN, one per line.
pub(crate) fn events(file: &[u8], layers: &mut Layers, limits: &mut ReadLimits) -> Result<Vec<u8>, ReadError> {
    let version = file.get(INDEX_AT.start - 1).copied().unwrap_or_default();
    if version > VERSION_MAX {
        return Err(ReadError::at(
            0,
            format!("version {version} of test.jepsen is not supported; pass history.edn instead"),
        ));
    }
    let mut store = StoreReader {
        file,
        offsets: BTreeMap::new(),
        visited: BTreeSet::new(),
        lines: Vec::new(),
        event_count: 0,
        limits,
    };
    layers.notes.push("read a stored test; line numbers are event numbers, as in history.edn".to_string());
    let index_at = file.get(INDEX_AT).map_or(0, read_be);
    let has_index = store.has_complete_block(index_at);
    let end = if has_index {
        store.read_indexed(index_at)?
    } else {
        note_interruption(
            layers,
            "the test was interrupted or its file is truncated: there is no index, so the blocks are read \
             sequentially"
                .to_string(),
        );
        store.read_sequentially()?
    };
    store.read_unfinished_block(end, layers)?;
    Ok(store.lines)
}

struct StoreReader<'a, 'r> {
    file: &'a [u8],
    /// Block offsets by block ID.
    offsets: BTreeMap<usize, usize>,
    /// The history blocks already read, to detect a block that contains itself.
    visited: BTreeSet<usize>,
    lines: Vec<u8>,
    event_count: usize,
    limits: &'r mut ReadLimits,
}

impl<'a> StoreReader<'a, '_> {
    /// Returns whether the length field at offset `at` describes a block that fits in the file.
    fn has_complete_block(&self, at: usize) -> bool {
        let rest = self.file.get(at..).unwrap_or_default();
        at >= INDEX_AT.end && rest.get(..8).is_some_and(|len| (HEADER_BYTES..=rest.len()).contains(&read_be(len)))
    }

    fn block(&self, at: usize) -> Result<Block<'a>, ReadError> {
        let rest = self.file.get(at..).unwrap_or_default();
        let len = rest.get(..8).map_or(0, read_be);
        if at < INDEX_AT.end || len < HEADER_BYTES {
            return Err(block_error(at, "there is no block at this offset"));
        }
        let bytes = rest.get(..len).ok_or_else(|| block_error(at, "the file ends inside the block"))?;
        let (head, data) = bytes.split_at(HEADER_BYTES);
        let mut crc = flate2::Crc::new();
        crc.update(data);
        crc.update(&[&head[..CRC_AT.start], &[0; 4], &head[CRC_AT.end..]].concat());
        if crc.sum() as usize != read_be(&head[CRC_AT]) {
            return Err(block_error(at, "the block is damaged: checksum mismatch"));
        }
        let kind = match read_be(&head[CRC_AT.end..][..2]) {
            1 => BlockKind::Index,
            2 => BlockKind::Single,
            3 => BlockKind::PartialMap,
            4 => BlockKind::Stream,
            5 => BlockKind::Chunks,
            other => return Err(block_error(at, format!("unknown block type {other}"))),
        };
        Ok(Block { at, kind, data })
    }

    fn block_by_id(&self, id: usize) -> Result<Block<'a>, ReadError> {
        let at = self.offsets.get(&id);
        self.block(*at.ok_or_else(|| ReadError::at(0, format!("test.jepsen: block {id} is not in the index")))?)
    }

    /// Emits the history that the index refers to. Returns the offset at which the index ends.
    fn read_indexed(&mut self, index_at: usize) -> Result<usize, ReadError> {
        const ENTRY_BYTES: usize = 12;
        let index = self.block(index_at)?;
        if index.kind != BlockKind::Index || index.data.len() % ENTRY_BYTES != 4 {
            return Err(index.error("expected the index block"));
        }
        let (root, entries) = index.data.split_at(4);
        self.limits.charge(entries.len() * 8, 0)?;
        let entries =
            entries.as_chunks::<ENTRY_BYTES>().0.iter().map(|entry| (read_be(&entry[..4]), read_be(&entry[4..])));
        self.offsets = entries.collect();
        if let Some(history) = self.find_history_block(read_be(root))? {
            self.read_history_block(history)?;
        }
        Ok(index.end())
    }

    /// Returns the ID of the history block of the test in block `root`. An inline history is emitted directly, giving
    /// `None`.
    fn find_history_block(&mut self, root: usize) -> Result<Option<usize>, ReadError> {
        let mut id = root;
        let mut seen_ids = BTreeSet::new();
        while id != 0 && seen_ids.insert(id) {
            let block = self.block_by_id(id)?;
            let (rest, data) = match block.kind {
                BlockKind::Single => (0, block.data),
                BlockKind::PartialMap if block.data.len() > 4 => (read_be(&block.data[..4]), &block.data[4..]),
                _ => return Err(block.error("expected the test block")),
            };
            let test = self.value(&block, &mut Decoder::new(data))?;
            let Some(Value::Map(test)) = test else { return Err(block.error("expected the test block")) };
            match test.iter().find(|(name, _)| *name == Value::token(":history")).map(|(_, history)| history) {
                None => id = rest,
                Some(Value::Absent) => return Ok(None),
                Some(Value::List(reference)) => match reference.as_slice() {
                    [Value::Token(tag), Value::Int(id @ 1..)] if **tag == "#block-ref" => {
                        return Ok(Some(*id as usize));
                    }
                    events => {
                        events.iter().try_for_each(|event| self.emit(event))?;
                        return Ok(None);
                    }
                },
                Some(_) => return Err(block.error("the test's :history is not a history")),
            }
        }
        Ok(None)
    }

    /// Emits the events of a block and of the blocks that it refers to.
    fn read_history_block(&mut self, id: usize) -> Result<(), ReadError> {
        const CHUNK_ENTRY_BYTES: usize = 12;
        if !self.visited.insert(id) {
            return Err(ReadError::at(0, format!("test.jepsen: block {id} occurs twice in the history")));
        }
        let block = self.block_by_id(id)?;
        let before = self.event_count;
        match block.kind {
            BlockKind::Stream => self.read_stream_block(&block),
            BlockKind::Single => match self.value(&block, &mut Decoder::new(block.data))? {
                None | Some(Value::Absent) => Ok(()),
                Some(Value::List(events)) => events.iter().try_for_each(|event| self.emit(event)),
                Some(_) => Err(block.error("expected a history block")),
            },
            BlockKind::Chunks if block.data.len() % CHUNK_ENTRY_BYTES == 8 => {
                let (count, chunks) = block.data.split_at(8);
                for chunk in chunks.as_chunks::<CHUNK_ENTRY_BYTES>().0 {
                    if read_be(&chunk[..8]) != self.event_count - before {
                        return Err(block.error("the chunks of the history are not contiguous"));
                    }
                    self.read_history_block(read_be(&chunk[8..]))?;
                }
                let (declared, found) = (read_be(count), self.event_count - before);
                let reason = || block.error(format!("the block declares {declared} events, but contains {found}"));
                if declared == found { Ok(()) } else { Err(reason()) }
            }
            _ => Err(block.error("expected a history block")),
        }
    }

    fn read_stream_block(&mut self, block: &Block<'_>) -> Result<(), ReadError> {
        let mut decoder = Decoder::new(block.data);
        while let Some(event) = self.value(block, &mut decoder)? {
            self.emit(&event)?;
        }
        Ok(())
    }

    /// Decodes the next value of a block.
    fn value(&mut self, block: &Block<'_>, decoder: &mut Decoder<'_>) -> Result<Option<Value>, ReadError> {
        match decoder.next(self.limits.remaining_bytes()) {
            Ok(value) => Ok(value.map(|(value, _)| value)),
            Err(DecodeError::MemoryLimit) => Err(self.limits.memory_error(0)),
            Err(DecodeError::Truncated) => Err(block.error("the block ends inside a value")),
            Err(DecodeError::Corrupt(reason)) => {
                Err(block.error(format!("{reason} (at byte {} of the block)", decoder.at())))
            }
        }
    }

    /// Appends an event as a line of EDN.
    fn emit(&mut self, event: &Value) -> Result<(), ReadError> {
        let line = crate::format::print::edn(event);
        self.event_count += 1;
        self.limits.charge(line.len() + 1, self.event_count as u64)?;
        self.lines.extend_from_slice(line.as_bytes());
        self.lines.push(b'\n');
        Ok(())
    }

    /// Emits the events of a file without an index by reading its blocks sequentially. Returns the offset after the
    /// last complete block.
    fn read_sequentially(&mut self) -> Result<usize, ReadError> {
        let mut at = INDEX_AT.end;
        while self.has_complete_block(at) {
            let block = self.block(at)?;
            match block.kind {
                BlockKind::Stream => self.read_stream_block(&block)?,
                // Older tests store their history as a single value.
                BlockKind::Single => match self.value(&block, &mut Decoder::new(block.data))? {
                    Some(Value::List(events)) if events.first().is_some_and(is_event) => {
                        events.iter().try_for_each(|event| self.emit(event))?;
                    }
                    _ => {}
                },
                _ => {}
            }
            at = block.end();
        }
        Ok(at)
    }

    /// Emits the events of the block that was being written when the test or the file ended. That block has no checksum
    /// yet.
    fn read_unfinished_block(&mut self, at: usize, layers: &mut Layers) -> Result<(), ReadError> {
        if self.has_complete_block(at) {
            let block = self.block(at)?;
            if block.kind == BlockKind::Stream {
                note_interruption(layers, "the test was interrupted: its last block is not in the index".to_string());
                self.read_stream_block(&block)?;
            }
            return Ok(());
        }
        let rest = self.file.get(at..).unwrap_or_default();
        let Some(data) = rest.get(HEADER_BYTES..).filter(|data| !data.is_empty()) else { return Ok(()) };
        let mut decoder = Decoder::new(data);
        let (before, mut decoded_bytes) = (self.event_count, 0);
        loop {
            match decoder.next(self.limits.remaining_bytes()) {
                Ok(Some((event, _))) if is_event(&event) => self.emit(&event)?,
                Err(DecodeError::MemoryLimit) => return Err(self.limits.memory_error(0)),
                Ok(None) | Err(DecodeError::Truncated) => break,
                // The rest was written after the history, or never reached the disk.
                _ if self.event_count == before || data[decoded_bytes..].iter().all(|byte| *byte == 0) => break,
                _ => return Err(block_error(at, format!("expected an event (at byte {decoded_bytes} of the block)"))),
            }
            decoded_bytes = decoder.at();
        }
        let (found, skipped) = (self.event_count - before, data.len() - decoded_bytes);
        let note = format!(
            "the test was interrupted: read {found} events of an unfinished block and skipped the remaining {skipped} \
             bytes; jepsen.log may contain later events"
        );
        note_interruption(layers, note);
        Ok(())
    }
}

fn note_interruption(layers: &mut Layers, note: String) {
    layers.notes.push(note);
    layers.is_truncated = true;
}

fn is_event(value: &Value) -> bool {
    let Value::Map(entries) = value else { return false };
    [":process", ":type", ":f"].into_iter().all(|name| entries.iter().any(|(field, _)| *field == Value::token(name)))
}
