//! What the protocols promise, told as stories on a cluster of which every step is visible.

mod chain;
mod clocks;
mod config_log;
mod copies;
mod expiry;
mod forwarding;
mod hints;
mod introductions;
mod leases;
mod membership;
mod once;
mod protocols;
mod reconfiguration;
mod recovery;
mod refill;
mod regions;
mod repair;
mod siblings;
mod story;
