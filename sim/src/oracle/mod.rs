//! Oracles: the properties that must hold under any faults, one file per property.
//!
//! Oracles observe a run from outside and trust no node. They learn what is durable from the simulated disks, what is
//! required from the plan, and what was answered from the clients. Cheap checks run after every event, on the state
//! that it touched; the others run at the end. The first violation ends the run. All input arrives as a [`Seen`]:
//! routing.rs dispatches it to the oracles, and operations.rs does so for the steps of a client operation.
//!
//! | file | property |
//! |---|---|
//! | dots.rs | no two writes share a dot, and no dot has two contents |
//! | clocks.rs | an HLC never goes back, even across restarts, and stays near the wall clock; only trusted wall clocks issue timestamps |
//! | quorums.rs | a query phase reports every version whose store phase ended before it began |
//! | ttl.rs | a value expires at its deadline, and not before |
//! | durable.rs | an acknowledged write is durable on as many replicas as required; restarts lose no value and lower no version |
//! | monotonic.rs | quorum reads never go back and see earlier acknowledged writes; future timestamps hide no acknowledged write |
//! | regions.rs | a region's local quorum sees what a local quorum of that region, or an `each_quorum`, acknowledged or returned |
//! | available.rs | a request succeeds on any side of a network partition that has the replicas it needs |
//! | answers.rs | each operation takes effect at most once, and each call is answered exactly once |
//! | epochs.rs | no client sees a stale epoch |
//! | chains.rs | every chain member holds the committed updates; only members serve local reads |
//! | load.rs | the bytes of writes in flight at a node are bounded |
//! | hints.rs | hint storage is bounded |
//! | pace.rs | missed writes are sent no faster than the receiver allows |
//! | traffic.rs | no message storm after healing, and little traffic from idle nodes |
//! | detection.rs | crashed nodes are detected in time, and live nodes are not declared dead |
//! | copies.rs | a new replica is in sync only once it holds what its sources held |
//! | leftovers.rs | a node accepts and keeps no data that belongs elsewhere or has expired |
//! | votes.rs | a voter grants no vote while a leader relies on its lease promise |
//! | election.rs | a connected majority of voters elects a leader soon |
//! | order.rs | cluster changes are totally ordered, and each term has at most one leader |
//! | values.rs | every value read was written, failed writes are never visible, and a replica's version never decreases |
//! | linear.rs | histories of linearizable keys are linearizable |
//! | wal_loss.rs | the WAL reports no loss that did not happen, and no node is fenced without reason |
//! | siblings.rs | a sibling disappears only when a write that saw it replaces it |
//! | acked_writes.rs | acknowledged writes survive and reach every replica, and replicas converge |

mod acked_writes;
mod availability;
mod chains;
mod clocks;
pub(crate) mod detection;
mod dots;
mod durable;
pub(crate) mod election;
mod epochs;
mod garbage;
mod hints;
mod linearizable;
mod load;
mod monotonic;
mod observation;
mod operations;
mod property;
mod quorums;
mod raft_safety;
mod rebuild;
mod regions;
mod repair_rate;
mod replies;
mod routing;
mod siblings;
mod traffic;
mod ttl;
mod values;
mod votes;
mod wal_loss;

pub(crate) use epochs::tells_of_epochs;
pub(crate) use garbage::Leftover;
pub(crate) use hints::HintBytes;
pub(crate) use linearizable::judge as judge_linearizable;
pub(crate) use observation::{Seen, Written};
pub(crate) use property::{Broken, node_name};
pub use property::{DECEIVED, Property, Violation};
pub(crate) use traffic::Sent;

use crate::history::{Ending, OpRecord};
use crate::keys::Keys;
use crate::table::Table;
use acked_writes::Ledger;
use availability::Available;
use chains::Chains;
use clocks::Clocks;
use detection::Presence;
use dots::Dots;
use durable::Durable;
use election::Elects;
use linearizable::Linear;
use load::Load;
use monotonic::Monotonic;
use property::{Judgement, broken};
use quorate_core::cluster::ClusterState;
use quorate_core::types::keyspace::Need;
use quorate_core::types::version::{Hlc, Record, Summary, Version};
use quorate_traces::{Do, Lasts, Plan, Shape};
use quorums::Quorums;
use raft_safety::Order;
use rebuild::Copies;
use regions::Regions;
use repair_rate::Pace;
use replies::Answers;
use serde::{Deserialize, Serialize};
use siblings::Siblings;
use std::collections::{BTreeMap, BTreeSet};
use traffic::Traffic;
use ttl::Ends;
use values::Values;
use votes::Votes;
use wal_loss::Honest;

/// All oracles, and the per-operation state that they share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Oracles {
    /// Nodes that started on a disk that had silently lost durable data. Once there is one, properties that rely on
    /// durability are no longer checked, except those that involve only another node's disk.
    deceived: BTreeSet<usize>,
    /// Whether a property has been violated. The run is then over, and the rest of its last event is not checked.
    is_over: bool,
    ops: Table<Asked>,
    /// The replica history of each key whose replica set has changed.
    moved: BTreeMap<usize, Moved>,
    dots: Dots,
    clocks: Clocks,
    quorums: Quorums,
    durable: Durable,
    monotonic: Monotonic,
    regions: Regions,
    available: Available,
    load: Load,
    pace: Pace,
    traffic: Traffic,
    presence: Presence,
    copies: Copies,
    votes: Votes,
    elects: Elects,
    answers: Answers,
    values: Values,
    honest: Honest,
    ledger: Ledger,
    siblings: Siblings,
    ends: Ends,
    linear: Linear,
    order: Order,
    pub(crate) chains: Chains,
}

/// The oracles' record of an operation that has started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Asked {
    /// The operation's number in the plan.
    number: u32,
    key: u32,
    /// The start time, in real (simulated) time.
    invoke: u64,
    /// For a write, the size of its key and value.
    bytes: u64,
    what: Option<Do>,
    /// Whether the request must succeed: its first coordinator can reach all required replicas, and there is no other
    /// fault.
    must_serve: bool,
    /// Which replicas must respond, and (`needed`) the minimum number of responses.
    need: Need,
    needed: u8,
    /// The coordinator of the first attempt.
    via: u32,
    /// The causal context that the client sent.
    context: Option<Summary>,
    /// The TTL of the written value, if it has one.
    lasts: Option<Lasts>,
    /// The minimum that a read must return, and (`region_floor`) the minimum that its region requires.
    floor: Summary,
    near: Summary,
    ending: Option<Ending>,
    /// The number of the key's replicas that were lost while the response was in flight. The response may count those
    /// replicas.
    lost: usize,
    /// The number of attempts.
    calls: u32,
    /// Timestamps above this were far ahead of the coordinator's wall clock when the operation's version was assigned.
    bound: Option<Hlc>,
}

/// The replica sets of a key since it moved from its initial replicas.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Moved {
    /// Every node that has been a replica of the key, in order of first appearance.
    homes: Vec<u32>,
    /// After each change, the current replicas and the replicas that the key is moving to.
    sets: Vec<(Vec<u32>, Vec<u32>)>,
}

/// Collects violations, each with the key and operation it concerns.
struct Docket(Vec<Broken>);

impl Docket {
    fn enter(&mut self, key: impl Into<Option<usize>>, op: impl Into<Option<u32>>, judgement: Judgement) {
        if let Err(broken) = judgement {
            self.0.push(Broken { key: key.into(), op: op.into(), ..broken });
        }
    }
}

impl Oracles {
    /// Creates the oracles for a run of `plan` that uses `keys` keys.
    pub(crate) fn new(plan: &Plan, keys: usize) -> Self {
        let Shape { cluster, patience, .. } = &plan.shape;
        let (founders, nodes, ops) = (cluster.nodes as usize, cluster.machines() as usize, plan.ops.len());
        Self {
            deceived: BTreeSet::new(),
            is_over: false,
            ops: Table::of(Asked::default(), ops),
            moved: BTreeMap::new(),
            dots: Dots::new(keys),
            clocks: Clocks::new(founders, nodes, patience.drift_max, patience.resend),
            quorums: Quorums::new(nodes, keys),
            durable: Durable::new(nodes, keys),
            monotonic: Monotonic::new(keys),
            regions: Regions::new(cluster.regions),
            available: Available::of(plan),
            load: Load::new(patience.waiting_bytes_max),
            pace: Pace::new(patience.hint_window_bytes),
            traffic: Traffic::new(nodes, keys, cluster, patience),
            presence: Presence::of(plan),
            copies: Copies::new(patience.election > 0),
            votes: Votes::new(patience.election),
            elects: Elects::of(plan),
            answers: Answers::new(nodes, ops, plan.shape.counters_from),
            values: Values::new(nodes, keys),
            honest: Honest::new(founders, nodes),
            ledger: Ledger::new(keys),
            siblings: Siblings::default(),
            ends: Ends::default(),
            linear: Linear::new(keys),
            order: Order::default(),
            chains: Chains::default(),
        }
    }

    /// Passes an observation to the oracles that need it, and returns the violations it causes.
    pub(crate) fn see(&mut self, keys: &Keys, seen: Seen<'_>) -> Vec<Broken> {
        let mut docket = Docket(Vec::new());
        if !self.is_over {
            let own = seen.of_one_disk();
            self.tell(keys, seen, &mut docket);
            if !docket.0.is_empty() {
                let is_honest = own.is_some_and(|node| !self.deceived.contains(&node));
                docket.0.retain(|broken| is_honest || self.is_demanded(broken.leans_on_disks));
                self.is_over = !docket.0.is_empty();
            }
        }
        docket.0
    }

    /// Returns whether a disk has lost durable data without being detected.
    pub(crate) fn is_deceived(&self) -> bool {
        !self.deceived.is_empty()
    }

    /// Returns whether a property is still checked. One that relies on disks is waived once a disk has lied.
    fn is_demanded(&self, leans_on_disks: bool) -> bool {
        !(leans_on_disks && self.is_deceived())
    }

    /// Records that the data on `node` may be lost and rebuilt. Versions that no other replica held are no longer
    /// required.
    fn forget_single_copies(&mut self, keys: &Keys, node: usize) {
        for key in 0..keys.len() {
            let homes = self.moved.get(&key).map_or(&keys[key].homes[..], |moved| &moved.homes);
            if homes.contains(&(node as u32)) {
                let lost = homes.iter().filter(|&&home| self.honest.is_harmed(home as usize)).count();
                self.monotonic.lost(key, lost);
                let floors = (0..self.ops.len()).filter(|&op| self.ops[op].key as usize == key);
                let open: Vec<usize> = floors.filter(|&op| self.ops[op].ending.is_none()).collect();
                for op in open {
                    (self.ops[op].floor, self.ops[op].lost) = (Summary::ABSENT, lost);
                }
            }
        }
    }

    fn configured(&mut self, keys: &Keys, node: usize, cluster: &ClusterState, docket: &mut Docket) {
        self.chains.configured(cluster);
        self.clocks.configured(cluster.members_len());
        docket.enter(None, None, self.order.configured(node, cluster));
        if !self.copies.is_news(cluster.epoch()) {
            return;
        }
        for (key, facts) in keys.iter().enumerate().filter(|(_, facts)| !facts.is_chained()) {
            let replicas = cluster.replicas(facts.place.0, facts.place.1);
            let is_sound = |node| !self.honest.is_harmed(node);
            docket.enter(key, None, self.copies.placed((key, facts), replicas, &self.durable, is_sound));
        }
    }

    /// Records that the replica set of `key` has changed or is about to change.
    fn placed(&mut self, keys: &Keys, key: usize, old: Vec<u32>, new: Vec<u32>) {
        let founding = || Moved { homes: keys[key].homes.clone(), sets: Vec::new() };
        let moved = self.moved.entry(key).or_insert_with(founding);
        for home in old.iter().chain(&new) {
            if !moved.homes.contains(home) {
                moved.homes.push(*home);
            }
        }
        self.ledger.kept_by(key, &moved.homes, &old, &self.durable);
        moved.sets.push((old, new));
        self.quorums.moved(key);
    }

    fn started(&mut self, node: usize, recovered: bool) {
        self.answers.booted(node);
        self.load.booted(node);
        self.presence.booted(node);
        self.quorums.booted(node);
        self.clocks.booted(node);
        if self.honest.is_harmed(node) {
            self.values.reborn(node);
            self.clocks.reborn(node);
        }
        if !recovered {
            self.durable.lost(node);
        }
    }

    /// Reports a call that a live node never answered, although the run has become quiescent.
    fn over(&self, docket: &mut Docket) {
        if let Some(op) = self.answers.first_open() {
            let key = self.ops[op as usize].key as usize;
            docket.enter(key, op, broken(Property::AnsweredOnce, "a client request was never answered"));
        }
    }

    /// Checks that the replicas of a key are equal at the end of the run.
    ///
    /// A version can be assigned twice only if disks lie, by a node that was rolled back undetected; in any other run
    /// that is a violation in itself. For siblings, such a node also claims to have seen all its own writes, although
    /// it has lost some.
    fn converged(&self, key: usize, held: &[(usize, Option<&Record>)]) -> Judgement {
        let has_forgotten = |version: Version| {
            let is_replaced = || self.honest.was_replaced(version.dot.actor.node.0 as usize - 1);
            self.is_deceived() && matches!(held.first(), Some((_, Some(Record::Siblings(_))))) && is_replaced()
        };
        Ledger::converged(held, |version| self.dots.is_doubled(key, version) || has_forgotten(version))
    }

    /// Returns a node that considers another node dead, and that other node.
    pub(crate) fn missed(&self) -> Option<(usize, usize)> {
        self.presence.missed()
    }

    /// Returns whether the replicas of `key` are equal.
    pub(crate) fn agree(&self, key: usize, held: &[(usize, Option<&Record>)]) -> bool {
        self.converged(key, held).is_ok()
    }

    /// Returns whether the history of `key` must be linearizable.
    pub(crate) fn is_judged(&self, keys: &Keys, key: u32) -> bool {
        keys[key as usize].linearizable && self.is_demanded(Property::Linearizable.leans_on_disks())
    }

    /// Returns whether the history of `key` needs a full linearizability check.
    pub(crate) fn is_in_doubt(&self, key: u32) -> bool {
        !self.is_over && self.linear.is_in_doubt(key)
    }

    /// Returns the plan's number for the operation that `call` belongs to, or `None` if there is no such call.
    pub(crate) fn op_of_call(&self, call: usize) -> Option<u32> {
        self.answers.op_of_call(call).map(|op| self.number_of(op))
    }

    /// Returns the plan's number for operation `op`.
    pub(crate) fn number_of(&self, op: u32) -> u32 {
        self.ops[op as usize].number
    }

    /// Returns the version most recently assigned to `op`.
    pub(crate) fn version_of(&self, op: u32) -> Option<Version> {
        self.answers.versions_of(op).last()
    }

    /// Rebuilds the online linearizability checker after a snapshot is loaded, by replaying its input events.
    pub(crate) fn hear_again(&mut self, keys: usize, record_of: impl Fn(u32) -> OpRecord) {
        for told in self.linear.forget(keys) {
            let chosen = self.answers.versions_of(told.op()).next();
            self.linear.hear(told, &record_of(told.op()), chosen);
        }
    }
}
