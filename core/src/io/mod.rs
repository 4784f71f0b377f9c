//! The interface between a node and its host: inputs, effects, timers, storage operations and peer messages.

pub mod effect;
pub mod input;
pub mod message;
mod request_timers;
pub mod scan;
pub mod storage_op;
pub(crate) mod timers;
