//! Replica rebuild: restores a lost copy of a partition from the other replicas.
//!
//! Until the rebuild completes, the new copy does not count toward quorums, but it receives all new writes. The number
//! of sources that must send all their data follows from the keyspace's guarantees. For majority keyspaces the sources
//! must intersect every majority. For all others every source is needed, because a single replica may have acknowledged
//! a write alone.
//!
//! The rebuilding replica requests a limited number of partitions at a time, round-robin. The sources stream their data
//! through the hinted handoff machinery: each skips what another has already sent, and the receiver throttles the
//! stream to leave time for its clients. It is enough for a source to send what it held when the request arrived,
//! provided that it had applied the epoch that created the new copy: from then on, every write is also sent to the new
//! copy. When enough sources have finished, the replica proposes [`Step::Count`] to mark itself in sync, and repeats
//! the proposal until it commits.
//!
//! State: the partitions being rebuilt here, and the sources that have finished each. After a restart the requests are
//! sent again.
//!
//! Source: riak_kv#679 shows what goes wrong when a rebuilt copy carries on as if it were the old one.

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

/// Maximum number of partitions requested at once.
const TOGETHER: usize = 64;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Refill {
    empty: BTreeMap<Place, Copy>,
    /// The last partition requested. The next round starts after it, so that a partition that cannot be rebuilt does
    /// not block the others.
    last: Option<Place>,
}

/// A local replica that is being rebuilt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Copy {
    life: Epoch,
    /// The sources that have sent all their data.
    brought_by: BTreeSet<NodeId>,
    /// The time of the next retry, and the backoff to apply after it.
    again: Option<(Instant, Duration)>,
}

impl Refill {
    /// Finds the partitions to rebuild by checking all of them once.
    pub(crate) fn recover(shared: &NodeState) -> Self {
        let mut refill = Self::default();
        if !shared.cluster.is_as_founded() {
            shared.cluster.places().for_each(|place| refill.look_at(shared, place));
        }
        refill
    }

    fn look_at(&mut self, shared: &NodeState, place: Place) {
        // A joining chain member gets its data from the chain protocol.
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

    /// Returns the number of partitions being rebuilt.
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

    /// Requests data from the sources that have not finished. Returns the change to propose for completed rebuilds, if
    /// any.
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
                // The damaged previous copy cannot be read or written until its loss is written off.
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
                    // If the move has several targets, only its initiator can tell when all of them are complete.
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
            // Retry with backoff: the request may have been lost, or may have arrived before the change that created
            // this copy.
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

    /// Records that a source has sent all its data for a partition.
    pub(crate) fn filled(&mut self, cx: &mut Context<'_>, by: NodeId, place: Place, life: Epoch) {
        if let Some(copy) = self.empty.get_mut(&place).filter(|copy| copy.life == life) {
            copy.brought_by.insert(by);
            sometimes!(cx, "rebuild: a source replica has sent all its data");
        }
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(self.empty.is_empty() || shared.timers.is_set(RefillTimer::Look), "a pending rebuild has a timer set");
    }
}

struct Sources {
    /// The other in-sync replicas.
    all: Vec<NodeId>,
    /// Number of sources that must send all their data.
    needed: usize,
}

/// Returns whether the other replicas could rebuild this node's copy.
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
    "rebuild: a source replica has sent all its data",
}
