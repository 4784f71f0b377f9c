//! The simulator's integration tests, in one executable. `wal_model` is support code.

mod corpus;
mod determinism;
mod digests;
mod exhaustive;
mod joins;
mod leaderless;
mod leaks;
mod mutants;
mod released_api;
mod replacement;
mod replay;
mod scenarios;
mod snapshots;
mod wal_crash;
mod wal_damage;
mod wal_model;
