//! The client against mock nodes, whose replies each test decides. The acceptance tests run it against real ones.

mod mock;

mod client_ids;
mod locks;
mod ranges;
mod retries;
mod sharing;
mod update;
