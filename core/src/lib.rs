//! The protocol core of Quorate: a node is a function from inputs to effects.
//!
//! Five sentences carry the whole house:
//!
//! 1. **A node is a function**: [`Node::handle`] is the only way to change a node, so a run is a list of inputs.
//! 2. **Data flows one way**: input, node, one protocol, effects, host, and later an input again.
//! 3. **Hosts are thin and replaceable**: a simulator and a TCP runtime both deliver inputs, carry out effects and wake
//!    the node at [`Node::next_deadline`].
//! 4. **Everything that decides is in the node's state**: clock readings come in, the random generator is a field, the
//!    ends of storage operations come in. A node is `Clone + Serialize`; a snapshot plus inputs replays exactly.
//! 5. **What is acknowledged is durable**: storage ends are inputs, so a crash can come between "asked" and "durable".
//!
//! Layers; a file imports only from rows above its own:
//!
//! ```text
//! vocabulary   shared  several  plain  id  time  keyspace  config  version/  row  update  durable  presence
//! calculation  placement  quorum  reach: marks of rare branches
//! speech       message/  timers  input  effect/           wire/: messages as bytes
//! stage        stamps  walls  liveness  lease  lease_guard  hashes  context  clocks
//! protocols    identity  configuration  config_log/  membership/  replica  coordinator/  hints/  repair/  refill
//!              losses  vacate  expiry  chain/
//! node         router, then node: the only files that import protocols;  marks: the list of what sweeps ask for
//! storage      wal/: the log over `trait Disk`;  store/: log, then tree. Used by hosts, not by protocols.
//! ```
//!
//! Read [`node`] first, then `router.rs`, then `coordinator/mod.rs`.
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
pub use protocol::hints::who_missed;
pub use protocol::identity::Standing;

/// A hash of this crate's sources. It is part of the simulator's build fingerprint.
#[doc(hidden)]
pub const SOURCE_HASH: &str = env!("QUORATE_SOURCE_HASH");
