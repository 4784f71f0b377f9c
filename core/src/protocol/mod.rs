//! The protocols. Each is a state machine that the router feeds with inputs and that emits effects.
//!
//! | module | protocol |
//! |---|---|
//! | `identity` | bootstrap, joining, and fencing of a node whose disk has lost data |
//! | `join_contacts` | join requests to members that a new node's metadata does not list |
//! | `raft` | the Raft log of configuration changes |
//! | `config_apply` | applying committed configuration changes |
//! | `version_gate` | keeping newer rows off a disk with an older format |
//! | `prefix_check` | the search for keys of a keyspace that is being added |
//! | `swim` | SWIM failure detection |
//! | `coordinator` | quorum reads and writes, on the node that received the request |
//! | `replica` | the replica's side of quorum reads and writes |
//! | `region_relay` | relaying of a write within a remote region |
//! | `chain` | chain replication |
//! | `scan` | listing keys through read quorums |
//! | `hints` | hinted handoff |
//! | `anti_entropy` | Merkle-tree repair |
//! | `backfill` | indexing of existing data |
//! | `stream` | the bulk copy that precedes a rebuild |
//! | `rebuild` | rebuilding a replica from the other replicas |
//! | `data_loss` | recovery from the loss of local rows |
//! | `range_repair` | replacement of lost rows from the other replicas |
//! | `disk_space` | reports of a full disk |
//! | `cleanup` | dropping partitions that have moved away |
//! | `ttl` | expiry of values |
//! | `value_repair` | replacement of a damaged value from another replica |
//! | `gc` | garbage collection of tombstones |

pub(crate) mod anti_entropy;
pub(crate) mod backfill;
pub(crate) mod chain;
pub(crate) mod cleanup;
pub(crate) mod config_apply;
pub(crate) mod coordinator;
pub(crate) mod data_loss;
mod deletion_memory;
pub(crate) mod gc;
pub(crate) mod health_reports;
pub(crate) mod hints;
pub(crate) mod identity;
pub(crate) mod join_contacts;
pub(crate) mod prefix_check;
pub(crate) mod raft;
pub(crate) mod range_repair;
pub(crate) mod rebuild;
pub(crate) mod region_relay;
pub(crate) mod replica;
pub(crate) mod scan;
pub(crate) mod stream;
pub(crate) mod swim;
pub(crate) mod ttl;
pub(crate) mod value_repair;
pub(crate) mod version_gate;
