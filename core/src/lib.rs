//! The protocol core of Quorate: a deterministic, sans-I/O state machine that turns inputs into effects.
//!
//! To write a host, start with [`Node`], [`Input`] and [`Effect`]. A host delivers inputs, executes effects, and wakes the
//! node at [`Node::next_deadline`]. Clock readings and storage completions are inputs too, so a snapshot of a node and the
//! inputs after it replay exactly.
//!
//! | module | contents |
//! |---|---|
//! | [`types`] | ids, time, configuration, keyspaces, versions, rows |
//! | [`cluster`] | cluster metadata, replica placement, quorum rules |
//! | [`io`] | inputs, effects, storage operations, peer messages and their wire format |
//! | [`storage`] | the write-ahead log and the store built on it |
//! | [`operator`] | operator commands and status advice, as state machines |
//!
//! Everything here speaks cluster version 2. The implementation is in `quorate-node`, whose
//! types can grow; this crate re-exports those that are fixed, and converts the others.
#![no_std]
extern crate alloc;

pub mod cluster;
mod codec;
mod effects;
pub mod io;
mod logged_store;
pub mod node;
pub mod operator;
pub mod storage;
mod timer_set;
mod tree;
pub mod types;

pub use io::effect::{Effect, Effects};
pub use io::input::Input;
pub use node::Node;
#[doc(hidden)]
pub use quorate_node::SOURCE_HASH;
pub use quorate_node::{GcStatus, IdentityStatus, hint_target};

/// Conversions for the other crates of this workspace. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::logged_store::released_opened;
    pub use crate::node::internal::{inner_node, replay_input, unwrap_node, wrap_node};
    pub use crate::tree::internal_batch;
}
