//! Basic types shared by every layer: ids, time, configuration, versions and stored rows.

pub mod chain_position;
pub mod chain_update;
pub(crate) mod codec;
pub mod config;
pub mod coverage;
pub(crate) mod decimal;
pub mod dedup;
pub(crate) mod fifo_map;
pub(crate) mod fingerprint;
pub mod id;
pub(crate) mod key_hash;
pub mod key_view;
pub mod keyspace;
pub mod limits;
pub mod member_state;
pub mod non_empty;
pub mod operation;
pub(crate) mod partition_map;
pub mod row;
pub mod scaling;
pub mod shared;
pub mod span;
pub mod time;
pub mod transaction;
pub mod version;
