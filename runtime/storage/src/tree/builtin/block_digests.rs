//! Block digests: bind each block of a table to its file and its offset.
//!
//! The library's checksum covers only a block's contents. After a lost or misdirected write, part of a file can hold the
//! blocks of an earlier table, with deleted keys and old versions, and their checksums are valid. A table therefore ends
//! with a digest of each block's checksum, its offset and the table's identity. A digest needs no checksum of its own: a
//! damaged or stale one matches no block.
//!
//! ```text
//! section "digests"   the offset of the first block of each page u64 ... | page ...
//! page                the digests of up to 512 consecutive blocks, u64 each; numbers are little-endian
//! ```
//!
//! The library ignores the section, so earlier releases read these tables. Their own tables have no digests.
//!
//! RocksDB's context checksums, and the checksums in ZFS's block pointers, serve the same purpose.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use lsm_tree::coding::Decode;
use lsm_tree::table::block::Header;
use lsm_tree::{Error, Result};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

const SECTION: &[u8] = b"digests";
/// The library's sections that consist of blocks, and that are read after a table has been opened.
const BLOCK_SECTIONS: [&[u8]; 5] = [b"data", b"index", b"tli", b"filter", b"filter_tli"];
const PAGE_DIGESTS: usize = 512;
const NUMBER_BYTES: usize = size_of::<u64>();
const READ_BYTES: usize = 256 << 10;

/// Tells a table from all others. Its id alone would not, because ids are used again after a crash and in other trees.
#[derive(Clone, Copy)]
pub(super) struct TableIdentity(u64);

/// The place of a table's digests in its file.
pub(super) struct DigestPages {
    first_blocks: Vec<u64>,
    extent: Range<u64>,
}

/// Hashes what is read through it.
struct HashingReader<'a> {
    file: BufReader<&'a File>,
    hasher: Xxh3,
    offset: u64,
}

impl TableIdentity {
    pub(super) fn of(table: &lsm_tree::Table) -> Self {
        Self(xxh3_64(&[u128::from(table.id()), *table.metadata.created_at].map(u128::to_le_bytes).concat()))
    }

    /// Returns whether a page has the digest of this block.
    pub(super) fn has_block(self, page: &[u8], offset: u64, header: &Header) -> bool {
        page.as_chunks().0.contains(&self.digest(offset, header))
    }

    fn digest(self, offset: u64, header: &Header) -> [u8; NUMBER_BYTES] {
        let block = [u128::from(offset), header.checksum.into_u128()].map(u128::to_le_bytes);
        xxh3_64_with_seed(block.as_flattened(), self.0).to_le_bytes()
    }
}

impl DigestPages {
    /// Returns `None` if the table has no digests.
    pub(super) fn read(file: &File) -> Result<Option<Self>> {
        let archive = sfa::Reader::from_reader(&mut BufReader::new(file))?;
        let Some(section) = archive.toc().section(SECTION) else { return Ok(None) };

        let pages = (section.len() as usize / NUMBER_BYTES).div_ceil(PAGE_DIGESTS + 1);
        let mut first_blocks = vec![[0; NUMBER_BYTES]; pages];
        file.read_exact_at(first_blocks.as_flattened_mut(), section.pos())?;
        Ok(Some(Self {
            first_blocks: first_blocks.into_iter().map(u64::from_le_bytes).collect(),
            extent: section.pos() + (pages * NUMBER_BYTES) as u64..section.pos() + section.len(),
        }))
    }

    /// Returns the part of the file that should have the digest of the block at `offset`.
    pub(super) fn page_of(&self, offset: u64) -> Range<u64> {
        let page = self.first_blocks.partition_point(|first| *first <= offset).saturating_sub(1);
        let start = self.extent.start + (page * PAGE_DIGESTS * NUMBER_BYTES) as u64;
        start..self.extent.end.min(start + (PAGE_DIGESTS * NUMBER_BYTES) as u64)
    }
}

/// Durably adds the digests to a table that the library has just written. Returns the new checksum of its file.
pub(super) fn append(table: &lsm_tree::Table) -> Result<u128> {
    let file = File::options().read(true).write(true).open(&*table.path)?;
    let archive = sfa::Reader::from_reader(&mut BufReader::new(&file))?;
    let sections = archive.toc();
    let end = sections.last().map(|last| last.pos() + last.len()).ok_or(Error::Unrecoverable)?;

    let mut reader = HashingReader::at(&file, 0, Xxh3::new())?;
    let (mut offsets, mut digests, identity) = (Vec::new(), Vec::new(), TableIdentity::of(table));
    for section in sections.iter().filter(|section| BLOCK_SECTIONS.contains(&section.name())) {
        reader.skip_to(section.pos())?;
        while reader.offset < section.pos() + section.len() {
            let offset = reader.offset;
            let header = Header::decode_from(&mut reader)?;
            offsets.push(offset);
            digests.push(identity.digest(offset, &header));
            reader.skip_to(reader.offset + u64::from(header.data_length))?;
        }
    }
    reader.skip_to(end)?;
    let hash_of_sections = reader.hasher.clone();
    // The digests must be those of the blocks that were written, even if the disk has lost some already.
    if reader.finish()? != table.checksum().into_u128() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a new table does not read as it was written").into());
    }

    // The new section takes the place of the list of sections, which then follows it.
    let mut writer = sfa::Writer::from_writer(BufWriter::new(&file));
    for (name, start) in sections.iter().map(|section| (section.name(), section.pos())).chain([(SECTION, end)]) {
        writer.get_mut().seek(SeekFrom::Start(start))?;
        writer.start(name)?;
    }
    offsets.iter().step_by(PAGE_DIGESTS).try_for_each(|offset| writer.write_all(&offset.to_le_bytes()))?;
    writer.write_all(digests.as_flattened())?;
    writer.finish()?;
    file.sync_data()?;
    Ok(HashingReader::at(&file, end, hash_of_sections)?.finish()?)
}

impl<'a> HashingReader<'a> {
    fn at(mut file: &'a File, offset: u64, hasher: Xxh3) -> io::Result<Self> {
        file.seek(SeekFrom::Start(offset))?;
        Ok(Self { file: BufReader::with_capacity(READ_BYTES, file), hasher, offset })
    }

    /// Reads up to `offset`, or to the end of the file.
    fn skip_to(&mut self, offset: u64) -> io::Result<()> {
        let bytes = offset.saturating_sub(self.offset);
        io::copy(&mut self.take(bytes), &mut io::sink()).map(drop)
    }

    fn finish(mut self) -> io::Result<u128> {
        self.skip_to(u64::MAX)?;
        Ok(self.hasher.digest128())
    }
}

impl Read for HashingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        self.offset += count as u64;
        Ok(count)
    }
}
