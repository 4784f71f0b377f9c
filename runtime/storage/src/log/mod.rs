//! The files of the write-ahead log (WAL), and the free space for them. The log's format is in `quorate_core::wal`.
//!
//! | module         | contents                                                                  |
//! |----------------|---------------------------------------------------------------------------|
//! | `disk`         | segment files of the write-ahead log, and the directory lock              |
//! | `last_segment` | records the newest log segment, so that its loss is detected              |
//! | `segments`     | creates and deletes log segments in the background, and checks free space |
//! | `reserve`      | free space, and the space reserved for a full disk                        |

pub mod disk;
pub(crate) mod last_segment;
pub(crate) mod reserve;
pub(crate) mod segments;
