//! Final-state checks: replica convergence and lost writes.
//!
//! After a run has healed and quiesced, the contents of each replica are dumped. Three properties are checked:
//! - Convergence: all replicas hold the same data.
//! - Origin: each final value was written by a write that no other write causally follows, so nothing deleted or
//!   overwritten has reappeared.
//! - No loss: with siblings, every acknowledged write that no other write of the key causally follows is still present.
//!   With last-writer-wins, at least one such write is.
//!
//! The report also divides the acknowledged writes into those that must survive and those that may be lost.
//!
//! A dump is JSON lines: `{"n":"n1","k":"cart","v":"x"}`, or `"vs":[..]` for siblings. An absent key needs no line.
//! With `"at":TIME` on its lines, a file holds multiple snapshots. The last is checked, and the earlier ones determine
//! the convergence time: when the replicas reached their common final state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io::Read;

use super::observed_writes::RelationError;
use super::relation::Relation;
use super::topological::Node;
use crate::Value;
use crate::explain::describe;
use crate::format::read::dump::{DumpEntry, for_each_entry};
use crate::format::read::{IgnoredFields, ReadError};
use crate::format::write::{push_json_operation, push_quoted};
use crate::history::{History, KeyId, KeySelection, Kind, NEVER, OperationId, Outcome, TIME_MIN, Time, TimeNotation};
use crate::options::Options;
use crate::report::Verdict;

/// The contents of all replicas: values by replica and key.
type Replicas = BTreeMap<String, BTreeMap<String, BTreeSet<Value>>>;

/// The contents of every replica at the end of a run, and optionally at earlier times.
#[derive(Clone, Debug, Default)]
pub struct Dump {
    /// Snapshots by time. Entries without a time are stored under `NEVER`.
    snapshots: BTreeMap<Time, Replicas>,
}

impl Dump {
    /// Creates an empty dump.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a replica to the final snapshot, even if it holds nothing.
    pub fn add_replica(&mut self, replica: &str) {
        self.add_replica_at(NEVER, replica);
    }

    /// Adds a value that a replica holds in the final snapshot.
    pub fn add(&mut self, replica: &str, key: &str, value: Value) {
        self.add_at(NEVER, replica, key, value);
    }

    /// Adds a replica to the snapshot at time `at`, even if it holds nothing.
    pub fn add_replica_at(&mut self, at: Time, replica: &str) {
        self.snapshots.entry(at).or_default().entry(replica.to_string()).or_default();
    }

    /// Adds a value that a replica held at time `at`.
    pub fn add_at(&mut self, at: Time, replica: &str, key: &str, value: Value) {
        let of_replica = self.snapshots.entry(at).or_default().entry(replica.to_string()).or_default();
        if !value.is_absent() {
            of_replica.entry(key.to_string()).or_default().insert(value);
        }
    }

    /// Parses a dump from JSON lines.
    pub fn read(input: impl Read) -> Result<Self, ReadError> {
        Dump::read_in(input, &TimeNotation::default(), KeySelection::default()).map(|(dump, _)| dump)
    }

    /// Parses the selected keys of a dump whose times are written like those of a history. Also returns its unknown
    /// fields.
    pub(crate) fn read_in(
        mut input: impl Read,
        notation: &TimeNotation,
        selection: KeySelection<'_>,
    ) -> Result<(Self, IgnoredFields), ReadError> {
        let (mut dump, mut bytes) = (Dump::new(), Vec::new());
        input.read_to_end(&mut bytes)?;
        let ignored = for_each_entry(&bytes, notation, |DumpEntry { at, replica, key, values }| {
            let at = at.unwrap_or(NEVER);
            dump.add_replica_at(at, &replica);
            if selection.contains(&key) {
                values.into_iter().for_each(|value| dump.add_at(at, &replica, &key, value));
            }
        })?;
        Ok((dump, ignored))
    }

    /// Returns the final snapshot.
    fn last(&self) -> Option<&Replicas> {
        self.snapshots.values().next_back()
    }

    /// Returns the time of the earliest snapshot from which on all replicas hold their final state.
    fn converged_at(&self) -> Option<Time> {
        let end = self.last()?.values().next()?;
        let is_converged = |(_, replicas): &(&Time, &Replicas)| replicas.values().all(|contents| contents == end);
        let since = self.snapshots.iter().rev().take_while(is_converged).last().map(|(time, _)| *time)?;
        (since != NEVER).then_some(since)
    }
}

/// How replicas resolve concurrent writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Conflicts {
    /// One write wins.
    #[default]
    LastWriterWins,
    /// All are kept as siblings.
    Siblings,
}

/// A violation in the final state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The affected key.
    pub key: String,
    /// A one-sentence description.
    pub words: String,
    /// The operations that demonstrate the violation.
    pub operations: Vec<OperationId>,
}

/// The result of the final-state checks.
#[derive(Clone, Debug)]
pub struct EndReport {
    /// The verdict. It is unknown if reads do not identify their writes.
    pub verdict: Verdict,
    /// The violations found.
    pub findings: Vec<Finding>,
    /// The number of values that the replicas hold in the final snapshot, or `None` if it has no replica.
    pub values: Option<usize>,
    /// Acknowledged writes that must have survived.
    pub must_survive: Vec<OperationId>,
    /// Acknowledged writes that a newer write, or a concurrent one that won, may have replaced.
    pub may_be_lost: Vec<OperationId>,
    /// The time from the last acknowledged write until all replicas were first seen in their common final state. `None`
    /// if the dump has no times or the replicas never converged.
    pub converged_after: Option<Time>,
}

/// Checks the final replica dump against the history of client operations.
pub fn check_end(history: &History, dump: &Dump, conflicts: Conflicts, options: &Options) -> EndReport {
    let mut report = EndReport {
        verdict: Verdict::Ok,
        findings: Vec::new(),
        values: dump.last().map(|replicas| replicas.values().flat_map(BTreeMap::values).map(BTreeSet::len).sum()),
        must_survive: Vec::new(),
        may_be_lost: Vec::new(),
        converged_after: converged_after(history, dump),
    };
    let no_replicas = Replicas::new();
    let replicas = dump.last().unwrap_or(&no_replicas);
    report.check_convergence(replicas);
    let relation = match Relation::with_all_writes(history, options) {
        Ok(relation) => relation,
        Err(RelationError::ThinAir(violation)) => {
            report.add_finding("", violation.description, violation.operations);
            return report;
        }
        Err(RelationError::Unknown(_)) => {
            report.verdict = report.verdict.max(Verdict::Unknown);
            return report;
        }
    };
    let empty_replica = BTreeMap::new();
    let contents = replicas.values().next().unwrap_or(&empty_replica);
    for key in 0..history.keys().len() as u32 {
        let name = history.key_name(KeyId(key));
        let empty = BTreeSet::new();
        report.check_key(&relation, KeyId(key), name, contents.get(name).unwrap_or(&empty), conflicts);
    }
    for (key, values) in contents.iter().filter(|(key, _)| history.keys().find(key).is_none()) {
        let first = values.first().map_or_default(Value::to_string);
        report.add_finding(key, format!("the replicas hold {first}, but no client ever wrote this key"), Vec::new());
    }
    report
}

/// Returns the time from the last acknowledged write to the first snapshot from which on all replicas agree and nothing
/// changes.
fn converged_after(history: &History, dump: &Dump) -> Option<Time> {
    let since = dump.converged_at()?;
    let writes = history.operations().iter().filter(|operation| {
        operation.outcome == Outcome::Ok && !matches!(operation.kind, Kind::Read | Kind::Dequeue | Kind::Drain)
    });
    let last = writes.map(|operation| operation.ret).max().unwrap_or(TIME_MIN);
    Some(since.saturating_sub(last).max(0))
}

/// Maximum number of findings shown in the text report.
const MAX_TEXT_FINDINGS: usize = 5;
const JSON_FINDINGS_MAX: usize = 100;
/// Maximum number of writes listed in the JSON for each of `must_survive` and `may_be_lost`.
const JSON_WRITES_MAX: usize = 1_000;

impl EndReport {
    /// Returns the number of values and acknowledged writes that were compared.
    pub(crate) fn checked(&self) -> usize {
        self.values.map_or(0, |values| values + self.must_survive.len() + self.may_be_lost.len())
    }

    pub(crate) fn text(&self, history: &History) -> String {
        let mut text = String::new();
        let _ = writeln!(
            text,
            "final state: {} acknowledged writes must survive, {} may have been overwritten",
            self.must_survive.len(),
            self.may_be_lost.len()
        );
        let _ = match self.converged_after {
            Some(after) => writeln!(text, "  replicas converged {} after the last write", history.show_duration(after)),
            None if self.verdict == Verdict::Violation || self.values.is_none() => Ok(()),
            None => writeln!(text, "  replicas converged; the dump does not show when"),
        };
        for finding in self.findings.iter().take(MAX_TEXT_FINDINGS) {
            let _ = writeln!(text, "  key {}: {}", crate::escape(&finding.key), finding.words);
        }
        if self.findings.len() > MAX_TEXT_FINDINGS {
            let _ = writeln!(text, "  … and {} more", self.findings.len() - MAX_TEXT_FINDINGS);
        }
        text
    }

    pub(crate) fn json(&self, history: &History) -> String {
        let mut json = String::new();
        let after = self.converged_after.map_or("null".to_string(), |after| after.to_string());
        let _ = write!(
            json,
            "{{\"verdict\":\"{}\",\"converged_after\":{after},\"must_survive\":{},\"may_be_lost\":{},\"findings\":[",
            self.verdict.name(),
            self.must_survive.len(),
            self.may_be_lost.len()
        );
        for (at, finding) in self.findings.iter().take(JSON_FINDINGS_MAX).enumerate() {
            json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
            push_quoted(&finding.key, &mut json);
            json.push_str(",\"words\":");
            push_quoted(&finding.words, &mut json);
            json.push_str(",\"operations\":[");
            for (at, id) in finding.operations.iter().enumerate() {
                json.push_str(if at > 0 { "," } else { "" });
                push_json_operation(history, *id, &mut json);
            }
            json.push_str("]}");
        }
        json.push_str("],\"ledger\":{");
        for (at, (name, ids)) in
            [("must_survive", &self.must_survive), ("may_be_lost", &self.may_be_lost)].into_iter().enumerate()
        {
            let ids = &ids[..ids.len().min(JSON_WRITES_MAX)];
            let comma = if at > 0 { "," } else { "" };
            let _ = write!(json, "{comma}\"{name}\":{ids:?}");
        }
        json.push_str("}}");
        json
    }

    fn add_finding(&mut self, key: &str, description: String, operations: Vec<OperationId>) {
        self.verdict = Verdict::Violation;
        self.findings.push(Finding { key: key.to_string(), words: description, operations });
    }

    fn check_convergence(&mut self, replicas: &Replicas) {
        let Some((first, contents)) = replicas.first_key_value() else { return };
        for (replica, other) in replicas {
            let keys: BTreeSet<&String> = contents.keys().chain(other.keys()).collect();
            for key in keys.into_iter().filter(|key| contents.get(*key) != other.get(*key)) {
                let show = |values: Option<&BTreeSet<Value>>| match values {
                    Some(values) => values.iter().map(Value::to_string).collect::<Vec<_>>().join(", "),
                    None => "nothing".to_string(),
                };
                let description =
                    format!("{first} holds {}, {replica} holds {}", show(contents.get(key)), show(other.get(key)));
                self.add_finding(key, description, Vec::new());
            }
        }
    }

    fn check_key(
        &mut self,
        relation: &Relation<'_>,
        key: KeyId,
        name: &str,
        contents: &BTreeSet<Value>,
        conflicts: Conflicts,
    ) {
        let history = relation.history;
        let writes: Vec<Node> =
            relation.writes.get(&key).into_iter().flatten().flat_map(|(_, nodes)| nodes.clone()).collect();
        let operation = |node: Node| history.operation(relation.nodes[node as usize]);
        let newer = |node: Node| writes.iter().copied().find(|other| relation.happens_before(node, *other));
        let maximal: Vec<Node> = writes.iter().copied().filter(|node| newer(*node).is_none()).collect();
        let values: Vec<Value> =
            if contents.is_empty() { vec![Value::Absent] } else { contents.iter().cloned().collect() };
        for value in &values {
            let of_value: Vec<Node> = writes.iter().copied().filter(|node| operation(*node).value == *value).collect();
            if of_value.iter().any(|node| maximal.contains(node)) {
                continue;
            }
            let never_written =
                value.is_absent() && !maximal.iter().any(|node| operation(*node).outcome == Outcome::Ok);
            match of_value.last() {
                _ if never_written => {}
                None if value.is_absent() => {}
                None => {
                    self.add_finding(name, format!("the replicas hold {value}, which was never written"), Vec::new())
                }
                Some(old) => {
                    let newer = newer(*old).expect("a non-maximal write has a causal successor");
                    let description = format!(
                        "the replicas hold the superseded value {value}, although {}",
                        relation.describe_node(newer)
                    );
                    self.add_finding(
                        name,
                        description,
                        vec![relation.nodes[*old as usize], relation.nodes[newer as usize]],
                    );
                }
            }
        }
        let is_present = |node: Node| values.contains(&operation(node).value);
        let any_present = maximal.iter().any(|node| is_present(*node));
        for node in writes.iter().copied().filter(|node| operation(*node).outcome == Outcome::Ok) {
            let id = relation.nodes[node as usize];
            let must = newer(node).is_none() && (conflicts == Conflicts::Siblings || maximal.len() == 1);
            if must {
                self.must_survive.push(id)
            } else {
                self.may_be_lost.push(id)
            }
            let lost = match conflicts {
                // A tombstone need not be visible next to a concurrent write.
                Conflicts::Siblings => must && !is_present(node) && !operation(node).value.is_absent(),
                Conflicts::LastWriterWins => newer(node).is_none() && !any_present,
            };
            if lost {
                self.add_finding(name, format!("{}, but that write was lost", describe(history, id)), vec![id]);
            }
        }
    }
}
