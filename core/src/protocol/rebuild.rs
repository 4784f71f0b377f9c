//! Coming back: a home whose copy of a partition was lost is given another one by the homes that still have theirs.
//!
//! A library that has burnt down and is lent the books of its sisters, to copy them. Until the shelves are full nobody is sent
//! there, but whatever is printed meanwhile is delivered to it as well. How many sisters must have lent all they had follows from
//! what was promised: of keys that a majority answers for, so many that every majority has one of them; of all others each, since
//! a single home may have acknowledged a write alone.
//!
//! The home asks for some partitions at a time, in turn; the others see to it that it has all they hold, as they bring what somebody
//! has missed ([`crate::hints`]): what one of them has brought the next one leaves out, and the home takes no more than leaves it
//! time for its clients. What a home held when it was asked counts, if it acted under the epoch that made the new copy: by then no
//! write is done without the new copy having been asked to store it. When enough have said that everything is there, the home
//! proposes that its copy counts ([`crate::cluster::Step::Count`]), and again until that is decided.
//!
//! State: the partitions whose copy here does not count, and who has brought all of them. A restart asks anew.
//!
//! Source: riak_kv#679 for what goes wrong where a lost copy is filled and goes on as if it were the old one.

use crate::cluster::{COUNTED_TOGETHER, Change, PartitionChange, Replicas, Stage, Step, sources_needed};
use crate::io::message::{Body, HintMessage};
use crate::io::timers::RefillTimer;
use crate::state::context::{Context, NodeState};
use crate::state::merkle::{Place, in_turn};
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Epoch, GroupId, NodeId};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// So many partitions are asked for at a time.
const TOGETHER: usize = 64;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Refill {
    empty: BTreeMap<Place, Copy>,
    /// What was asked for last: one that nobody can fill is in no other's way.
    last: Option<Place>,
}

/// A copy that does not count yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Copy {
    life: Epoch,
    /// Who has brought all that it held.
    brought_by: BTreeSet<NodeId>,
    /// When the others are asked again, and how long they are waited for then.
    again: Option<(Instant, Duration)>,
}

impl Refill {
    /// Looks through all partitions once.
    pub(crate) fn recover(shared: &NodeState) -> Self {
        let mut refill = Self::default();
        if !shared.cluster.is_as_founded() {
            shared.cluster.places().for_each(|place| refill.look_at(shared, place));
        }
        refill
    }

    fn look_at(&mut self, shared: &NodeState, place: Place) {
        // Whoever joins a chain is brought all of it by the chain.
        if shared.cluster.is_chain(place.0) {
            return;
        }
        let replicas = shared.cluster.replicas(place.0, place.1);
        match replicas.home(shared.me) {
            Some(home) if replicas.is_filled_later(shared.me) => {
                let copy = self.empty.entry(place).or_default();
                if copy.life != home.life {
                    *copy = Copy { life: home.life, ..Copy::default() };
                }
            }
            Some(_) | None => drop(self.empty.remove(&place)),
        }
    }

    /// How many partitions have a copy here that does not count yet.
    pub(crate) fn len(&self) -> usize {
        self.empty.len()
    }

    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<Place>) {
        partitions.iter().for_each(|&place| self.look_at(cx.shared, place));
        self.look_later(cx);
    }

    fn look_later(&self, cx: &mut Context<'_>) {
        if !self.empty.is_empty() && !cx.shared.timers.is_set(RefillTimer::Look) {
            let at = cx.instant() + cx.shared.config.resend_interval;
            cx.shared.timers.set(RefillTimer::Look, at);
        }
    }

    /// Asks who has not brought everything; and returns what the cluster is to decide.
    pub(crate) fn on_timeout(
        &mut self,
        cx: &mut Context<'_>,
        RefillTimer::Look: RefillTimer,
        counts: bool,
    ) -> Option<Change> {
        self.look_later(cx);
        if !counts {
            return None;
        }
        let mut full = Vec::new();
        let mut open = 0;
        let turn = in_turn(self.last).into_iter().flat_map(|range| self.empty.range(range));
        let mut last = self.last;
        let (now, mut asked) = (cx.instant(), Vec::new());
        for (&(group, partition), copy) in turn {
            if cx.shared.lost.contains_key(&(group, partition)) {
                // What is left of the copy before it cannot be read yet, and nothing can be added to it.
                continue;
            }
            let replicas = cx.shared.cluster.replicas(group, partition);
            let moves_here = replicas.newcomers().any(|home| home.node == cx.shared.me);
            if replicas.stage() != Stage::Settled && !moves_here {
                continue;
            }
            let Sources { all, needed } = sources(cx.shared, group, replicas);
            let brought = all.iter().filter(|source| copy.brought_by.contains(source)).count();
            if all.len() >= needed && brought >= needed && full.len() == COUNTED_TOGETHER {
                continue;
            }
            if all.len() >= needed && brought >= needed {
                let step = match moves_here {
                    false => Some(Step::Count { node: cx.shared.me, life: copy.life }),
                    // Where others come as well, nobody but whoever has sent them knows when all are full.
                    true => (replicas.newcomers().count() == 1).then_some(Step::UseNew),
                };
                full.extend(step.map(|step| PartitionChange { group, partition, step }));
                continue;
            }
            if open == TOGETHER {
                break;
            }
            (open, last) = (open + 1, Some((group, partition)));
            let (first, longest) = (cx.shared.config.resend_interval, cx.shared.config.request_timeout);
            let (at, wait) = copy.again.unwrap_or((now, first));
            if now < at {
                continue;
            }
            // Whoever was asked knows, unless the word was lost, or came before that of the change which makes this copy.
            asked.push(((group, partition), (now + wait, (wait + wait).min(longest))));
            for source in all.into_iter().filter(|source| !copy.brought_by.contains(source)) {
                cx.send(source, Body::Hint(HintMessage::Fill { group, partition, life: copy.life }));
            }
        }
        self.last = last;
        for (place, again) in asked {
            self.empty.entry(place).and_modify(|copy| copy.again = Some(again));
        }
        (!full.is_empty()).then_some(Change::Partitions(full))
    }

    /// A home has brought all that it held of a partition.
    pub(crate) fn filled(&mut self, cx: &mut Context<'_>, by: NodeId, place: Place, life: Epoch) {
        if let Some(copy) = self.empty.get_mut(&place).filter(|copy| copy.life == life) {
            copy.brought_by.insert(by);
            sometimes!(cx, "refill: a home has brought all that it held");
        }
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(
            self.empty.is_empty() || shared.timers.is_set(RefillTimer::Look),
            "a copy that does not count is filled"
        );
    }
}

struct Sources {
    /// Other homes whose copies count.
    all: Vec<NodeId>,
    /// So many of them must have brought what they held.
    needed: usize,
}

/// Whether other homes could make up for the loss of this node's copy.
pub(crate) fn has_sources(shared: &NodeState, group: GroupId, replicas: Replicas<'_>) -> bool {
    let Sources { all, needed } = sources(shared, group, replicas);
    all.len() >= needed
}

fn sources(shared: &NodeState, group: GroupId, replicas: Replicas<'_>) -> Sources {
    let n = replicas.old_homes().count();
    let all: Vec<NodeId> =
        replicas.old_homes().filter(|home| home.counted && home.node != shared.me).map(|home| home.node).collect();
    let needed = shared.cluster.keyspaces_of(group).map(|keyspace| sources_needed(keyspace, n, all.len()));
    let needed = needed.max().unwrap_or(1);
    Sources { all, needed }
}

marks! {
    "refill: a home has brought all that it held",
}
