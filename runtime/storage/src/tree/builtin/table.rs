//! A table, and the reads of its rows.
//!
//! The library writes a table's file, opens it and decodes its blocks. Its own reads accept any block with a valid checksum,
//! so this module loads the blocks instead, and compares each with its digest (`block_digests`) before it is used or cached.
//!
//! A table of release 0.5.0 or earlier has no digests. Its rows are copied only once the checksum of its whole file has been
//! verified, but other reads have only the library's checksums.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::iter::from_fn;
use std::ops::Deref;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::filter::standard_bloom::StandardBloomFilterReader;
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{
    AbstractTree, AnyTree, Cache, CompressionType, DescriptorTable, GlobalTableId, InternalValue, KeyRange, Result,
    SeqNo, Slice, TableId, TreeId,
};

use super::block_digests::{self, DigestPages, TableIdentity};
use super::file_checksum::checksum_of;

const SCAN_BUFFER_BYTES: usize = 32 << 10;

/// A handle to a table. See the module documentation.
#[derive(Clone)]
pub(crate) struct Table(Arc<TableFile>);

pub(crate) struct TableFile {
    pub(super) path: Arc<PathBuf>,
    pub(crate) metadata: Metadata,
    id: GlobalTableId,
    identity: TableIdentity,
    checksum: u128,
    top_index: BlockHandle,
    /// Whether the top index lists partitions that list the data blocks, and not those themselves.
    is_index_partitioned: bool,
    filter: Option<FilterHandle>,
    data_compression: CompressionType,
    index_compression: CompressionType,
    caches: TableCaches,
    /// These three are read at their first use, so that their damage fails a read and not the start.
    digests: OnceLock<Option<DigestPages>>,
    pinned_index: OnceLock<IndexBlock>,
    pinned_filter_index: OnceLock<IndexBlock>,
    /// The last block that could not be read, until it is read again.
    failed_block: Mutex<Option<(BlockHandle, BlockType)>>,
    is_deleted: AtomicBool,
}

pub(crate) struct Metadata {
    pub(crate) key_range: KeyRange,
    /// The size of the data blocks, with which the file begins.
    pub(super) data_bytes: u64,
    /// The space of the whole file, and of a copy of it.
    pub(super) disk_bytes: u64,
}

#[derive(Clone, Copy)]
pub(super) enum FilterHandle {
    Whole(BlockHandle),
    /// The index that lists the partitions.
    Partitioned(BlockHandle),
}

/// The caches of blocks and of open files that the tables of a tree share.
#[derive(Clone)]
pub(super) struct TableCaches {
    tree: TreeId,
    blocks: Arc<Cache>,
    files: Option<Arc<DescriptorTable>>,
}

impl TableCaches {
    pub(super) fn of(tree: &AnyTree) -> Self {
        let config = tree.tree_config();
        Self { tree: tree.id(), blocks: Arc::clone(&config.cache), files: config.descriptor_table.clone() }
    }
}

impl Table {
    /// Takes over a table that the library has opened.
    pub(super) fn adopt(table: &lsm_tree::Table, caches: &TableCaches) -> Result<Self> {
        Self::new(table, table.checksum().into_u128(), caches)
    }

    /// Opens a file that the library has just written, and adds its digests.
    pub(super) fn complete(path: PathBuf, checksum: lsm_tree::Checksum, caches: &TableCaches) -> Result<Self> {
        let TableCaches { tree, blocks, files } = caches.clone();
        let table = lsm_tree::Table::recover(path, checksum, 0, tree, blocks, files, false, false)?;
        Self::new(&table, block_digests::append(&table)?, caches)
    }

    fn new(table: &lsm_tree::Table, checksum: u128, caches: &TableCaches) -> Result<Self> {
        let (metadata, regions) = (&table.metadata, &table.regions);
        let file = fs::metadata(&*table.path)?;
        Ok(Self(Arc::new(TableFile {
            path: Arc::clone(&table.path),
            metadata: Metadata {
                key_range: metadata.key_range.clone(),
                // Despite its name, this ends before the index.
                data_bytes: metadata.file_size,
                // A file has fewer blocks than bytes if it is sparse, or until some file systems have allocated them.
                disk_bytes: file.len().max(file.blocks() * 512),
            },
            id: (caches.tree, table.id()).into(),
            identity: TableIdentity::of(table),
            checksum,
            top_index: regions.tli,
            is_index_partitioned: regions.index.is_some(),
            filter: regions.filter_tli.map(FilterHandle::Partitioned).or(regions.filter.map(FilterHandle::Whole)),
            data_compression: metadata.data_block_compression,
            index_compression: metadata.index_block_compression,
            caches: caches.clone(),
            digests: OnceLock::new(),
            pinned_index: OnceLock::new(),
            pinned_filter_index: OnceLock::new(),
            failed_block: Mutex::default(),
            is_deleted: AtomicBool::new(false),
        })))
    }

    /// Returns the rows from `from` on and before `to`, with all their versions. A block is read when its rows are due.
    pub(crate) fn range(
        &self,
        from: Slice,
        to: Option<Slice>,
    ) -> impl Iterator<Item = Result<InternalValue>> + Send + use<> {
        let (table, mut next) = (self.clone(), Some((from, SeqNo::MAX)));
        flatten_blocks(move || {
            let is_before_end = |key: &Slice| to.as_ref().is_none_or(|to| key < to);
            let Some((from, below)) = next.take().filter(|(from, _)| is_before_end(from)) else { return Ok(None) };
            let Some(entry) = table.find_data_block(&from, below)? else { return Ok(None) };
            let block = DataBlock::new(table.block(*entry.as_ref(), BlockType::Data)?);
            next = Some((entry.end_key().clone(), entry.seqno()));

            let mut rows = block.iter();
            rows.seek(&from);
            let rows = rows.map(|row| row.materialize(block.as_slice()));
            Ok(Some(rows.take_while(|row| is_before_end(&row.key.user_key)).collect()))
        })
    }

    /// Returns all rows for a copy, without the block cache.
    pub(super) fn scan(&self) -> Result<impl Iterator<Item = Result<InternalValue>> + Send + use<>> {
        self.verify_file_without_digests()?;
        let mut file = BufReader::with_capacity(SCAN_BUFFER_BYTES, File::open(&*self.path)?);
        let (table, mut offset) = (self.clone(), 0);
        Ok(flatten_blocks(move || {
            if offset >= table.metadata.data_bytes {
                return Ok(None);
            }
            let block = DataBlock::new(Block::from_reader(&mut file, table.data_compression)?);
            table.verify(offset, &block.inner.header, BlockType::Data)?;
            offset += Header::serialized_len() as u64 + u64::from(block.inner.header.data_length);
            Ok(Some(block.iter().map(|row| row.materialize(block.as_slice())).collect()))
        }))
    }
}

impl Deref for Table {
    type Target = TableFile;

    fn deref(&self) -> &TableFile {
        &self.0
    }
}

impl TableFile {
    pub(crate) fn id(&self) -> TableId {
        self.id.table_id()
    }

    /// Returns the checksum that the whole file should have.
    pub(crate) fn checksum(&self) -> u128 {
        self.checksum
    }

    /// Makes the last handle delete the file.
    pub(super) fn delete_when_unused(&self) {
        self.is_deleted.store(true, Ordering::Release);
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.is_deleted.load(Ordering::Acquire)
    }

    /// Returns the last block that could not be read since the last call.
    pub(super) fn take_failed_block(&self) -> Option<(BlockHandle, BlockType)> {
        self.failed_block().take()
    }

    /// Returns the newest version of a key whose sequence number is less than `below`. `hash` is that of the Bloom filters.
    pub(super) fn get(&self, key: &[u8], below: SeqNo, hash: u64) -> Result<Option<InternalValue>> {
        let filter = match self.filter {
            Some(FilterHandle::Whole(filter)) => Some(filter),
            Some(FilterHandle::Partitioned(index)) => {
                let index = get_or_read(&self.pinned_filter_index, || self.read_index(index))?;
                find(index, key, SeqNo::MAX).map(KeyedBlockHandle::into_inner)
            }
            None => None,
        };
        if let Some(filter) = filter
            && !StandardBloomFilterReader::new(&self.block(filter, BlockType::Filter)?.data)?.contains_hash(hash)
        {
            return Ok(None);
        }

        let Some(entry) = self.find_data_block(key, below)? else { return Ok(None) };
        Ok(DataBlock::new(self.block(entry.into_inner(), BlockType::Data)?).point_read(key, below))
    }

    /// Fails if the table has no digests and its file has changed, because any of its blocks may then be stale.
    pub(super) fn verify_file_without_digests(&self) -> Result<()> {
        match self.digests()?.is_some() || checksum_of(&self.path)? == self.checksum {
            true => Ok(()),
            false => Err(damaged("checksum mismatch in a table without block digests")),
        }
    }

    pub(super) fn filter(&self) -> Option<FilterHandle> {
        self.filter
    }

    pub(super) fn is_index_partitioned(&self) -> bool {
        self.is_index_partitioned
    }

    pub(super) fn top_index(&self) -> Result<IndexBlock> {
        match self.is_index_partitioned {
            true => get_or_read(&self.pinned_index, || self.read_index(self.top_index)).cloned(),
            // It lists every block, and is too large to stay in memory.
            false => self.block(self.top_index, BlockType::Index).map(IndexBlock::new),
        }
    }

    pub(super) fn read_index(&self, handle: BlockHandle) -> Result<IndexBlock> {
        self.read_block(handle, BlockType::Index).map(IndexBlock::new)
    }

    /// Reads a block from the file, and leaves it out of the cache.
    pub(super) fn read_block(&self, handle: BlockHandle, kind: BlockType) -> Result<Block> {
        let compression = match kind {
            BlockType::Data => self.data_compression,
            BlockType::Index => self.index_compression,
            BlockType::Filter | BlockType::Meta => CompressionType::None,
        };
        let read = || {
            let block = Block::from_file(&*self.file()?, handle, compression)?;
            self.verify(*handle.offset(), &block.header, kind).map(|()| block)
        };
        read().inspect_err(|_| *self.failed_block() = Some((handle, kind)))
    }

    fn failed_block(&self) -> MutexGuard<'_, Option<(BlockHandle, BlockType)>> {
        self.failed_block.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn block(&self, handle: BlockHandle, kind: BlockType) -> Result<Block> {
        if let Some(block) = self.caches.blocks.get_block(self.id, handle.offset()) {
            return Ok(block);
        }
        let block = self.read_block(handle, kind)?;
        self.caches.blocks.insert_block(self.id, handle.offset(), block.clone());
        Ok(block)
    }

    /// Returns the data block with the first row that has this key and a sequence number less than `below`, or a later key.
    fn find_data_block(&self, key: &[u8], below: SeqNo) -> Result<Option<KeyedBlockHandle>> {
        match find(&self.top_index()?, key, below) {
            Some(partition) if self.is_index_partitioned => {
                Ok(find(&IndexBlock::new(self.block(partition.into_inner(), BlockType::Index)?), key, below))
            }
            found => Ok(found),
        }
    }

    /// Fails unless a block with a valid checksum is the one that was written at this offset.
    fn verify(&self, offset: u64, header: &Header, kind: BlockType) -> Result<()> {
        if header.block_type != kind {
            return Err(damaged("a block has the wrong type"));
        }
        let Some(digests) = self.digests()? else { return Ok(()) };

        let extent = digests.page_of(offset);
        let cached = self.caches.blocks.get_block(self.id, BlockOffset(extent.start));
        if cached.is_some_and(|page| self.identity.has_block(&page.data, offset, header)) {
            return Ok(());
        }
        let length = (extent.end - extent.start) as u32;
        let page = lsm_tree::file::read_exact(&*self.file()?, extent.start, length as usize)?;
        if !self.identity.has_block(&page, offset, header) {
            return Err(damaged("a block is not the one that was written there"));
        }

        // The cache takes a block's weight from its header.
        let header = Header { block_type: BlockType::Meta, uncompressed_length: length, ..*header };
        self.caches.blocks.insert_block(self.id, BlockOffset(extent.start), Block { header, data: page });
        Ok(())
    }

    fn digests(&self) -> Result<Option<&DigestPages>> {
        // This seeks, so it cannot use the shared file.
        get_or_read(&self.digests, || DigestPages::read(&File::open(&*self.path)?)).map(Option::as_ref)
    }

    fn file(&self) -> io::Result<Arc<File>> {
        let files = self.caches.files.as_deref();
        if let Some(file) = files.and_then(|files| files.access_for_table(&self.id)) {
            return Ok(file);
        }
        let file = Arc::new(File::open(&*self.path)?);
        files.inspect(|files| files.insert_for_table(self.id, Arc::clone(&file)));
        Ok(file)
    }
}

impl Drop for TableFile {
    fn drop(&mut self) {
        if *self.is_deleted.get_mut() {
            // After an error, the next start removes it.
            let _ = fs::remove_file(&*self.path);
            self.caches.files.iter().for_each(|files| files.remove_for_table(&self.id));
        }
    }
}

/// Returns the first entry whose block ends with this key and a sequence number less than `below`, or with a later key.
fn find(index: &IndexBlock, key: &[u8], below: SeqNo) -> Option<KeyedBlockHandle> {
    let mut entries = index.iter();
    entries.seek(key, below).then(|| entries.next())?.map(|entry| entry.materialize(index.as_slice()))
}

/// Returns the rows of the blocks that `next_block` reads, up to the first error.
fn flatten_blocks(
    next_block: impl FnMut() -> Result<Option<Vec<InternalValue>>>,
) -> impl Iterator<Item = Result<InternalValue>> {
    let (mut next_block, mut rows) = (Some(next_block), Vec::new().into_iter());
    from_fn(move || {
        while rows.len() == 0 {
            match next_block.as_mut()?() {
                Ok(block) => rows = block?.into_iter(),
                Err(error) => {
                    next_block = None;
                    return Some(Err(error));
                }
            }
        }
        rows.next().map(Ok)
    })
}

/// A failed read is not remembered, because a later one may succeed.
fn get_or_read<T>(known: &OnceLock<T>, read: impl FnOnce() -> Result<T>) -> Result<&T> {
    match known.get() {
        Some(value) => Ok(value),
        None => read().map(|value| known.get_or_init(|| value)),
    }
}

fn damaged(reason: &str) -> lsm_tree::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason).into()
}
