//! The write-ahead log and the store built on it. Hosts use them; protocols only issue storage operations.

pub mod store;
pub mod wal;
