//! GC round oracle: a collector asks for a purge only after the earlier steps of its round, and pauses between pages.
//!
//! A skipped step brings a value back only if a message is late at just that moment, so the order itself is checked.
//! The collector's own part sends no message, and is checked on its disk.

use super::topics::{CONFIGURATION, GC, ROUND_TRIP, Topics, WRITE};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{GcPace, GcRound};
use quorate_core::Input;
use quorate_core::cluster::ReplicaSlot;
use quorate_core::io::message::Body;
use quorate_core::io::message::gc::{Action, GcMessage, Request};
use quorate_core::io::storage_op::Step;
use quorate_core::types::id::{Epoch, NodeId, PartitionRef, RequestId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct GcRoundOracle {
    task: Option<Task>,
    /// The latest confirmation of each key's tombstone.
    confirmations: BTreeMap<usize, Confirmation>,
    /// The epochs at which each member has reported that it has no hints for a partition.
    drained: BTreeSet<(PartitionRef, NodeId, Epoch)>,
    /// The longest round trip that the node has measured to each peer, in microseconds.
    round_trips: BTreeMap<NodeId, u64>,
}

/// The collector's latest request.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Task {
    id: RequestId,
    request: Request,
    sent_at: u64,
    answered_at: BTreeMap<NodeId, u64>,
    /// Whether the configuration has changed since, which ends a pause.
    is_reconfigured: bool,
    /// Whether the collector has been more than a pass behind since, and so need not pause.
    is_behind: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Confirmation {
    epoch: Epoch,
    replicas: Vec<ReplicaSlot>,
    confirmed_by: BTreeSet<NodeId>,
}

impl Subscriber for GcRoundOracle {
    const TOPICS: Topics = CONFIGURATION | GC | ROUND_TRIP | WRITE;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        self.task.as_ref().is_some_and(|task| matches!(task.request.action, Action::Confirm(_)))
    }
}

impl GcRoundOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if let Some(task) = &mut self.task {
            task.is_reconfigured |= check.is_reconfigured();
            task.is_behind |= matches!(task.request.action, Action::Confirm(_)) && is_behind(check);
        }
        if let Some(Input::PeerWallClock { peer, within, .. }) = check.input {
            let longest = self.round_trips.entry(*peer).or_default();
            *longest = within.as_micros().max(*longest);
        }
        if let Some((from, Body::Gc(GcMessage::Done(id)))) = check.received() {
            self.on_done(check, from, *id);
        }
        for (_, body) in check.sent() {
            if let Body::Gc(GcMessage::Request(id, request)) = body
                && self.task.as_ref().is_none_or(|task| task.id != *id)
            {
                self.on_new_task(check, *id, request);
            }
        }
        for step in check.storage_steps() {
            if let Step::Purge { row, expected } = step
                && expected.is_deleted()
                && !check.cluster.is_chain(row.range.group)
            {
                let (key, tombstone) = (check.keys.index_of(&row.key), expected.summary());
                let mut replicas = check.cluster.replicas(row.range.group, row.range.partition).replicas();
                let lacking = replicas.find(|slot| !check.has_stored(slot.node, key, &tombstone));
                check.require(GcRound, key, lacking.is_none(), || {
                    format!("purges the tombstone {tombstone}, which {lacking:?} has never stored")
                });
            }
        }
    }

    fn on_done(&mut self, check: &Check<'_>, from: NodeId, id: RequestId) {
        let Some(task) = self.task.as_mut().filter(|task| task.id == id) else { return };
        task.answered_at.entry(from).or_insert(check.now());
        match &task.request.action {
            Action::Confirm(page) => {
                for (key, _) in page {
                    let confirmation = self.confirmations.get_mut(&check.keys.index_of(key.bytes()));
                    confirmation.expect("the request was recorded").confirmed_by.insert(from);
                }
            }
            Action::Drain => drop(self.drained.insert((task.request.partition, from, task.request.epoch))),
            Action::Purge(_) => {}
        }
    }

    fn on_new_task(&mut self, check: &Check<'_>, id: RequestId, request: &Request) {
        let replicas = check.cluster.replicas(request.partition.group, request.partition.id);
        match &request.action {
            Action::Confirm(page) => {
                self.check_pause(check, id, request);
                let (epoch, replicas) = (request.epoch, replicas.replicas().collect());
                let confirmation = Confirmation { epoch, replicas, confirmed_by: [check.id].into() };
                let keys = page.iter().map(|(key, _)| check.keys.index_of(key.bytes()));
                self.confirmations.extend(keys.map(|key| (key, confirmation.clone())));
            }
            Action::Purge(page) => {
                for (key, _) in page {
                    let key = check.keys.index_of(key.bytes());
                    let missing = self.missing_step(check, key, request);
                    check.require(GcRound, key, missing.is_none(), || {
                        format!("asks for a purge in epoch {} without {}", request.epoch, missing.unwrap_or_default())
                    });
                }
            }
            Action::Drain => {}
        }
        let (request, sent_at) = (request.clone(), check.now());
        self.task =
            Some(Task { id, request, sent_at, answered_at: BTreeMap::new(), is_reconfigured: false, is_behind: false });
    }

    /// Names a step that must precede the purge of a key, but has not.
    fn missing_step(&self, check: &Check<'_>, key: usize, purge: &Request) -> Option<String> {
        let Some(confirmation) = self.confirmations.get(&key).filter(|it| it.epoch < purge.epoch) else {
            return Some("a confirmation before the fence".to_owned());
        };
        let is_confirmed =
            |slot: &ReplicaSlot| confirmation.replicas.contains(slot) && confirmation.confirmed_by.contains(&slot.node);
        if let Some(slot) = check.replicas(key)?.replicas().find(|slot| !is_confirmed(slot)) {
            return Some(format!("the confirmation of {}", slot.node));
        }
        let was_member = |node: &NodeId| {
            check.cluster.admitted_incarnation(*node).is_none_or(|it| it.admitted <= confirmation.epoch)
        };
        let is_drained = |node: NodeId| {
            let [fence, second_fence] = [confirmation.epoch.next(), purge.epoch].map(|at| (purge.partition, node, at));
            node == check.id || self.drained.range(fence..second_fence).next().is_some()
        };
        let mut members = check.cluster.members().map(|member| member.id).filter(was_member);
        let node = members.find(|node| check.keys[key].keyspace.sloppy && !is_drained(*node))?;
        Some(format!("a report between two fences that {node} has no hints"))
    }

    /// Checks that the time between two pages of a partition keeps GC within its share.
    fn check_pause(&self, check: &Check<'_>, id: RequestId, request: &Request) {
        let is_previous_page = |task: &&Task| {
            matches!(task.request.action, Action::Confirm(_))
                && (task.id.counter + 1, task.request.partition) == (id.counter, request.partition)
                && !task.is_reconfigured
                && !task.is_behind
        };
        let Some(task) = self.task.as_ref().filter(is_previous_page) else { return };
        let Some(done_at) = task.answered_at.values().max() else { return };
        let (config, paused) = (check.view.config, check.now() - done_at);
        let share = u64::from(config.refill_share);
        let is_remote = |peer: &&NodeId| check.cluster.region(**peer) != check.cluster.region(check.id);
        let transit = task.answered_at.keys().filter(is_remote).filter_map(|peer| self.round_trips.get(peer)).max();
        let work = (done_at - task.sent_at).saturating_sub(transit.copied().unwrap_or(0));
        let due = (work * (100 - share) / share).min(config.resend_interval.as_micros());
        check
            .require(GcPace, None, paused >= due, || format!("pauses for {paused} µs between two pages, not {due} µs"));
    }
}

fn is_behind(check: &Check<'_>) -> bool {
    let pass_interval = (check.view.gc_delay / 4).max(check.view.config.resend_interval.as_micros());
    check.view.node.gc_status().lag.as_micros() > pass_interval
}
