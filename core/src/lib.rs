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
//! Layers; a module imports only from the rows above its own:
//!
//! ```text
//! types/      ids, time, configuration, keyspaces, versions, rows, coverage points
//! cluster/    cluster metadata, replica placement, quorum rules
//! io/         inputs, effects, timers, messages, wire format, storage operations
//! storage/    wal/: the write-ahead log over `trait Disk`; store/: log plus tree. Used by hosts.
//! state/      state shared by the protocols: clocks, reachability, read leases, Merkle hashes
//! protocol/   identity, raft/, swim/, replica, coordinator/, hints/, anti_entropy/, rebuild,
//!             data_loss, cleanup, ttl, chain/, region_relay, config_apply
//! top level   router and node, the only modules that import protocols; coverage_points
//! ```
//!
//! Start with [`node`], then read the router and the coordinator.
#![no_std]
extern crate alloc;

pub mod cluster;
mod compat;
pub mod coverage_points;
pub mod io;
pub mod node;
mod protocol;
mod router;
mod state;
pub mod storage;
pub mod types;

#[doc(hidden)]
pub use compat::*;
pub use io::effect::{Effect, Effects};
pub use io::input::Input;
pub use node::Node;
pub use protocol::hints::hint_target;
pub use protocol::identity::IdentityStatus;

/// A hash of this crate's sources. It is part of the simulator's build fingerprint.
#[doc(hidden)]
pub const SOURCE_HASH: &str = env!("QUORATE_SOURCE_HASH");
