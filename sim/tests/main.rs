//! The simulator's integration tests, in one executable. `scaled` and `wal_model` are support code.

mod corpus;
mod determinism;
mod digests;
mod exemptions;
mod exhaustive;
mod joins;
mod leaderless;
mod leaks;
mod mutants;
mod replacement;
mod replay;
mod scaled;
mod scenarios;
mod snapshots;
mod wal_crash;
mod wal_damage;
mod wal_model;
