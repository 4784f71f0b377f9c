//! The file of one partition: a header, LZ4-compressed blocks of entries, and an empty block that marks the end.
//!
//! Each block ends with the XXH3 hash of all earlier bytes of the file. A reader can therefore trust a block before it
//! has seen the rest, and a block is valid only at its own position in its own file.
//! `runtime/docs/operations/backup.md` gives the layout.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use super::entry::{Entry, put_length};
use super::manifest::{FORMAT_VERSION, FileSummary, Hex, file_name, open_regular};
use super::{damaged, io_failure};
use crate::shared::exit::Failure;

const MAGIC: &[u8; 8] = b"QUORATEB";
/// A block is closed once it has this many bytes before compression.
const BLOCK_BYTES: usize = 256 << 10;
/// The largest block that a reader accepts. It exceeds [`BLOCK_BYTES`] plus the largest reply.
const BLOCK_BYTES_MAX: usize = 64 << 20;

/// The size and checksum of the bytes so far, and the number of keys in them.
#[derive(Default)]
struct Totals {
    hash: Xxh3,
    bytes: u64,
    keys: u64,
}

pub(super) struct Writer {
    file: File,
    partition: u16,
    block: Vec<u8>,
    totals: Totals,
}

pub(super) struct Reader {
    file: BufReader<File>,
    path: PathBuf,
    partition: u16,
    totals: Totals,
}

impl Totals {
    fn add(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    fn summary(&self, partition: u16) -> FileSummary {
        FileSummary {
            name: file_name(partition),
            bytes: self.bytes,
            keys: self.keys,
            checksum: Hex(self.hash.digest()),
        }
    }
}

impl Writer {
    pub(super) fn new(file: File, backup: Hex, partition: u16) -> io::Result<Self> {
        let mut writer = Self { file, partition, block: Vec::new(), totals: Totals::default() };
        let header = header(backup, partition);
        writer.totals.add(&header);
        writer.file.write_all(&header)?;
        Ok(writer)
    }

    pub(super) fn push(&mut self, entry: &Entry) -> io::Result<()> {
        entry.encode_into(&mut self.block);
        self.totals.keys += 1;
        if self.block.len() >= BLOCK_BYTES { self.write_block() } else { Ok(()) }
    }

    /// Ends the file and makes its contents durable.
    pub(super) fn finish(mut self) -> io::Result<FileSummary> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        self.write_block()?;
        self.file.sync_all()?;
        Ok(self.totals.summary(self.partition))
    }

    fn write_block(&mut self) -> io::Result<()> {
        let compressed = if self.block.is_empty() { Vec::new() } else { lz4_flex::block::compress(&self.block) };
        let mut out = Vec::with_capacity(compressed.len() + 16);
        put_length(&mut out, self.block.len());
        put_length(&mut out, compressed.len());
        out.extend(compressed);
        self.totals.add(&out);
        let checksum = self.totals.hash.digest().to_le_bytes();
        self.totals.add(&checksum);
        out.extend(checksum);
        self.block.clear();
        self.file.write_all(&out)
    }
}

impl Reader {
    /// Opens the file of a partition, and checks that it belongs to this partition of this backup.
    pub(super) fn open(directory: &Path, backup: Hex, partition: u16) -> Result<Self, Failure> {
        let path = directory.join(file_name(partition));
        let file = open_regular(&path)?.ok_or_else(|| damaged(&path, "the file is missing"))?;
        let mut reader = Self { file: BufReader::new(file), path, partition, totals: Totals::default() };
        let expected = header(backup, partition);
        match reader.read(expected.len())? {
            found if found == expected => Ok(reader),
            found if found.starts_with(MAGIC) => {
                Err(reader.damaged("the header is damaged, or belongs to another partition or another backup"))
            }
            _ => Err(reader.damaged("this is not a file of a Quorate backup")),
        }
    }

    /// Returns the entries of the next block, or `None` at the end of the file.
    pub(super) fn next_block(&mut self) -> Result<Option<Vec<Entry>>, Failure> {
        let offset = self.totals.bytes;
        let corrupt = |reader: &Self| reader.damaged(&format!("the block at byte {offset} is corrupt"));
        let (length, compressed_length) = (self.read_length()?, self.read_length()?);
        if length.max(compressed_length) > BLOCK_BYTES_MAX {
            return Err(corrupt(self));
        }
        let compressed = self.read(compressed_length)?;
        let checksum = self.totals.hash.digest().to_le_bytes();
        if self.read(checksum.len())? != checksum {
            return Err(corrupt(self));
        }
        if length == 0 {
            return match self.file.read(&mut [0]).map_err(|error| io_failure(&self.path, error))? {
                0 => Ok(None),
                _ => Err(self.damaged(&format!("the file has extra data after byte {}", self.totals.bytes))),
            };
        }
        let entries = decode_block(&compressed, length).ok_or_else(|| corrupt(self))?;
        self.totals.keys += entries.len() as u64;
        Ok(Some(entries))
    }

    /// Describes the part of the file that has been read.
    pub(super) fn summary(&self) -> FileSummary {
        self.totals.summary(self.partition)
    }

    pub(super) fn damaged(&self, problem: &str) -> Failure {
        damaged(&self.path, problem)
    }

    fn read_length(&mut self) -> Result<usize, Failure> {
        Ok(u32::from_le_bytes(self.read(4)?.try_into().expect("four bytes were read")) as usize)
    }

    fn read(&mut self, length: usize) -> Result<Vec<u8>, Failure> {
        let mut bytes = vec![0; length];
        self.file.read_exact(&mut bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => self.damaged("the file is truncated, or a length in it is corrupt"),
            _ => io_failure(&self.path, error),
        })?;
        self.totals.add(&bytes);
        Ok(bytes)
    }
}

fn header(backup: Hex, partition: u16) -> Vec<u8> {
    [&MAGIC[..], &FORMAT_VERSION.to_le_bytes(), &u32::from(partition).to_le_bytes(), &backup.0.to_le_bytes()].concat()
}

fn decode_block(compressed: &[u8], length: usize) -> Option<Vec<Entry>> {
    let mut block = vec![0; length];
    lz4_flex::block::decompress_into(compressed, &mut block).ok().filter(|written| *written == length)?;
    let (mut rest, mut entries) = (&block[..], Vec::new());
    while !rest.is_empty() {
        entries.push(Entry::decode(&mut rest)?);
    }
    Some(entries)
}
