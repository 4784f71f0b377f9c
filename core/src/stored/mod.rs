//! Stored forms: the bytes of metadata rows, Raft entries, chain updates and chain frames.
//!
//! These formats are postcard, which names no fields, and cluster version 1 has fixed their layout. Version 2 encodes its
//! concepts as *envelopes*: values that version 1 never produces. Disks and peers still hold those bytes, and only this
//! module knows them. It gives the types of the other modules their serde implementations, so they cannot be written in
//! another form.
//!
//! | concept | envelope | file |
//! |---|---|---|
//! | transaction, scan | a compare-and-set on a version that no write can have | `attempt` |
//! | amendment, prefix confirmation, GC fence | a move of partition 65,535 | `change` |
//! | layout | the row of node 0 | `cluster_row` |
//! | GC floor, recovery epoch | a replica on node 0 | `cluster_row` |
//! | purge, index backfill | a put on a data row; a range deletion after all index rows | `step` |
//! | update with a TTL | content although the condition failed | `update` |
//! | scan, GC and stream messages | a chain `Order` or `Answer` with a reserved slot | `chain` |
//! | forwarded level | a replica count of 16 to 18 | `level` |
//!
//! A malformed envelope converts to the plain value that it looks like, which is invalid and has no effect. Never add an
//! envelope: a later version appends a variant, or a field of the frame.

mod attempt;
pub(crate) mod chain;
mod change;
pub(crate) mod cluster_row;
mod level;
mod mirror;
mod step;
#[cfg(test)]
mod tests;
mod timers;
mod update;

pub use attempt::open_scan_query;
pub use chain::open_chain_message;
pub use change::enveloped_bytes;
pub use step::open_step;
