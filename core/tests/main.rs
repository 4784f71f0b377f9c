//! The core's integration tests, in one executable.

mod host;
mod membership;
mod models;
mod protocol;
mod scaled;
mod store;
mod wire;
