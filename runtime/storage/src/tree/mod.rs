//! The LSM tree below the write-ahead log: its rows, its backends, and the small files that describe it.
//!
//! | module            | contents                                                         |
//! |-------------------|------------------------------------------------------------------|
//! | `lsm`             | rows, the record cache and snapshots, on top of a backend        |
//! | `backend`         | the interface to the library that keeps the tables               |
//! | `builtin`         | the default backend, on top of the `lsm-tree` crate              |
//! | `rocks`           | the RocksDB backend, with the cargo feature `rocksdb`            |
//! | `disk_engine`     | the choice of backend, and its record in a data directory        |
//! | `fault`           | classifies the errors and panics of `lsm-tree`                   |
//! | `loss`            | row ranges that are lost                                         |
//! | `table_index`     | the tables of a tree and their row ranges                        |
//! | `metadata_backup` | a second copy of the node's own rows and of the flushed position |
//! | `descriptors`     | the engine's share of the process's file descriptors             |
//! | `sizing`          | the default size of the block cache, within the memory limit     |

pub(crate) mod backend;
pub(crate) mod builtin;
pub mod descriptors;
pub(crate) mod disk_engine;
pub(crate) mod fault;
pub(crate) mod loss;
pub(crate) mod lsm;
pub(crate) mod metadata_backup;
#[cfg(feature = "rocksdb")]
pub(crate) mod rocks;
pub(crate) mod scrub_pass;
pub mod sizing;
pub(crate) mod table_index;
