//! The protocols. Each is a state machine that the router feeds with inputs and that emits effects.

pub(crate) mod anti_entropy;
pub(crate) mod chain;
pub(crate) mod cleanup;
pub(crate) mod config_apply;
pub(crate) mod coordinator;
pub(crate) mod data_loss;
pub(crate) mod hints;
pub(crate) mod identity;
pub(crate) mod raft;
pub(crate) mod rebuild;
pub(crate) mod region_relay;
pub(crate) mod replica;
pub(crate) mod swim;
pub(crate) mod ttl;
