//! Checks that a coordinator process assigns at most one version to an operation, and that every call is answered
//! exactly once. The request that has assigned an `lww` version may replace it once, if a newer one exists.
//!
//! Versions are matched to operations by counting: a coordinator numbers the requests it accepts from 1, in arrival
//! order. A node that forwards a write is held responsible for the version assigned to it, so a write that runs twice
//! because it was forwarded twice appears as two versions from one coordinator.

use crate::oracle::property::{CheckResult, PendingViolation, Property, describe_versions, fail_check, node_id_at};
use crate::table::Table;
use quorate_core::types::id::RequestId;
use quorate_core::types::version::Version;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ResponseOracle {
    /// After each start, a node numbers its requests from this value plus one.
    counters_from: u64,
    /// For each node, the requests it has accepted since its last start, in order.
    accepted: Vec<Vec<AcceptedRequest>>,
    /// Forwarded writes, by the request ID under which they are coordinated.
    forwarded: BTreeMap<RequestId, AcceptedRequest>,
    /// For each operation, the versions assigned to it, with the assigning process. Most have one.
    assignments: Table<Vec<VersionAssignment>>,
    /// For each call, its operation and its state.
    calls: Table<(u32, CallState)>,
}

/// A request that a coordinator has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AcceptedRequest {
    op: u32,
    /// The node and generation of the process that forwarded the request, if any.
    forwarded_by: Option<(u32, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct VersionAssignment {
    node: u32,
    generation: u32,
    version: Version,
    /// The node that has assigned it, and the counter of its request.
    request: (usize, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum CallState {
    /// In flight, or lost in a crash.
    NotAtNode,
    /// A node is processing the call.
    Open,
    /// The node has replied.
    Answered,
    /// The client has stopped waiting. A reply is allowed but not required.
    Abandoned,
}

impl ResponseOracle {
    pub(crate) fn new(nodes: usize, ops: usize, counters_from: u64) -> Self {
        Self {
            counters_from,
            accepted: vec![Vec::new(); nodes],
            forwarded: BTreeMap::new(),
            assignments: Table::filled(Vec::new(), ops),
            calls: Table::default(),
        }
    }

    /// Records a new call for `op`. Calls are numbered in order.
    pub(crate) fn on_call_sent(&mut self, op: u32) {
        while self.assignments.len() <= op as usize {
            self.assignments.push(Vec::new());
        }
        self.calls.push((op, CallState::NotAtNode));
    }

    /// Returns the operation that `call` belongs to, if the call exists.
    pub(crate) fn op_of_call(&self, call: usize) -> Option<u32> {
        self.calls.get(call).map(|(op, _)| *op)
    }

    pub(crate) fn on_call_arrived(&mut self, call: usize) {
        self.calls[call].1 = CallState::Open;
    }

    /// Records that the node processing `call` has crashed.
    pub(crate) fn on_call_lost(&mut self, call: usize) {
        self.calls[call].1 = CallState::NotAtNode;
    }

    pub(crate) fn on_call_abandoned(&mut self, call: usize) {
        if self.calls[call].1 == CallState::Open {
            self.calls[call].1 = CallState::Abandoned;
        }
    }

    /// Returns the operation of the first call that a node has received but not answered.
    pub(crate) fn first_unanswered(&self) -> Option<u32> {
        self.calls.iter().find(|(_, state)| *state == CallState::Open).map(|(op, _)| *op)
    }

    pub(crate) fn check_reply(&mut self, node: usize, call: usize) -> CheckResult {
        match self.calls.get(call).map(|(_, state)| *state) {
            Some(CallState::Open) => {
                self.calls[call].1 = CallState::Answered;
                Ok(())
            }
            Some(CallState::Abandoned) => Ok(()),
            state => {
                let name = node_id_at(node);
                fail_check(
                    Property::AnsweredOnce,
                    format!("{name} answered call {call}, which is not open on that node (state: {state:?})"),
                )
            }
        }
    }

    /// Records that `node` has started. Its request numbering begins again.
    pub(crate) fn on_node_started(&mut self, node: usize) {
        self.accepted[node].clear();
    }

    /// Records that a coordinator has accepted the operation of `call`.
    pub(crate) fn accepted(&mut self, node: usize, call: usize) {
        self.accepted[node].push(AcceptedRequest { op: self.calls[call].0, forwarded_by: None });
    }

    /// Records that a process forwarded its request `counter` to another coordinator, under the ID `request_id`.
    pub(crate) fn forwarded(&mut self, (node, generation): (usize, u32), counter: u64, request_id: RequestId) {
        if let Some(op) = self.op_of(node, counter) {
            self.forwarded.insert(request_id, AcceptedRequest { op, forwarded_by: Some((node as u32, generation)) });
        }
    }

    /// Records that a coordinator has accepted a forwarded write, and checks that it was really forwarded.
    pub(crate) fn on_forwarded_write_accepted(&mut self, node: usize, request_id: RequestId) -> CheckResult {
        let Some(&accepted) = self.forwarded.get(&request_id) else {
            let name = node_id_at(node);
            return fail_check(
                Property::OneEffect,
                format!("{name} is coordinating request {request_id:?}, which no node forwarded"),
            );
        };
        self.accepted[node].push(accepted);
        Ok(())
    }

    fn accepted_request(&self, node: usize, counter: u64) -> Option<&AcceptedRequest> {
        let index = counter.checked_sub(self.counters_from)?.checked_sub(1)?;
        self.accepted[node].get(usize::try_from(index).ok()?)
    }

    /// Returns the operation behind a coordinator's request.
    pub(crate) fn op_of(&self, node: usize, counter: u64) -> Option<u32> {
        self.accepted_request(node, counter).map(|accepted| accepted.op)
    }

    /// Returns the process that forwarded a coordinator's request, if any.
    pub(crate) fn forwarder_of(&self, node: usize, counter: u64) -> Option<(u32, u32)> {
        self.accepted_request(node, counter)?.forwarded_by
    }

    /// Records a version for an operation that the client sent to this process, and checks that it is the process's
    /// first. `may_replace` says whether the same request may give up its first version.
    pub(crate) fn on_version_assigned(
        &mut self,
        (node, generation): (u32, u32),
        (op, request): (u32, (usize, u64)),
        version: Version,
        may_replace: impl Fn(Version) -> bool,
    ) -> CheckResult {
        let assignments = &mut self.assignments[op as usize];
        let mut earlier =
            assignments.iter().filter(|assignment| assignment.node == node && assignment.generation == generation);
        let is_replaced = |first: &&VersionAssignment| first.request == request && may_replace(first.version);
        if let Some(before) = earlier.next().filter(|first| !is_replaced(first)).or_else(|| earlier.next()) {
            let (first, second) = (describe_versions(before.version), describe_versions(version));
            return fail_check(
                Property::OneEffect,
                format!("one coordinator assigned {first} and then {second} to the same write"),
            );
        }
        assignments.push(VersionAssignment { node, generation, version, request });
        Ok(())
    }

    /// Records that a version was withdrawn and will never be stored, so the responsible process may assign another.
    pub(crate) fn on_version_withdrawn(&mut self, op: u32, version: Version) {
        self.assignments[op as usize].retain(|assignment| assignment.version != version);
    }

    /// Returns all versions assigned to `op`. There can be more than one if coordinators crashed between its attempts.
    pub(crate) fn versions_of(&self, op: u32) -> impl Iterator<Item = Version> + '_ {
        self.assignments.get(op as usize).into_iter().flatten().map(|assignment| assignment.version)
    }

    /// Returns the versions of `op` that their request has replaced by a second one.
    pub(crate) fn replaced_versions_of(&self, op: u32) -> impl Iterator<Item = Version> + '_ {
        let assignments = self.assignments.get(op as usize).map_or(&[][..], Vec::as_slice);
        let is_replaced = move |(at, first): &(usize, &VersionAssignment)| {
            let process = |it: &VersionAssignment| (it.node, it.generation);
            assignments[at + 1..].iter().any(|later| process(later) == process(first))
        };
        assignments.iter().enumerate().filter(is_replaced).map(|(_, first)| first.version)
    }

    /// Checks that the version in a write's response was assigned to that write.
    pub(crate) fn check_reply_version(&self, op: u32, version: Version) -> CheckResult {
        if version.is_absent() || self.versions_of(op).any(|chosen| chosen == version) {
            return Ok(());
        }
        let message =
            format!("a write was answered with {}, which was never assigned to it", describe_versions(version));
        // The ID of a forwarded write contains the boot number, which a rolled-back disk can repeat.
        fail_check(Property::OneEffect, message)
            .map_err(|violation| PendingViolation { relies_on_disks: true, ..violation })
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
    fn duplicate_reply_is_detected() {
        let mut answers = ResponseOracle::new(1, 1, 0);
        answers.on_call_sent(0);
        assert!(answers.check_reply(0, 0).is_err(), "the call has not arrived yet");
        answers.on_call_arrived(0);
        assert!(answers.check_reply(0, 0).is_ok());
        assert!(answers.check_reply(0, 0).is_err());
        assert!(answers.check_reply(0, 7).is_err(), "no such call");
    }

    #[test]
    fn second_version_for_one_operation_is_detected() {
        let mut answers = ResponseOracle::new(2, 3, 0);
        answers.on_call_sent(2);
        answers.accepted(0, 0);
        assert_eq!(answers.op_of(0, 1), Some(2));
        assert_eq!(answers.op_of(0, 2), None);
        let mut assign = |generation, counter, ticks, is_hidden| {
            answers.on_version_assigned((0, generation), (2, (0, counter)), version(ticks), |_| is_hidden).is_ok()
        };
        assert!(assign(1, 1, 5, false));
        assert!(assign(2, 1, 6, false), "a restarted coordinator does not know its earlier version");
        assert!(!assign(2, 1, 7, false));
        assert!(!assign(2, 2, 7, true), "a retry keeps its version");
        assert!(assign(2, 1, 7, true));
        assert!(!assign(2, 1, 8, true), "the second version is the last");
        assert!(answers.replaced_versions_of(2).eq([version(6)]));
        assert!(answers.check_reply_version(2, version(5)).is_ok());
        assert!(answers.check_reply_version(2, version(9)).is_err());
    }
}
