//! The released API of the protocol core.
#![no_std]

pub use quorate_node::*;
