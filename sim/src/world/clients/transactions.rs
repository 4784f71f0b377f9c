//! Chain requests: converts a planned transaction for the core, and any operation on a chain key for its oracle.

use super::{CallRecord, Clients};
use crate::oracle::ChainRequest;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use bytes::Bytes;
use quorate_core::io::effect::Outcome;
use quorate_core::types::chain_position::ChainPosition;
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::operation::{self, Operation, TtlCondition};
use quorate_core::types::time::Duration;
use quorate_core::types::transaction::Transaction;
use quorate_core::types::version::Version;
use quorate_traces::names::Blob;
use quorate_traces::{KeyCondition, KeyStep, OpKind, TransactionPlan, Ttl};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The result of a read that found a chain key missing, as a `WATCH` keeps it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Absence {
    pub(super) version: Version,
    position: ChainPosition,
    /// The number of states that the key had been through by then, for the oracle.
    states: usize,
}

impl Clients {
    /// Records that a call has found its key missing, if that is a chain key and the coordinator still runs.
    pub(super) fn record_absence(&mut self, cx: &Context, hosts: &Hosts, call: u32, version: Version) {
        let CallRecord { op, node, .. } = self.calls[call as usize];
        let key = self.op_keys[op as usize] as usize;
        let position = hosts.all[node as usize].running().and_then(|up| up.node.chain_position(&cx.keys[key].key));
        self.progress[op as usize].absence =
            position.map(|position| Absence { version, position, states: cx.oracles.chain_log.state_count(key) });
    }

    /// Returns the absence that a transaction watches, if its read has found one.
    pub(super) fn watched_absence(&self, op: u32) -> Option<Absence> {
        let since = self.transaction_plan(op).filter(|plan| plan.watch)?.since?;
        let read = self.ops.iter().position(|read| read.op == since && read.key == self.ops[op as usize].key)?;
        self.progress[read].absence
    }

    /// Returns the transaction that `op` sends instead of a compare-and-set, if any.
    pub(super) fn transaction_plan(&self, op: u32) -> Option<&TransactionPlan> {
        let planned_op = &self.ops[op as usize];
        self.transactions.get(&planned_op.op).filter(|_| planned_op.what == OpKind::Swap)
    }

    /// Returns the value of a put or swap. One that has neither a value nor a transaction writes an empty value.
    pub(super) fn written_value(&self, op: u32) -> Option<Bytes> {
        let planned = self.ops[op as usize].value.as_ref().map(|value| value.0.clone());
        planned.or_else(|| self.transaction_plan(op).is_none().then(Bytes::new))
    }

    /// Returns the core's form of the transaction of an operation that has started.
    pub(super) fn transaction(&self, op: u32) -> Option<Transaction> {
        let plan = self.transaction_plan(op)?;
        let mut transaction = Transaction::new(plan.steps.iter().map(operation_of).collect());
        let progress = &self.progress[op as usize];
        if let Some(absence) = progress.absence {
            transaction = transaction.watching_missing(absence.version, absence.position);
        } else if let Some(version) = progress.watched {
            transaction = transaction.watching(version);
        }
        Some(if plan.results { transaction.with_results() } else { transaction })
    }

    /// Returns the key's earlier value, if a response shows it.
    pub(super) fn previous_value(&self, op: u32, outcome: &Outcome) -> Option<Option<Bytes>> {
        match (self.transaction(op), outcome) {
            (Some(transaction), _) => Some(outcome.results(&transaction)?.next()?.before.value),
            (None, Outcome::Changed { before: previous } | Outcome::Unmet { held: previous }) => {
                (!self.ops[op as usize].id).then(|| previous.clone())
            }
            (None, _) => None,
        }
    }

    /// Describes an operation on a chain key that has started.
    pub(super) fn chain_request(&self, op: u32) -> ChainRequest {
        let (planned_op, progress) = (&self.ops[op as usize], &self.progress[op as usize]);
        let value = || planned_op.value.clone().unwrap_or(Blob(Bytes::new()));
        let (steps, returns_results) = match (self.transaction_plan(op), planned_op.what, planned_op.lasts) {
            (Some(plan), ..) => (plan.steps.clone(), plan.results),
            (None, OpKind::Get, _) => (Vec::new(), true),
            (None, OpKind::Put, ttl) => (vec![KeyStep::Set(KeyCondition::Always, value(), ttl)], false),
            (None, OpKind::Delete, _) => (vec![KeyStep::Delete(KeyCondition::Always)], false),
            (None, OpKind::Expire, Some(Ttl::For(micros))) => (vec![KeyStep::Expire(micros)], false),
            (None, OpKind::Expire, Some(Ttl::AsBefore) | None) => (vec![KeyStep::Persist], false),
            (None, OpKind::Swap, _) => {
                let when =
                    progress.expected.clone().map_or(KeyCondition::Absent, |held| KeyCondition::Equals(Blob(held)));
                (vec![KeyStep::Set(when, value(), None)], !planned_op.id)
            }
        };
        let missing_at = progress.absence.map(|absence| absence.states);
        ChainRequest {
            steps: Arc::new(steps),
            watched: progress.watched,
            missing_at,
            returns_results,
            has_id: planned_op.id,
        }
    }
}

fn operation_of(step: &KeyStep) -> Operation {
    let after = |micros| operation::Ttl::After(Duration::from_micros(micros));
    let update = |then| Operation::Write { when: Condition::Always, then, ttl: operation::Ttl::Keep };
    match step {
        KeyStep::Read => Operation::Read,
        KeyStep::Set(when, value, ttl) => {
            let ttl = match *ttl {
                None => operation::Ttl::Clear,
                Some(Ttl::AsBefore) => operation::Ttl::Keep,
                Some(Ttl::For(micros)) => after(micros),
            };
            Operation::Write { when: condition_of(when), then: Edit::Put(value.0.clone()), ttl }
        }
        KeyStep::Delete(when) => {
            Operation::Write { when: condition_of(when), then: Edit::Delete, ttl: operation::Ttl::Clear }
        }
        KeyStep::Add(by) => update(Edit::Add(*by)),
        KeyStep::Append(more) => update(Edit::Append(more.0.clone())),
        KeyStep::Expire(micros) => Operation::Expire { when: TtlCondition::default(), ttl: after(*micros) },
        KeyStep::Persist => Operation::Expire { when: TtlCondition::default(), ttl: operation::Ttl::Clear },
        other => unreachable!("the clients lack the step {other:?}"),
    }
}

fn condition_of(condition: &KeyCondition) -> Condition {
    match condition {
        KeyCondition::Always => Condition::Always,
        KeyCondition::Absent => Condition::Absent,
        KeyCondition::Equals(value) => Condition::Value(value.0.clone()),
        other => unreachable!("the clients lack the condition {other:?}"),
    }
}
