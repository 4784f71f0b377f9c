//! Renders dependency edges and anomalies as sentences with line numbers.
//!
//! This module makes no decisions. Given an edge of a cycle, it looks up the evidence for it in the two transactions.

use crate::Value;
use crate::history::{History, OperationId};

use super::cycles::{Cycle, Step, classify};
use super::direct_anomalies::DirectAnomaly;
use super::finding::{Dependency, Edge, Evidence, Finding};
use super::graph::Label;
use super::level::{Anomaly, Shape};
use super::lists::{Lists, UNTRUSTED};
use super::registers::{self, Version};
use super::transactions::{Call, KeyType, Mop, NONE, Transactions};
use super::versions::VersionOrder;

/// Names a transaction by its line number, or by its index if it was not read from a file.
pub(crate) fn transaction_name(history: &History, id: OperationId) -> String {
    match history.operation(id).line {
        0 => format!("transaction {id}"),
        line => format!("line {line}"),
    }
}

/// Maximum number of list elements shown.
const ELEMENTS_MAX: usize = 8;

/// Formats a value briefly. A long list is cut to its tail, which has the latest elements.
pub(crate) fn abbreviate(value: &Value) -> String {
    match value {
        Value::List(items) if items.len() > ELEMENTS_MAX => {
            let last: Vec<String> = items[items.len() - ELEMENTS_MAX..].iter().map(ToString::to_string).collect();
            format!("[… {}] ({} elements)", last.join(" "), items.len())
        }
        Value::Absent | Value::Any => "nil".to_string(),
        other => other.to_string(),
    }
}

/// The data needed to explain a cycle.
pub(crate) struct Explainer<'a> {
    pub(crate) parsed: &'a Transactions<'a>,
    pub(crate) lists: &'a Lists,
    pub(crate) versions: &'a VersionOrder,
}

impl Explainer<'_> {
    pub(crate) fn cycle(&self, cycle: &Cycle) -> Finding {
        let steps = self.shorten_cycle(cycle);
        let edges: Vec<Edge> = steps.iter().map(|step| self.edge(step)).collect();
        let operations: Vec<OperationId> = steps.iter().map(|step| self.parsed.id(step.from)).collect();
        let names: Vec<String> = operations.iter().map(|id| transaction_name(self.parsed.history, *id)).collect();
        let description = format!(
            "{}: {} form a cycle: each must precede the next, and the last must precede the first",
            cycle.anomaly.meaning(),
            names.join(", "),
        );
        Finding {
            anomaly: cycle.anomaly,
            operations,
            key: None,
            values: Vec::new(),
            edges,
            is_shortest: cycle.is_shortest,
            times: 1,
            words: description,
        }
    }

    /// Shortens a cycle without changing its anomaly. The graph links only adjacent versions, but a reader also depends
    /// on the writers of all earlier elements, and misses all later ones.
    fn shorten_cycle(&self, cycle: &Cycle) -> Vec<Step> {
        // A longer cycle is too slow to shorten and too long to read.
        const STEPS_MAX: usize = 128;
        let mut steps = cycle.steps.clone();
        while steps.len() <= STEPS_MAX {
            let Some(shorter) = self.find_shortcut(&steps, cycle.anomaly) else { break };
            steps = shorter;
        }
        steps
    }

    fn find_shortcut(&self, steps: &[Step], anomaly: Anomaly) -> Option<Vec<Step>> {
        let count = steps.len();
        for jump in (2..count).rev() {
            for start in 0..count {
                let (from, to) = (steps[start].from, steps[(start + jump - 1) % count].to);
                for label in [Label::Ww, Label::Wr, Label::Rw] {
                    let step = Step { from, to, label };
                    if !self.has_evidence(&step) {
                        continue;
                    }
                    let rest = (start + jump..start + count).map(|at| steps[at % count]);
                    let shorter: Vec<Step> = std::iter::once(step).chain(rest).collect();
                    if classify(&shorter) == anomaly {
                        return Some(shorter);
                    }
                }
            }
        }
        None
    }

    /// Returns whether there is evidence for the dependency `step`.
    fn has_evidence(&self, step: &Step) -> bool {
        match step.label {
            Label::Ww => self.ww_evidence(step).is_some(),
            Label::Wr => self.parsed.txn(step.to).is_ok() && self.wr_evidence(step).is_some(),
            Label::Rw => self.parsed.txn(step.from).is_ok() && self.rw_evidence(step).is_some(),
            Label::Process | Label::Realtime | Label::Pass => false,
        }
    }

    fn edge(&self, step: &Step) -> Edge {
        let (from, to) = (self.parsed.id(step.from), self.parsed.id(step.to));
        let (dependency, evidence) = match step.label {
            Label::Ww => (Dependency::Ww, self.ww_evidence(step)),
            Label::Wr => (Dependency::Wr, self.wr_evidence(step)),
            Label::Rw => (Dependency::Rw, self.rw_evidence(step)),
            Label::Process => (Dependency::Process, Some(Evidence::SameClient)),
            Label::Realtime | Label::Pass => (Dependency::Realtime, Some(Evidence::RealTime)),
        };
        let evidence = evidence.expect("every edge in the graph has evidence");
        let description = describe_edge(self.parsed.history, from, to, dependency, &evidence);
        Edge { from, to, dependency, why: evidence, words: description }
    }

    fn same_key_pairs<'b>(&'b self, step: &Step) -> impl Iterator<Item = (Mop<'b>, Mop<'b>)> {
        let (from_mops, to_mops) = (self.parsed.mops_of(step.from), self.parsed.mops_of(step.to));
        from_mops
            .iter()
            .flat_map(move |one| to_mops.iter().map(move |other| (*one, *other)))
            .filter(|(one, other)| one.key == other.key)
    }

    fn ww_evidence(&self, step: &Step) -> Option<Evidence> {
        let appended =
            self.same_key_pairs(step).filter(|(one, other)| one.call == Call::Append && other.call == Call::Append);
        let position = |mop: &Mop<'_>| self.lists.position[mop.write as usize];
        // Prefer the closest pair of appends, which is the most informative.
        let best = appended
            .filter(|(one, other)| position(one) != NONE && position(one) < position(other))
            .min_by_key(|(one, other)| position(other) - position(one));
        let Some((one, other)) = best else { return self.versions.evidence(self.parsed, step) };
        let longest = self.lists.longest[one.key as usize];
        Some(Evidence::Appended {
            key: self.key(one),
            first: one.value.clone(),
            then: other.value.clone(),
            read: self.parsed.id(self.parsed.mops[longest as usize].txn),
        })
    }

    fn wr_evidence(&self, step: &Step) -> Option<Evidence> {
        let reads = self.same_key_pairs(step).filter(|(one, other)| one.write != NONE && other.call == Call::Read);
        let distance_from_end = |one: &Mop<'_>, other: &Mop<'_>| match one.call {
            Call::Append => other.list().iter().rev().position(|element| element == one.value),
            Call::Write | Call::Read => (one.value == other.value).then_some(0),
        };
        // Prefer the latest element that the reader observed.
        let best = reads
            .filter_map(|(one, other)| Some((distance_from_end(&one, &other)?, one)))
            .min_by_key(|(depth, _)| *depth);
        best.map(|(_, one)| Evidence::Saw { key: self.key(one), value: one.value.clone() })
    }

    fn rw_evidence(&self, step: &Step) -> Option<Evidence> {
        let first = self.parsed.txn(step.from).first;
        for (at, one) in self.parsed.mops_of(step.from).iter().enumerate() {
            if one.call != Call::Read {
                continue;
            }
            let at = first + at as u32;
            let writes =
                self.parsed.mops_of(step.to).iter().filter(|other| other.key == one.key && other.write != NONE);
            let found = match self.parsed.key_types[one.key as usize] {
                KeyType::List => self.missed_append(*one, at, writes.copied()),
                KeyType::Register | KeyType::Unknown => self.missed_write(step, *one, at, writes.copied()),
            };
            if found.is_some() {
                return found;
            }
        }
        self.versions.evidence(self.parsed, step)
    }

    fn missed_append<'b>(&self, one: Mop<'_>, at: u32, writes: impl Iterator<Item = Mop<'b>>) -> Option<Evidence> {
        let state = self.lists.prefix_len[at as usize];
        let position = |mop: &Mop<'_>| self.lists.position[mop.write as usize];
        let next = writes.filter(|other| state < UNTRUSTED && position(other) >= state).min_by_key(position)?;
        Some(Evidence::Missed { key: self.key(one), value: next.value.clone() })
    }

    fn missed_write<'b>(
        &self,
        step: &Step,
        one: Mop<'_>,
        at: u32,
        mut writes: impl Iterator<Item = Mop<'b>>,
    ) -> Option<Evidence> {
        let write = writes.next()?;
        match registers::version(self.parsed, at) {
            Version::Initial => Some(Evidence::SawInitial { key: self.key(one), written: write.value.clone() }),
            Version::Written(_) if self.parsed.txn(step.to).is_ok() => {
                let mut before = write.previous;
                while before != NONE {
                    let earlier = self.parsed.mops[before as usize];
                    assert!(earlier.txn == step.to);
                    if earlier.call == Call::Read && earlier.value == one.value {
                        let (value, written) = (one.value.clone(), write.value.clone());
                        return Some(Evidence::SawReplaced { key: self.key(one), value, written });
                    }
                    before = earlier.previous;
                }
                None
            }
            Version::NeverWritten | Version::Written(_) => None,
        }
    }

    fn key(&self, mop: Mop<'_>) -> Value {
        self.parsed.keys[mop.key as usize].clone()
    }
}

/// Describes an edge in one sentence.
fn describe_edge(
    history: &History,
    from: OperationId,
    to: OperationId,
    dependency: Dependency,
    evidence: &Evidence,
) -> String {
    let (one, other) = (transaction_name(history, from), transaction_name(history, to));
    match evidence {
        Evidence::Appended { key, first, then, read } => format!(
            "{one} appended {first} to key {key} and {other} appended {then} later, as the read on {} shows",
            transaction_name(history, *read)
        ),
        Evidence::Saw { key, value } => format!("{one} wrote {value} to key {key}, and {other} read it"),
        Evidence::Missed { key, value } => format!("{one} read key {key} without {value}, which {other} appended"),
        Evidence::SawInitial { key, written } => {
            format!("{one} read the initial value of key {key}, and {other} wrote {written} to it")
        }
        Evidence::SawReplaced { key, value, written } => {
            format!("{one} read key {key} = {value}, and {other} read the same value and overwrote it with {written}")
        }
        Evidence::Assumed { key, before, after, earlier, later } => format!(
            "{one} {} key {key} = {before}, and {other} wrote the later version {after}: {} observed {before} before {} \
             observed {after}",
            if dependency == Dependency::Ww { "wrote" } else { "read" },
            transaction_name(history, *earlier),
            transaction_name(history, *later),
        ),
        Evidence::SameClient => {
            let client = crate::escape(history.client_name(history.operation(from).client));
            format!("client {client} ran {one} before {other}")
        }
        Evidence::RealTime => format!(
            "{one} completed at {}, before {other} began at {}",
            history.show_time(history.operation(from).end()),
            history.show_time(history.operation(to).invoke)
        ),
    }
}

/// Converts a non-cyclic anomaly into a finding.
pub(crate) fn direct_finding(history: &History, found: &DirectAnomaly) -> Finding {
    let names: Vec<String> = found.operations.iter().map(|id| transaction_name(history, *id)).collect();
    let at = |number: usize| names.get(number).map_or("?", String::as_str);
    let value = |number: usize| found.values.get(number).map_or_default(abbreviate);
    let key = &found.key;
    let description = match found.shape {
        Shape::NeverWritten => format!("{} read {} in key {key}, but that value was never written", at(0), value(0)),
        Shape::DuplicateElements => {
            format!("{} read {} in key {key} more than once, but it was appended at most once", at(0), value(0))
        }
        Shape::G1a => format!("{} read {} in key {key}, but {}, which wrote it, failed", at(0), value(0), at(1)),
        Shape::G1b => {
            format!(
                "{} read an intermediate state of key {key}: {} wrote {} and then wrote that key again",
                at(0),
                at(1),
                value(0)
            )
        }
        Shape::DirtyUpdate => format!(
            "{} appended {} to key {key} after {}, which was appended by the failed {}: the read on {} shows both",
            at(2),
            value(1),
            value(0),
            at(1),
            at(0)
        ),
        Shape::IncompatibleOrder => format!(
            "{} read key {key} = {}, and {} read {}: neither is a prefix of the other",
            at(0),
            value(0),
            at(1),
            value(1)
        ),
        Shape::FutureRead => format!("{} read {} in key {key} before writing that value itself", at(0), value(0)),
        Shape::Internal if names.len() > 1 => format!(
            "{} read {} in key {key} without {} before it, but {} appended {} first",
            at(0),
            value(1),
            value(0),
            at(1),
            value(0)
        ),
        Shape::Internal => {
            format!(
                "{} read key {key} = {}, which contradicts its own earlier read or write of that key",
                at(0),
                value(0)
            )
        }
        Shape::LostUpdate => {
            format!("{} and {} both read key {key} = {} and then both wrote it", at(0), at(1), value(0))
        }
        Shape::CyclicVersions => {
            format!("key {key} has no valid version order: {} and {} must each precede the other", value(0), value(1))
        }
        Shape::G0 | Shape::G1c | Shape::GSingle | Shape::GNonadjacent | Shape::G2Item => String::new(),
    };
    Finding {
        anomaly: Anomaly::data(found.shape),
        operations: found.operations.clone(),
        key: Some(found.key.clone()),
        values: found.values.clone(),
        edges: Vec::new(),
        is_shortest: true,
        times: found.count,
        words: description,
    }
}
