//! Protocol tests: scripted scenarios on an in-memory cluster in which the test controls every step.

mod anti_entropy;
mod chain;
mod chain_ttl;
mod clocks;
mod dedup;
mod forwarding;
mod handshakes;
mod harness;
mod hints;
mod index;
mod leases;
mod moves;
mod online_changes;
mod quorum;
mod raft;
mod rebuild;
mod reconfiguration;
mod recovery;
mod regions;
mod replica_reports;
mod scan;
mod serving_evidence;
mod siblings;
mod swim;
mod ttl;
