//! The types of cluster versions 1 and 2: the released Rust API, and the schema of the postcard formats.
//!
//! Programs match these enums exhaustively, and disks and peers hold their bytes, so nothing here can gain a variant or a
//! field. Version 2 therefore encodes its concepts as *envelopes*: values that version 1 never produces. Only this
//! module knows them. It converts each type to and from the one that the rest of the crate uses.
//!
//! | concept | envelope | file |
//! |---|---|---|
//! | transaction, scan | a compare-and-set on a version that no write can have | `attempt` |
//! | page, transaction result, scan refusal | a value; a previous value; a refusal that cannot apply to a scan | `client` |
//! | amendment, prefix confirmation, GC fence | a move of partition 65,535 | `cluster` |
//! | layout | the row of node 0 | `cluster` |
//! | GC floor, recovery epoch | a replica on node 0 | `cluster` |
//! | raised disk version | a proposal | `host` |
//! | purge, index backfill | a put on a data row; a range deletion after all index rows | `storage` |
//! | update with a TTL | content although the condition failed | `update` |
//! | scan, GC and stream messages | a chain `Order` or `Answer` with a reserved slot | `chain` |
//! | forwarded level | a replica count of 16 to 18 | `message` |
//!
//! A malformed envelope converts to the plain value that it looks like, which is invalid and has no effect. The internal
//! types that are stored (`Change`, `ClusterRow`, `ClusterRows`, `PartitionConfig`, `Update`) get their serde
//! implementations here, so they cannot be written in another form. Never add an envelope.
//!
//! A value of a later version has its own encoding, and reaches a released reader in the opaque form of `carrier`.

mod attempt;
mod carrier;

pub mod chain;
pub mod client;
pub mod cluster;
pub mod host;
pub mod message;
mod mirror;
pub mod notice;
pub mod row;
pub mod storage;
mod stored_change;
#[cfg(test)]
mod tests;
mod timers;
pub mod update;
