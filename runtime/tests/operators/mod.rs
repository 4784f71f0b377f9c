//! End-to-end tests of operator tasks on the real binary: configuring, serving, managing and monitoring a cluster.
#![cfg(all(feature = "store", unix))]

mod addresses;
mod backup_completeness;
mod backup_restore;
mod bench;
mod cluster_identity;
mod config;
mod data_loss;
#[cfg(target_os = "linux")]
mod demo;
mod deploy;
mod harness;
mod joining;
mod keyspace_reports;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod launch;
mod leadership;
mod members;
mod online_changes;
mod recording;
mod removal;
mod repair;
mod scale_out;
mod settings;
mod sloppy;
mod stale_data;
mod status;
mod status_page;
mod stop_check;
mod versions;
