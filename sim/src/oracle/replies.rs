//! B5: an operation has at most one version within a coordinator's life; and every call is answered exactly once.
//!
//! Which version belongs to which operation is found by counting: a coordinator numbers the requests it accepts from 1,
//! in the order in which they arrive. One that forwards a write to another node answers for what is chosen there, so a
//! write that was carried out twice for being forwarded twice has two versions of one coordinator.

use super::property::{Broken, Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::id::RequestId;
use quorate_core::types::version::Version;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Answers {
    /// Requests of a boot are numbered from above this.
    counters_from: u64,
    /// For each node the requests it has accepted in this boot, in order.
    accepted: Vec<Vec<Accepted>>,
    /// Writes that were forwarded, by the names that they have where they are coordinated.
    forwarded: BTreeMap<RequestId, Accepted>,
    /// For each operation the versions that were chosen for it, by node and boot; most have one.
    chosen: Table<Vec<Choice>>,
    /// For each call its operation, and how far it has come.
    calls: Table<(u32, CallState)>,
}

/// A request of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Accepted {
    op: u32,
    /// Which process, by node and generation, has forwarded it, if one has.
    forwarded_by: Option<(u32, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Choice {
    node: u32,
    generation: u32,
    version: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum CallState {
    /// On its way, or lost with a crash.
    Elsewhere,
    /// A node works on it.
    Open,
    /// Answered.
    Answered,
    /// Nobody waits any more: an answer is allowed, not owed.
    Gone,
}

impl Answers {
    pub(crate) fn new(nodes: usize, ops: usize, counters_from: u64) -> Self {
        Self {
            counters_from,
            accepted: vec![Vec::new(); nodes],
            forwarded: BTreeMap::new(),
            chosen: Table::of(Vec::new(), ops),
            calls: Table::default(),
        }
    }

    /// A new call of an operation; they are numbered in order.
    pub(crate) fn call_made(&mut self, op: u32) {
        while self.chosen.len() <= op as usize {
            self.chosen.push(Vec::new());
        }
        self.calls.push((op, CallState::Elsewhere));
    }

    /// Which operation a call belongs to, if there is such a call.
    pub(crate) fn op_of_call(&self, call: usize) -> Option<u32> {
        self.calls.get(call).map(|(op, _)| *op)
    }

    pub(crate) fn call_arrived(&mut self, call: usize) {
        self.calls[call].1 = CallState::Open;
    }

    /// The node that had it has crashed.
    pub(crate) fn call_lost(&mut self, call: usize) {
        self.calls[call].1 = CallState::Elsewhere;
    }

    pub(crate) fn call_gone(&mut self, call: usize) {
        if self.calls[call].1 == CallState::Open {
            self.calls[call].1 = CallState::Gone;
        }
    }

    /// The first call that a node has and has not answered, with its operation.
    pub(crate) fn first_open(&self) -> Option<u32> {
        self.calls.iter().find(|(_, state)| *state == CallState::Open).map(|(op, _)| *op)
    }

    pub(crate) fn answered(&mut self, node: usize, call: usize) -> Judgement {
        match self.calls.get(call).map(|(_, state)| *state) {
            Some(CallState::Open) => {
                self.calls[call].1 = CallState::Answered;
                Ok(())
            }
            Some(CallState::Gone) => Ok(()),
            state => {
                let name = node_name(node);
                broken(Property::AnsweredOnce, format!("{name} answered call {call}, which is {state:?} for it"))
            }
        }
    }

    /// A boot of a node begins: its coordinator counts from 1 again.
    pub(crate) fn booted(&mut self, node: usize) {
        self.accepted[node].clear();
    }

    /// A coordinator has accepted a call's operation.
    pub(crate) fn accepted(&mut self, node: usize, call: usize) {
        self.accepted[node].push(Accepted { op: self.calls[call].0, forwarded_by: None });
    }

    /// A process lets another node coordinate one of its requests, under that name.
    pub(crate) fn forwarded(&mut self, (node, generation): (usize, u32), counter: u64, once: RequestId) {
        if let Some(op) = self.op_of(node, counter) {
            self.forwarded.insert(once, Accepted { op, forwarded_by: Some((node as u32, generation)) });
        }
    }

    /// A coordinator has accepted a write that another one forwards.
    pub(crate) fn taken_over(&mut self, node: usize, once: RequestId) -> Judgement {
        let Some(&accepted) = self.forwarded.get(&once) else {
            let name = node_name(node);
            return broken(Property::OneEffect, format!("{name} coordinates {once:?}, which nobody forwarded"));
        };
        self.accepted[node].push(accepted);
        Ok(())
    }

    fn accepted_as(&self, node: usize, counter: u64) -> Option<&Accepted> {
        let place = counter.checked_sub(self.counters_from)?.checked_sub(1)?;
        self.accepted[node].get(usize::try_from(place).ok()?)
    }

    /// Which operation a coordinator's request is.
    pub(crate) fn op_of(&self, node: usize, counter: u64) -> Option<u32> {
        self.accepted_as(node, counter).map(|accepted| accepted.op)
    }

    /// Which process has forwarded a coordinator's request, if one has.
    pub(crate) fn asked_of(&self, node: usize, counter: u64) -> Option<(u32, u32)> {
        self.accepted_as(node, counter)?.forwarded_by
    }

    /// A version was chosen for a request that its client has made to this process.
    pub(crate) fn chose(&mut self, (node, generation): (u32, u32), op: u32, version: Version) -> Judgement {
        let choices = &mut self.chosen[op as usize];
        let before = choices.iter().find(|choice| choice.node == node && choice.generation == generation);
        if let Some(before) = before {
            let (first, second) = (show(before.version), show(version));
            return broken(
                Property::OneEffect,
                format!("one coordinator chose {first} and then {second} for one write"),
            );
        }
        choices.push(Choice { node, generation, version });
        Ok(())
    }

    /// A version that a process had chosen, or let another node choose, will never be anybody's: it may choose another.
    pub(crate) fn withdrew(&mut self, op: u32, version: Version) {
        self.chosen[op as usize].retain(|choice| choice.version != version);
    }

    /// All versions that were chosen for an operation: more than one if coordinators crashed between its attempts.
    pub(crate) fn versions_of(&self, op: u32) -> impl Iterator<Item = Version> + '_ {
        self.chosen.get(op as usize).into_iter().flatten().map(|choice| choice.version)
    }

    /// A write was answered with a version: it is one that was chosen for it.
    pub(crate) fn write_answered(&self, op: u32, version: Version) -> Judgement {
        if version.is_absent() || self.versions_of(op).any(|chosen| chosen == version) {
            return Ok(());
        }
        let words = format!("a write was answered with {}, which was never chosen for it", show(version));
        // A write that was forwarded is known by a name with the boot in it, which a disk that is put back gives again.
        broken(Property::OneEffect, words).map_err(|broken| Broken { leans_on_disks: true, ..broken })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::version::Hlc;

    fn version(ticks: u64) -> Version {
        Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT }
    }

    #[test]
    fn two_answers_to_one_call_are_seen() {
        let mut answers = Answers::new(1, 1, 0);
        answers.call_made(0);
        assert!(answers.answered(0, 0).is_err(), "it has not arrived");
        answers.call_arrived(0);
        assert!(answers.answered(0, 0).is_ok());
        assert!(answers.answered(0, 0).is_err());
        assert!(answers.answered(0, 7).is_err(), "no such call");
    }

    #[test]
    fn two_versions_for_one_operation_are_seen() {
        let mut answers = Answers::new(2, 3, 0);
        answers.call_made(2);
        answers.accepted(0, 0);
        assert_eq!(answers.op_of(0, 1), Some(2));
        assert_eq!(answers.op_of(0, 2), None);
        assert!(answers.chose((0, 1), 2, version(5)).is_ok());
        assert!(
            answers.chose((0, 2), 2, version(6)).is_ok(),
            "another life of the coordinator knows nothing of the first"
        );
        assert!(answers.chose((0, 2), 2, version(7)).is_err());
        assert!(answers.write_answered(2, version(5)).is_ok());
        assert!(answers.write_answered(2, version(9)).is_err());
    }
}
