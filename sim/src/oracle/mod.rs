//! What must be true, whatever goes wrong: one file per promise.
//!
//! Oracles watch the run from outside. They believe no node: what is durable they learn from the simulated disks, what
//! was promised from the plan, what was answered from the clients. The cheap ones look after every event at what it
//! touched; the others when the run ends. The first that is broken ends the run. All that they learn is [`Seen`], and
//! routing.rs says who looks at what; operations.rs does that for the steps of a client's operation.
//!
//! | file | promise |
//! |---|---|
//! | dots.rs | A1: no two write events share a name, no name has two contents |
//! | clocks.rs | A4: a clock never goes back, across restarts too, and never runs away from its wall; trusted walls alone stamp |
//! | quorums.rs | B2: a query reports every version whose store phase ended before it began |
//! | ends.rs | a value ends when it was said, and not before |
//! | durable.rs | B3: acknowledged means durable on as many homes as were asked for; A3, B6 across restarts |
//! | monotonic.rs | B4: quorum reads never go back, and see what was acknowledged before; no acknowledged write is hidden by the future |
//! | regions.rs | F1, F3: a region's quorum finds what another one of it, or one of every region, has acknowledged or shown |
//! | available.rs | whoever asks on a side of a cut that has what a request needs is served |
//! | answers.rs | B5: one effect per operation; every call is answered exactly once |
//! | epochs.rs | no client sees a stale epoch |
//! | chains.rs | D1 to D5: what a chain is said to have all members have; who answers alone is a member |
//! | load.rs | G1: no node takes in more writes at a time than it has room for |
//! | hints.rs | C1: what is kept for homes that are away has its bound |
//! | pace.rs | C4: what homes have missed is brought no faster than they have said |
//! | traffic.rs | F4: no storm after everything was healed, and little is sent by who has nothing to do |
//! | presence.rs | E7: the dead are missed in time, and nobody who is there |
//! | copies.rs | E6: a new copy counts once it holds what its sources held |
//! | leftovers.rs | E4, E5: nothing is taken in or kept that belongs elsewhere, or has ended |
//! | votes.rs | D5: no vote while a leader counts on the voter |
//! | elects.rs | a majority of voters that hears each other has a leader soon |
//! | order.rs | D6, E1: one order of changes of the cluster, one leader for each term |
//! | values.rs | no value that nobody wrote, no write both failed and visible; B6: what a home shows never goes back |
//! | linear.rs | B1: histories of linearizable keys have an order |
//! | honest.rs | a log calls nothing lost that is not, and no node stays out without a reason |
//! | siblings.rs | H, of siblings: no value goes before somebody who has seen it writes again |
//! | ledger.rs | H: what was acknowledged survives; C5: it comes to every home; A3, A5: it is the same everywhere in the end |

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

/// All the oracles, and what they need to know of operations.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Oracles {
    /// Nodes that have started on a disk which had broken its word. What leans on disks is not demanded from then on, but for what
    /// concerns the disk of another node alone.
    deceived: BTreeSet<usize>,
    /// A promise is broken: the run is over, and what is left of its last event is not judged.
    is_over: bool,
    ops: Table<Asked>,
    /// Keys whose homes have changed.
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

/// An operation that has begun.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Asked {
    /// By which a plan knows it.
    number: u32,
    key: u32,
    /// When it began, in true time.
    invoke: u64,
    /// Of its key and value, if it writes.
    bytes: u64,
    what: Option<Do>,
    /// The node that it asks first reaches all that it needs, and nothing else is wrong.
    must_serve: bool,
    /// Whose answers it waits for, and how many at least.
    need: Need,
    needed: u8,
    /// Whom it asked first.
    via: u32,
    /// What its client had seen and says so.
    context: Option<Summary>,
    /// How long what it writes lasts, if not for ever.
    lasts: Option<Lasts>,
    /// What a read must see at least; and what because of its region.
    floor: Summary,
    near: Summary,
    ending: Option<Ending>,
    /// So many copies of its key were lost while its answer was on the way: the homes that it speaks of may be these.
    lost: usize,
    /// How often it was asked.
    calls: u32,
    /// Versions above this were far ahead of its coordinator's wall when its own was chosen.
    bound: Option<Hlc>,
}

/// Where a key has been kept since it left the homes of its founding.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Moved {
    /// All that ever were its homes, in the order in which they came.
    homes: Vec<u32>,
    /// Its homes after each change, and those that it moves to.
    sets: Vec<(Vec<u32>, Vec<u32>)>,
}

/// Collects what is broken, each with the key and the operation that it is about.
struct Docket(Vec<Broken>);

impl Docket {
    fn enter(&mut self, key: impl Into<Option<usize>>, op: impl Into<Option<u32>>, judgement: Judgement) {
        if let Err(broken) = judgement {
            self.0.push(Broken { key: key.into(), op: op.into(), ..broken });
        }
    }
}

impl Oracles {
    /// For a run of a plan that asks for so many keys.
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

    /// Something happened: who has to know learns of it, and what is broken by it comes back.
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

    /// Whether a disk has broken its word unnoticed.
    pub(crate) fn is_deceived(&self) -> bool {
        !self.deceived.is_empty()
    }

    /// Whether what leans on disks can be demanded still.
    fn is_demanded(&self, leans_on_disks: bool) -> bool {
        !(leans_on_disks && self.is_deceived())
    }

    /// A home's copy may be gone, and another one made in its place: nothing is demanded that no other home had.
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

    /// The homes of a key are others from now on, or will be.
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

    /// A call that a living node has never answered, although nothing is left to do.
    fn over(&self, docket: &mut Docket) {
        if let Some(op) = self.answers.first_open() {
            let key = self.ops[op as usize].key as usize;
            docket.enter(key, op, broken(Property::AnsweredOnce, "a client asked and was never answered"));
        }
    }

    /// Whether homes hold the same of a key in the end. A version is given out twice only where disks lie, by a node that
    /// was put back unnoticed; in any other run that alone breaks a promise. Of siblings such a node says as well that it has
    /// seen all that it wrote, which it has not any more.
    fn converged(&self, key: usize, held: &[(usize, Option<&Record>)]) -> Judgement {
        let has_forgotten = |version: Version| {
            let is_replaced = || self.honest.was_replaced(version.dot.actor.node.0 as usize - 1);
            self.is_deceived() && matches!(held.first(), Some((_, Some(Record::Siblings(_))))) && is_replaced()
        };
        Ledger::converged(held, |version| self.dots.is_doubled(key, version) || has_forgotten(version))
    }

    /// Somebody who takes another for gone, and whom.
    pub(crate) fn missed(&self) -> Option<(usize, usize)> {
        self.presence.missed()
    }

    /// Whether homes hold the same of a key.
    pub(crate) fn agree(&self, key: usize, held: &[(usize, Option<&Record>)]) -> bool {
        self.converged(key, held).is_ok()
    }

    /// Whether the history of a key must have an order.
    pub(crate) fn is_judged(&self, keys: &Keys, key: u32) -> bool {
        keys[key as usize].linearizable && self.is_demanded(Property::Linearizable.leans_on_disks())
    }

    /// Whether the history of a key has to be judged as a whole.
    pub(crate) fn is_in_doubt(&self, key: u32) -> bool {
        !self.is_over && self.linear.is_in_doubt(key)
    }

    /// The operation of a call, by the number that a plan knows; absent if there is no such call.
    pub(crate) fn op_of_call(&self, call: usize) -> Option<u32> {
        self.answers.op_of_call(call).map(|op| self.number_of(op))
    }

    /// The number by which a plan knows an operation.
    pub(crate) fn number_of(&self, op: u32) -> u32 {
        self.ops[op as usize].number
    }

    /// The version that was chosen last for an operation.
    pub(crate) fn version_of(&self, op: u32) -> Option<Version> {
        self.answers.versions_of(op).last()
    }

    /// A run was loaded: its judge of histories hears again what it heard.
    pub(crate) fn hear_again(&mut self, keys: usize, record_of: impl Fn(u32) -> OpRecord) {
        for told in self.linear.forget(keys) {
            let chosen = self.answers.versions_of(told.op()).next();
            self.linear.hear(told, &record_of(told.op()), chosen);
        }
    }
}
