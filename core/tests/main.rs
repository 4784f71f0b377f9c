//! The core's integration tests, in one executable.

mod membership;
mod models;
mod protocol;
mod scaled;
mod store;
mod wire;
