//! Outcome oracles: what clients are told and what disks hold, checked across the steps and the nodes of a run.
//!
//! | file | property |
//! |---|---|
//! | dots.rs | no two writes share a dot, and no dot has two contents |
//! | clocks.rs | an HLC never goes back, even across restarts, and stays near the wall clock; only trusted wall clocks issue timestamps |
//! | quorums.rs | a query phase reports every version whose store phase ended before it began |
//! | ttl.rs | a value expires at its deadline, and not before |
//! | read_modify_write.rs | a TTL change, and a put that keeps the TTL, act on the value that a read would see |
//! | durable.rs | an acknowledged write is durable on as many replicas as required; restarts lose no value and lower no version |
//! | monotonic.rs | quorum reads never go back and see earlier acknowledged writes; future timestamps hide no acknowledged write |
//! | later_writes.rs | an `lww` write that begins after another was acknowledged wins, whatever the clocks |
//! | former_replicas.rs | the one exception to that: replicas that were dropped while they were cut off |
//! | regions.rs | a region's local quorum sees what a local quorum of that region, or an `each_quorum`, acknowledged or returned |
//! | availability.rs | a request succeeds on any side of a network partition that has the replicas it needs |
//! | request_time.rs | the bounds on round trips that it shares with `service_level/` |
//! | replies.rs | each operation takes effect at most once, and each call is answered exactly once |
//! | request_ids.rs | a write never gets the result of another with the same ID, and an unissued ID is refused |
//! | epochs.rs | no client sees a stale epoch |
//! | chains.rs | every chain member holds the committed updates; only members serve local reads |
//! | chain_log.rs | chain keys with TTLs or transactions are linearizable, and their values expire on time |
//! | scans.rs | a scan lists each key that is present throughout exactly once, and none that was deleted before it |
//! | load.rs | the bytes of writes in flight at a node are bounded |
//! | recovery.rs | service returns after a burst, and does without a member that keeps stalling |
//! | hints.rs | hint storage is bounded |
//! | repair_rate.rs | missed writes are sent no faster than the receiver allows |
//! | traffic.rs | no message storm after healing, and little traffic from idle nodes |
//! | detection.rs | crashed nodes are detected in time, and live nodes are not declared dead |
//! | rebuild.rs | a new replica is in sync only once it holds what its sources held |
//! | garbage.rs | a node accepts and keeps no data that belongs elsewhere or has expired |
//! | purges.rs | a deleted value never returns once its tombstone is purged |
//! | votes.rs | a voter grants no vote while a leader relies on its lease promise |
//! | election.rs | a connected majority of voters elects a leader soon |
//! | raft_safety.rs | cluster changes are totally ordered, and each term has at most one leader |
//! | values.rs | every value read was written, failed writes are never visible, and a replica's version never decreases |
//! | linearizable.rs | histories of linearizable keys are linearizable |
//! | wal_loss.rs | the WAL reports no loss that did not happen, and no node is fenced without reason |
//! | siblings.rs | a sibling disappears only when a write that saw it replaces it |
//! | whole_states.rs | the result of a merge or a WAL replay equals its inputs |
//! | acked_writes.rs | acknowledged writes survive and reach every replica, and replicas converge |
//! | chain_model.rs, compared_chains.rs | the model of a chain's updates, and the chains whose members can be compared |
//! | rollbacks.rs | the limits of what a lying disk excuses |

pub(super) mod acked_writes;
pub(super) mod availability;
pub(super) mod chain_log;
pub(super) mod chain_model;
pub(super) mod chains;
pub(super) mod clocks;
pub(super) mod compared_chains;
pub(crate) mod detection;
pub(super) mod dots;
pub(super) mod durable;
pub(crate) mod election;
pub(super) mod epochs;
pub(super) mod former_replicas;
pub(super) mod garbage;
pub(super) mod hints;
pub(super) mod later_writes;
pub(super) mod linearizable;
pub(super) mod load;
pub(super) mod monotonic;
pub(super) mod purges;
pub(super) mod quorums;
pub(super) mod raft_safety;
pub(super) mod read_modify_write;
pub(super) mod rebuild;
pub(super) mod recovery;
pub(super) mod regions;
pub(super) mod repair_rate;
pub(super) mod replies;
pub(super) mod request_ids;
pub(super) mod request_time;
pub(super) mod rollbacks;
pub(super) mod scans;
pub(super) mod siblings;
pub(super) mod traffic;
pub(super) mod ttl;
pub(super) mod values;
pub(super) mod votes;
pub(super) mod wal_loss;
pub(super) mod whole_states;
