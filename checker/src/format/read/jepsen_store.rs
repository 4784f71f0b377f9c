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

use super::fressian::{Decoder, Wrong};
use super::{ReadError, Room};
use crate::Value;

const MAGIC: &[u8] = b"JEPSEN\0\0\0";
/// Byte range of the index offset. The version ends before it, and the first block begins after it.
const INDEX_AT: Range<usize> = 10..18;
/// Highest supported version, which is the last byte of the version field.
const VERSION_MAX: u8 = 1;
const HEAD_BYTES: usize = 28;
const CRC_AT: Range<usize> = 8..12;

/// Returns whether a file starts with the magic bytes of `test.jepsen`.
pub(crate) fn is_store(begin: &[u8]) -> bool {
    begin.starts_with(MAGIC)
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Index,
    /// A single value.
    One,
    /// Part of a map, with the ID of the block that holds the rest.
    PartOfMap,
    /// A sequence of values.
    Stream,
    /// The list of blocks that make up a long vector.
    Chunks,
}

struct Block<'a> {
    at: usize,
    kind: Kind,
    data: &'a [u8],
}

impl Block<'_> {
    fn wrong(&self, reason: impl std::fmt::Display) -> ReadError {
        wrong_at(self.at, reason)
    }

    fn end(&self) -> usize {
        self.at + HEAD_BYTES + self.data.len()
    }
}

fn wrong_at(at: usize, reason: impl std::fmt::Display) -> ReadError {
    ReadError::at(0, format!("test.jepsen, block at byte {at}: {reason}"))
}

fn number(bytes: &[u8]) -> usize {
    let number = bytes.iter().fold(0, |number: u64, byte| number << 8 | u64::from(*byte));
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Converts the events of a stored test to EDN, one per line.
pub(crate) fn events(file: &[u8], notes: &mut Vec<String>, room: &mut Room) -> Result<Vec<u8>, ReadError> {
    let version = file.get(INDEX_AT.start - 1).copied().unwrap_or_default();
    if version > VERSION_MAX {
        return Err(ReadError::at(
            0,
            format!("version {version} of test.jepsen is not supported; pass history.edn instead"),
        ));
    }
    let mut store = Store { file, offsets: BTreeMap::new(), read: BTreeSet::new(), lines: Vec::new(), events: 0, room };
    notes.push("read a stored test; line numbers are event numbers, as in history.edn".to_string());
    let index_at = file.get(INDEX_AT).map_or(0, number);
    let index_is_there = store.is_whole(index_at);
    let end = if index_is_there {
        store.indexed(index_at)?
    } else {
        notes.push(
            "the test was interrupted or its file is truncated: there is no index, so the blocks are read \
             sequentially"
                .to_string(),
        );
        store.blocks_in_a_row()?
    };
    store.unfinished(end, notes)?;
    Ok(store.lines)
}

struct Store<'a, 'r> {
    file: &'a [u8],
    /// Block offsets by block ID.
    offsets: BTreeMap<usize, usize>,
    /// The history blocks already read, to detect a block that contains itself.
    read: BTreeSet<usize>,
    lines: Vec<u8>,
    events: usize,
    room: &'r mut Room,
}

impl<'a> Store<'a, '_> {
    /// Returns whether the length field at offset `at` describes a block that fits in the file.
    fn is_whole(&self, at: usize) -> bool {
        let rest = self.file.get(at..).unwrap_or_default();
        at >= INDEX_AT.end && rest.get(..8).is_some_and(|len| (HEAD_BYTES..=rest.len()).contains(&number(len)))
    }

    fn block(&self, at: usize) -> Result<Block<'a>, ReadError> {
        let rest = self.file.get(at..).unwrap_or_default();
        let len = rest.get(..8).map_or(0, number);
        if at < INDEX_AT.end || len < HEAD_BYTES {
            return Err(wrong_at(at, "there is no block at this offset"));
        }
        let whole = rest.get(..len).ok_or_else(|| wrong_at(at, "the file ends inside the block"))?;
        let (head, data) = whole.split_at(HEAD_BYTES);
        let mut crc = flate2::Crc::new();
        crc.update(data);
        crc.update(&[&head[..CRC_AT.start], &[0; 4], &head[CRC_AT.end..]].concat());
        if crc.sum() as usize != number(&head[CRC_AT]) {
            return Err(wrong_at(at, "the block is damaged: checksum mismatch"));
        }
        let kind = match number(&head[CRC_AT.end..][..2]) {
            1 => Kind::Index,
            2 => Kind::One,
            3 => Kind::PartOfMap,
            4 => Kind::Stream,
            5 => Kind::Chunks,
            other => return Err(wrong_at(at, format!("unknown block type {other}"))),
        };
        Ok(Block { at, kind, data })
    }

    fn numbered(&self, id: usize) -> Result<Block<'a>, ReadError> {
        let at = self.offsets.get(&id);
        self.block(*at.ok_or_else(|| ReadError::at(0, format!("test.jepsen: block {id} is not in the index")))?)
    }

    /// Emits the history that the index refers to. Returns the offset at which the index ends.
    fn indexed(&mut self, index_at: usize) -> Result<usize, ReadError> {
        const ENTRY_BYTES: usize = 12;
        let index = self.block(index_at)?;
        if index.kind != Kind::Index || index.data.len() % ENTRY_BYTES != 4 {
            return Err(index.wrong("expected the index block"));
        }
        let (root, entries) = index.data.split_at(4);
        self.room.take(entries.len() * 8, 0)?;
        let entries = entries.chunks_exact(ENTRY_BYTES).map(|entry| (number(&entry[..4]), number(&entry[4..])));
        self.offsets = entries.collect();
        if let Some(history) = self.history_of(number(root))? {
            self.history(history)?;
        }
        Ok(index.end())
    }

    /// Returns the ID of the history block of the test in block `root`. An inline history is emitted directly, giving
    /// `None`.
    fn history_of(&mut self, root: usize) -> Result<Option<usize>, ReadError> {
        let mut id = root;
        let mut passed = BTreeSet::new();
        while id != 0 && passed.insert(id) {
            let block = self.numbered(id)?;
            let (rest, data) = match block.kind {
                Kind::One => (0, block.data),
                Kind::PartOfMap if block.data.len() > 4 => (number(&block.data[..4]), &block.data[4..]),
                _ => return Err(block.wrong("expected the test block")),
            };
            let test = self.value(&block, &mut Decoder::new(data))?;
            let Some(Value::Map(test)) = test else { return Err(block.wrong("expected the test block")) };
            match test.iter().find(|(name, _)| *name == Value::token(":history")).map(|(_, history)| history) {
                None => id = rest,
                Some(Value::Absent) => return Ok(None),
                Some(Value::List(reference)) => match reference.as_slice() {
                    [Value::Token(tag), Value::Int(id @ 1..)] if **tag == "#block-ref" => {
                        return Ok(Some(*id as usize));
                    }
                    events => {
                        events.iter().try_for_each(|event| self.put(event))?;
                        return Ok(None);
                    }
                },
                Some(_) => return Err(block.wrong("the test's :history is not a history")),
            }
        }
        Ok(None)
    }

    /// Emits the events of a block and of the blocks that it refers to.
    fn history(&mut self, id: usize) -> Result<(), ReadError> {
        const PLACE_BYTES: usize = 12;
        if !self.read.insert(id) {
            return Err(ReadError::at(0, format!("test.jepsen: block {id} occurs twice in the history")));
        }
        let block = self.numbered(id)?;
        let before = self.events;
        match block.kind {
            Kind::Stream => self.stream(&block),
            Kind::One => match self.value(&block, &mut Decoder::new(block.data))? {
                None | Some(Value::Absent) => Ok(()),
                Some(Value::List(events)) => events.iter().try_for_each(|event| self.put(event)),
                Some(_) => Err(block.wrong("expected a history block")),
            },
            Kind::Chunks if block.data.len() % PLACE_BYTES == 8 => {
                let (count, chunks) = block.data.split_at(8);
                for chunk in chunks.chunks_exact(PLACE_BYTES) {
                    if number(&chunk[..8]) != self.events - before {
                        return Err(block.wrong("the chunks of the history are not contiguous"));
                    }
                    self.history(number(&chunk[8..]))?;
                }
                let (told, found) = (number(count), self.events - before);
                let reason = || block.wrong(format!("the block declares {told} events, but contains {found}"));
                if told == found { Ok(()) } else { Err(reason()) }
            }
            _ => Err(block.wrong("expected a history block")),
        }
    }

    fn stream(&mut self, block: &Block<'_>) -> Result<(), ReadError> {
        let mut decoder = Decoder::new(block.data);
        while let Some(event) = self.value(block, &mut decoder)? {
            self.put(&event)?;
        }
        Ok(())
    }

    /// Decodes the next value of a block.
    fn value(&mut self, block: &Block<'_>, decoder: &mut Decoder<'_>) -> Result<Option<Value>, ReadError> {
        match decoder.next(self.room.left()) {
            Ok(value) => Ok(value.map(|(value, _)| value)),
            Err(Wrong::Memory) => Err(self.room.exhausted(0)),
            Err(Wrong::Ended) => Err(block.wrong("the block ends inside a value")),
            Err(Wrong::Damaged(reason)) => {
                Err(block.wrong(format!("{reason} (at byte {} of the block)", decoder.at())))
            }
        }
    }

    /// Appends an event as a line of EDN.
    fn put(&mut self, event: &Value) -> Result<(), ReadError> {
        let line = crate::format::print::edn(event);
        self.events += 1;
        self.room.take(line.len() + 1, self.events as u64)?;
        self.lines.extend_from_slice(line.as_bytes());
        self.lines.push(b'\n');
        Ok(())
    }

    /// Emits the events of a file without an index by reading its blocks sequentially. Returns the offset after the
    /// last complete block.
    fn blocks_in_a_row(&mut self) -> Result<usize, ReadError> {
        let mut at = INDEX_AT.end;
        while self.is_whole(at) {
            let block = self.block(at)?;
            match block.kind {
                Kind::Stream => self.stream(&block)?,
                // Older tests store their history as a single value.
                Kind::One => match self.value(&block, &mut Decoder::new(block.data))? {
                    Some(Value::List(events)) if events.first().is_some_and(is_event) => {
                        events.iter().try_for_each(|event| self.put(event))?;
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
    fn unfinished(&mut self, at: usize, notes: &mut Vec<String>) -> Result<(), ReadError> {
        if self.is_whole(at) {
            let block = self.block(at)?;
            if block.kind == Kind::Stream {
                notes.push("the test was interrupted: its last block is not in the index".to_string());
                self.stream(&block)?;
            }
            return Ok(());
        }
        let rest = self.file.get(at..).unwrap_or_default();
        let Some(data) = rest.get(HEAD_BYTES..).filter(|data| !data.is_empty()) else { return Ok(()) };
        let mut decoder = Decoder::new(data);
        let (before, mut whole) = (self.events, 0);
        loop {
            match decoder.next(self.room.left()) {
                Ok(Some((event, _))) if is_event(&event) => self.put(&event)?,
                Err(Wrong::Memory) => return Err(self.room.exhausted(0)),
                Ok(None) | Err(Wrong::Ended) => break,
                // The rest was written after the history, or never reached the disk.
                _ if self.events == before || data[whole..].iter().all(|byte| *byte == 0) => break,
                _ => return Err(wrong_at(at, format!("expected an event (at byte {whole} of the block)"))),
            }
            whole = decoder.at();
        }
        let (found, left) = (self.events - before, data.len() - whole);
        notes.push(format!(
            "the test was interrupted: read {found} events of an unfinished block and skipped the remaining {left} \
             bytes; jepsen.log may contain later events"
        ));
        Ok(())
    }
}

fn is_event(value: &Value) -> bool {
    let Value::Map(entries) = value else { return false };
    [":process", ":type", ":f"].into_iter().all(|name| entries.iter().any(|(told, _)| *told == Value::token(name)))
}
