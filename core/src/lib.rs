//! The protocol core of Quorate: a deterministic, sans-I/O state machine that turns inputs into effects.
//!
//! Design rules:
//!
//! 1. **One entry point**: [`Node::handle`] is the only way to change a node, so a run is a list of inputs.
//! 2. **One-way data flow**: an input goes to the node and on to one protocol, which emits effects. The host executes
//!    them and later delivers the results as new inputs.
//! 3. **Thin, replaceable hosts**: the simulator and the TCP runtime both deliver inputs, execute effects and wake the
//!    node at [`Node::next_deadline`].
//! 4. **No hidden state**: clock readings and storage completions are inputs, and the RNG is a field. A node is
//!    `Clone + Serialize`, so a snapshot plus the inputs after it replays exactly.
//! 5. **Acknowledged means durable**: storage completions are inputs, so a crash can fall between issuing a write and
//!    its becoming durable.
//!
//! The crate is layered. A module imports only from its own layer and the rows above it:
//!
//! | layer | contents |
//! |---|---|
//! | [`types`] | ids, time, configuration, keyspaces, versions, rows |
//! | [`cluster`] | cluster metadata, replica placement, quorum rules |
//! | [`io`] | inputs, effects, timers, storage operations, peer messages |
//! | [`stored`] | the bytes of metadata rows, Raft entries, chain updates and chain frames |
//! | [`wire`] | the wire format |
//! | [`storage`] | the write-ahead log and the store built on it; used by hosts |
//! | `state` | state that the protocols share: clocks, reachability, read leases, Merkle hashes |
//! | `protocol` | Raft, SWIM, quorum reads and writes, chain replication, hinted handoff, anti-entropy, rebuild |
//! | `router`, [`node`] | dispatch of each input to its protocol, the public [`Node`], and its [saved form](node::saved) |
//! | [`memory_host`] | a node with a store in memory, for benchmarks |
//! | [`operator`] | operator commands and status advice, as state machines; used by tools and hosts |
//!
//! [`types::coverage`] lists the rare branches that a simulator sweep should reach.
//!
//! To write a host, start with [`Node`], [`Input`] and [`Effect`]. A host also keeps the version of its disk's format:
//! see [`Node::with_disk_version`], [`Node::wanted_disk_version`] and [`cluster::ClusterState::finalization`]. One that
//! does none of this serves at [`cluster::ClusterVersion::OLDEST_SERVED`], once there is a Raft leader.
//!
//! To follow a request, read `node/inputs.rs`, `router.rs` and `protocol/coordinator/mod.rs`, in that order.
#![no_std]
extern crate alloc;

pub mod cluster;
pub mod io;
pub mod memory_host;
pub mod node;
pub mod operator;
mod protocol;
mod router;
mod state;
pub mod storage;
pub mod stored;
pub mod types;
pub mod wire;

pub use io::effect::{Effect, Effects};
pub use io::input::Input;
pub use node::Node;
pub use protocol::gc::GcStatus;
pub use protocol::hints::hint_target;
pub use protocol::identity::IdentityStatus;
pub use state::restart::Service;

/// A hash of this crate's sources. It is part of the simulator's build fingerprint.
#[doc(hidden)]
pub const SOURCE_HASH: &str = env!("QUORATE_SOURCE_HASH");

#[cfg(test)]
mod tests;
