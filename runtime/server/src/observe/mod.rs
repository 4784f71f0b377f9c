//! Observability: metrics, cluster health, request load, and bounded histories of epochs and log lines.

pub mod epoch_history;
mod eviction;
pub mod health;
pub(crate) mod impairments;
pub mod load;
pub mod log_tail;
pub mod metrics;
pub(crate) mod process;
pub(crate) mod progress;
