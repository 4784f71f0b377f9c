//! `test.jepsen`: the file in which Jepsen keeps a whole test, read as the `history.edn` of the same test.
//!
//! ```text
//! "JEPSEN"  version u32  where the index is u64 | block | block | ...
//! block:  length u64 with this head, crc32 u32, type u16, 14 bytes of zeros | data
//! ```
//! All numbers are big-endian. The index names the blocks and the one that holds the test; that refers to the one of
//! its history: all in one, or a vector of blocks with some thousand events each. While a test runs, the last of these has no
//! head yet, so of a test that was killed the events that reached the disk are those of the index and what lies behind it.
//!
//! An event becomes a line, as in `history.edn`: so lines that a report names are events, counted from 1.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::fressian::{Decoder, Wrong};
use super::{ReadError, Room};
use crate::Value;

const MAGIC: &[u8] = b"JEPSEN\0\0\0";
/// Where the version ends and the place of the index begins, and where that ends and the first block begins.
const INDEX_AT: Range<usize> = 10..18;
/// The version that is the last byte of its field.
const VERSION_MAX: u8 = 1;
const HEAD_BYTES: usize = 28;
const CRC_AT: Range<usize> = 8..12;

/// Does a file begin as one?
pub(crate) fn is_store(begin: &[u8]) -> bool {
    begin.starts_with(MAGIC)
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Index,
    /// One value.
    One,
    /// A map, and the block that holds the rest of it.
    PartOfMap,
    /// Value after value.
    Stream,
    /// The blocks of a long vector.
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
    ReadError::at(0, format!("test.jepsen, the block at byte {at}: {reason}"))
}

fn number(bytes: &[u8]) -> usize {
    let number = bytes.iter().fold(0, |number: u64, byte| number << 8 | u64::from(*byte));
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// The events of a stored test as EDN, one a line.
pub(crate) fn events(file: &[u8], notes: &mut Vec<String>, room: &mut Room) -> Result<Vec<u8>, ReadError> {
    let version = file.get(INDEX_AT.start - 1).copied().unwrap_or_default();
    if version > VERSION_MAX {
        return Err(ReadError::at(0, format!("version {version} of test.jepsen is not known here: give history.edn")));
    }
    let mut store = Store { file, offsets: BTreeMap::new(), read: BTreeSet::new(), lines: Vec::new(), events: 0, room };
    notes.push("a whole test: its events are its lines, as in history.edn".to_string());
    let index_at = file.get(INDEX_AT).map_or(0, number);
    let index_is_there = store.is_whole(index_at);
    let end = if index_is_there {
        store.indexed(index_at)?
    } else {
        notes.push("the test or its file was cut off: there is no index, so its blocks are read in a row".to_string());
        store.blocks_in_a_row()?
    };
    store.unfinished(end, notes)?;
    Ok(store.lines)
}

struct Store<'a, 'r> {
    file: &'a [u8],
    /// Where the blocks are, by their numbers.
    offsets: BTreeMap<usize, usize>,
    /// Blocks of the history that were read: none holds itself.
    read: BTreeSet<usize>,
    lines: Vec<u8>,
    events: usize,
    room: &'r mut Room,
}

impl<'a> Store<'a, '_> {
    /// Does a block begin and end there, as far as its length tells?
    fn is_whole(&self, at: usize) -> bool {
        let rest = self.file.get(at..).unwrap_or_default();
        at >= INDEX_AT.end && rest.get(..8).is_some_and(|len| (HEAD_BYTES..=rest.len()).contains(&number(len)))
    }

    fn block(&self, at: usize) -> Result<Block<'a>, ReadError> {
        let rest = self.file.get(at..).unwrap_or_default();
        let len = rest.get(..8).map_or(0, number);
        if at < INDEX_AT.end || len < HEAD_BYTES {
            return Err(wrong_at(at, "there is none"));
        }
        let whole = rest.get(..len).ok_or_else(|| wrong_at(at, "the file ends within it"))?;
        let (head, data) = whole.split_at(HEAD_BYTES);
        let mut crc = flate2::Crc::new();
        crc.update(data);
        crc.update(&[&head[..CRC_AT.start], &[0; 4], &head[CRC_AT.end..]].concat());
        if crc.sum() as usize != number(&head[CRC_AT]) {
            return Err(wrong_at(at, "damaged, its checksum does not fit"));
        }
        let kind = match number(&head[CRC_AT.end..][..2]) {
            1 => Kind::Index,
            2 => Kind::One,
            3 => Kind::PartOfMap,
            4 => Kind::Stream,
            5 => Kind::Chunks,
            other => return Err(wrong_at(at, format!("its type {other} is not known here"))),
        };
        Ok(Block { at, kind, data })
    }

    fn numbered(&self, id: usize) -> Result<Block<'a>, ReadError> {
        let at = self.offsets.get(&id);
        self.block(*at.ok_or_else(|| ReadError::at(0, format!("test.jepsen: block {id} is not in its index")))?)
    }

    /// Writes the history that the index leads to. Where the index ends.
    fn indexed(&mut self, index_at: usize) -> Result<usize, ReadError> {
        const ENTRY_BYTES: usize = 12;
        let index = self.block(index_at)?;
        if index.kind != Kind::Index || index.data.len() % ENTRY_BYTES != 4 {
            return Err(index.wrong("it should be the index"));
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

    /// The number of the block with the history of the test in that block.
    fn history_of(&mut self, root: usize) -> Result<Option<usize>, ReadError> {
        let mut id = root;
        let mut passed = BTreeSet::new();
        while id != 0 && passed.insert(id) {
            let block = self.numbered(id)?;
            let (rest, data) = match block.kind {
                Kind::One => (0, block.data),
                Kind::PartOfMap if block.data.len() > 4 => (number(&block.data[..4]), &block.data[4..]),
                _ => return Err(block.wrong("it should be the test")),
            };
            let test = self.value(&block, &mut Decoder::new(data))?;
            let Some(Value::Map(test)) = test else { return Err(block.wrong("it should be the test")) };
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
                Some(_) => return Err(block.wrong("the history of the test is none")),
            }
        }
        Ok(None)
    }

    /// Writes the events of a block and of those that it names.
    fn history(&mut self, id: usize) -> Result<(), ReadError> {
        const PLACE_BYTES: usize = 12;
        if !self.read.insert(id) {
            return Err(ReadError::at(0, format!("test.jepsen: block {id} is part of its history twice")));
        }
        let block = self.numbered(id)?;
        let before = self.events;
        match block.kind {
            Kind::Stream => self.stream(&block),
            Kind::One => match self.value(&block, &mut Decoder::new(block.data))? {
                None | Some(Value::Absent) => Ok(()),
                Some(Value::List(events)) => events.iter().try_for_each(|event| self.put(event)),
                Some(_) => Err(block.wrong("it should be the history")),
            },
            Kind::Chunks if block.data.len() % PLACE_BYTES == 8 => {
                let (count, chunks) = block.data.split_at(8);
                for chunk in chunks.chunks_exact(PLACE_BYTES) {
                    if number(&chunk[..8]) != self.events - before {
                        return Err(block.wrong("its parts do not follow each other"));
                    }
                    self.history(number(&chunk[8..]))?;
                }
                let (told, found) = (number(count), self.events - before);
                let reason = || block.wrong(format!("it tells of {told} events, and {found} are there"));
                if told == found { Ok(()) } else { Err(reason()) }
            }
            _ => Err(block.wrong("it should be the history")),
        }
    }

    fn stream(&mut self, block: &Block<'_>) -> Result<(), ReadError> {
        let mut decoder = Decoder::new(block.data);
        while let Some(event) = self.value(block, &mut decoder)? {
            self.put(&event)?;
        }
        Ok(())
    }

    /// The next value of a block.
    fn value(&mut self, block: &Block<'_>, decoder: &mut Decoder<'_>) -> Result<Option<Value>, ReadError> {
        match decoder.next(self.room.left()) {
            Ok(value) => Ok(value.map(|(value, _)| value)),
            Err(Wrong::Memory) => Err(self.room.exhausted(0)),
            Err(Wrong::Ended) => Err(block.wrong("it ends within a value")),
            Err(Wrong::Damaged(reason)) => Err(block.wrong(format!("{reason} (byte {} of it)", decoder.at()))),
        }
    }

    /// Writes an event.
    fn put(&mut self, event: &Value) -> Result<(), ReadError> {
        let line = crate::format::print::edn(event);
        self.events += 1;
        self.room.take(line.len() + 1, self.events as u64)?;
        self.lines.extend_from_slice(line.as_bytes());
        self.lines.push(b'\n');
        Ok(())
    }

    /// Writes the events of a file without its index, block after block, as a running test left them. Where they end.
    fn blocks_in_a_row(&mut self) -> Result<usize, ReadError> {
        let mut at = INDEX_AT.end;
        while self.is_whole(at) {
            let block = self.block(at)?;
            match block.kind {
                Kind::Stream => self.stream(&block)?,
                // Older tests have their history in one value.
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

    /// Writes the events of the block that a test was writing when it or the file ended. It has no checksum yet.
    fn unfinished(&mut self, at: usize, notes: &mut Vec<String>) -> Result<(), ReadError> {
        if self.is_whole(at) {
            let block = self.block(at)?;
            if block.kind == Kind::Stream {
                notes.push("the test was cut off: its last block is not in its index".to_string());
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
                // What was written after the history, or never reached the disk.
                _ if self.events == before || data[whole..].iter().all(|byte| *byte == 0) => break,
                _ => return Err(wrong_at(at, format!("no event (byte {whole} of it)"))),
            }
            whole = decoder.at();
        }
        let (found, left) = (self.events - before, data.len() - whole);
        notes.push(format!(
            "the test was cut off: {found} events of an unfinished block, {left} bytes behind them passed over; jepsen.log \
             may tell of later ones"
        ));
        Ok(())
    }
}

fn is_event(value: &Value) -> bool {
    let Value::Map(entries) = value else { return false };
    [":process", ":type", ":f"].into_iter().all(|name| entries.iter().any(|(told, _)| *told == Value::token(name)))
}
