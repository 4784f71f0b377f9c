//! Checks that a coordinator process assigns at most one version to an operation, and that every call is answered
//! exactly once.
//!
//! Versions are matched to operations by counting: a coordinator numbers the requests it accepts from 1, in arrival
//! order. A node that forwards a write is held responsible for the version assigned to it, so a write that runs twice
//! because it was forwarded twice appears as two versions from one coordinator.

use super::property::{Broken, Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::id::RequestId;
use quorate_core::types::version::Version;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Answers {
    /// After each start, a node numbers its requests from this value plus one.
    counters_from: u64,
    /// For each node, the requests it has accepted since its last start, in order.
    accepted: Vec<Vec<Accepted>>,
    /// Forwarded writes, by the request ID under which they are coordinated.
    forwarded: BTreeMap<RequestId, Accepted>,
    /// For each operation, the versions assigned to it, with the assigning process. Most have one.
    chosen: Table<Vec<Choice>>,
    /// For each call, its operation and its state.
    calls: Table<(u32, CallState)>,
}

/// A request that a coordinator has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Accepted {
    op: u32,
    /// The node and generation of the process that forwarded the request, if any.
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
    /// In flight, or lost in a crash.
    Elsewhere,
    /// A node is processing the call.
    Open,
    /// The node has replied.
    Answered,
    /// The client has stopped waiting. A reply is allowed but not required.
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

    /// Records a new call for `op`. Calls are numbered in order.
    pub(crate) fn call_made(&mut self, op: u32) {
        while self.chosen.len() <= op as usize {
            self.chosen.push(Vec::new());
        }
        self.calls.push((op, CallState::Elsewhere));
    }

    /// Returns the operation that `call` belongs to, if the call exists.
    pub(crate) fn op_of_call(&self, call: usize) -> Option<u32> {
        self.calls.get(call).map(|(op, _)| *op)
    }

    pub(crate) fn call_arrived(&mut self, call: usize) {
        self.calls[call].1 = CallState::Open;
    }

    /// Records that the node processing `call` has crashed.
    pub(crate) fn call_lost(&mut self, call: usize) {
        self.calls[call].1 = CallState::Elsewhere;
    }

    pub(crate) fn call_gone(&mut self, call: usize) {
        if self.calls[call].1 == CallState::Open {
            self.calls[call].1 = CallState::Gone;
        }
    }

    /// Returns the operation of the first call that a node has received but not answered.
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
                broken(
                    Property::AnsweredOnce,
                    format!("{name} answered call {call}, which is not open on that node (state: {state:?})"),
                )
            }
        }
    }

    /// Records that `node` has started. Its request numbering begins again.
    pub(crate) fn booted(&mut self, node: usize) {
        self.accepted[node].clear();
    }

    /// Records that a coordinator has accepted the operation of `call`.
    pub(crate) fn accepted(&mut self, node: usize, call: usize) {
        self.accepted[node].push(Accepted { op: self.calls[call].0, forwarded_by: None });
    }

    /// Records that a process forwarded its request `counter` to another coordinator, under the ID `request_id`.
    pub(crate) fn forwarded(&mut self, (node, generation): (usize, u32), counter: u64, once: RequestId) {
        if let Some(op) = self.op_of(node, counter) {
            self.forwarded.insert(once, Accepted { op, forwarded_by: Some((node as u32, generation)) });
        }
    }

    /// Records that a coordinator has accepted a forwarded write, and checks that it was really forwarded.
    pub(crate) fn taken_over(&mut self, node: usize, once: RequestId) -> Judgement {
        let Some(&accepted) = self.forwarded.get(&once) else {
            let name = node_name(node);
            return broken(
                Property::OneEffect,
                format!("{name} is coordinating request {once:?}, which no node forwarded"),
            );
        };
        self.accepted[node].push(accepted);
        Ok(())
    }

    fn accepted_as(&self, node: usize, counter: u64) -> Option<&Accepted> {
        let place = counter.checked_sub(self.counters_from)?.checked_sub(1)?;
        self.accepted[node].get(usize::try_from(place).ok()?)
    }

    /// Returns the operation behind a coordinator's request.
    pub(crate) fn op_of(&self, node: usize, counter: u64) -> Option<u32> {
        self.accepted_as(node, counter).map(|accepted| accepted.op)
    }

    /// Returns the process that forwarded a coordinator's request, if any.
    pub(crate) fn asked_of(&self, node: usize, counter: u64) -> Option<(u32, u32)> {
        self.accepted_as(node, counter)?.forwarded_by
    }

    /// Records a version for an operation that the client sent to this process, and checks that it is the process's
    /// first.
    pub(crate) fn chose(&mut self, (node, generation): (u32, u32), op: u32, version: Version) -> Judgement {
        let choices = &mut self.chosen[op as usize];
        let before = choices.iter().find(|choice| choice.node == node && choice.generation == generation);
        if let Some(before) = before {
            let (first, second) = (show(before.version), show(version));
            return broken(
                Property::OneEffect,
                format!("one coordinator assigned version {first} and then {second} to the same write"),
            );
        }
        choices.push(Choice { node, generation, version });
        Ok(())
    }

    /// Records that a version was withdrawn and will never be stored, so the responsible process may assign another.
    pub(crate) fn withdrew(&mut self, op: u32, version: Version) {
        self.chosen[op as usize].retain(|choice| choice.version != version);
    }

    /// Returns all versions assigned to `op`. There can be more than one if coordinators crashed between its attempts.
    pub(crate) fn versions_of(&self, op: u32) -> impl Iterator<Item = Version> + '_ {
        self.chosen.get(op as usize).into_iter().flatten().map(|choice| choice.version)
    }

    /// Checks that the version in a write's response was assigned to that write.
    pub(crate) fn write_answered(&self, op: u32, version: Version) -> Judgement {
        if version.is_absent() || self.versions_of(op).any(|chosen| chosen == version) {
            return Ok(());
        }
        let words = format!("a write was answered with version {}, which was never assigned to it", show(version));
        // The ID of a forwarded write contains the boot number, which a rolled-back disk can repeat.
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
        assert!(answers.answered(0, 0).is_err(), "the call has not arrived yet");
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
            "a restarted coordinator does not know its earlier version"
        );
        assert!(answers.chose((0, 2), 2, version(7)).is_err());
        assert!(answers.write_answered(2, version(5)).is_ok());
        assert!(answers.write_answered(2, version(9)).is_err());
    }
}
