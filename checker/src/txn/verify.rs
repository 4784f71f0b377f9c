//! Independent verifier for transactional findings: checks that each follows from the history, regardless of how it was
//! found.
//!
//! It uses no graph and no version order. Each edge must follow from the operations it names, taken directly from the
//! history. The edges must form a cycle, and their kinds must match the claimed anomaly. The code is deliberately
//! short.

use crate::Value;
use crate::history::{History, OperationId, Outcome};

use super::finding::{Dependency, Edge, Evidence, Finding};
use super::level::{Anomaly, Order, Shape};
use super::report::{TxnOptions, TxnReport};
use super::transactions::{Call, RegisterOrder, parse_mop};

/// The reason the verifier rejected a finding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FindingRefusal {
    /// The finding names an operation that is not a transaction of the history.
    #[error("operation {0} is not a transaction of this history")]
    Foreign(OperationId),
    /// An edge's evidence does not follow from the operations it names.
    #[error("the edge from operation {from} to operation {to} does not follow from the history")]
    Edge {
        /// The source of the edge.
        from: OperationId,
        /// The target of the edge.
        to: OperationId,
    },
    /// The edges do not form a cycle, or visit a transaction twice.
    #[error("the edges do not form a simple cycle")]
    Open,
    /// The evidence does not show the claimed anomaly.
    #[error("the evidence does not show {0}")]
    Misnamed(String),
}

/// Verifies every finding of a report, and returns the number of findings.
///
/// # Errors
/// Returns the reason for the first finding that is rejected.
pub fn verify(history: &History, report: &TxnReport, options: &TxnOptions) -> Result<usize, FindingRefusal> {
    let verifier = Verifier { history, options };
    report.findings.iter().try_for_each(|finding| verifier.verify_finding(finding))?;
    Ok(report.findings.len())
}

struct Verifier<'a> {
    history: &'a History,
    options: &'a TxnOptions,
}

type Mop<'a> = (Call, &'a Value, &'a Value);

/// Returns the elements of a list read.
fn list(value: &Value) -> &[Value] {
    if let Value::List(items) = value { items } else { &[] }
}

/// Returns whether the value is an empty list, in any notation.
fn is_empty_list(value: &Value) -> bool {
    matches!(value, Value::Absent | Value::Any) || matches!(value, Value::List(items) if items.is_empty())
}

/// Returns whether a read returned `value`, alone or as a list element.
fn contains_value(read: &Value, value: &Value) -> bool {
    read == value || list(read).contains(value)
}

fn position_of(read: &Value, value: &Value) -> Option<usize> {
    list(read).iter().position(|element| element == value)
}

impl<'a> Verifier<'a> {
    fn verify_finding(&self, finding: &Finding) -> Result<(), FindingRefusal> {
        let referenced = finding.operations.iter().chain(finding.edges.iter().flat_map(|edge| [&edge.from, &edge.to]));
        for id in referenced {
            let is_known = (*id as usize) < self.history.len() && self.mops(*id).is_some();
            is_known.ok_or(FindingRefusal::Foreign(*id))?;
        }
        let holds = match finding.anomaly.shape {
            Shape::G0 | Shape::G1c | Shape::GSingle | Shape::GNonadjacent | Shape::G2Item => {
                return self.verify_cycle(finding);
            }
            // An anomaly without edges cannot depend on an order.
            _ if finding.anomaly.order != Order::Data => None,
            _ => finding.key.as_ref().and_then(|key| self.direct_anomaly_holds(finding, key)),
        };
        holds.filter(|holds| *holds).map(|_| ()).ok_or_else(|| FindingRefusal::Misnamed(finding.anomaly.name()))
    }

    fn mops(&self, id: OperationId) -> Option<Vec<Mop<'a>>> {
        let Value::List(mops) = &self.history.operation(id).value else { return None };
        mops.iter().map(|mop| parse_mop(mop).ok()).collect()
    }

    fn mops_on_key(&self, id: OperationId, key: &Value) -> Vec<(Call, &'a Value)> {
        let mops = self.mops(id).unwrap_or_default();
        mops.into_iter().filter(|(_, of, _)| *of == key).map(|(call, _, value)| (call, value)).collect()
    }

    fn is_ok(&self, id: OperationId) -> bool {
        self.history.operation(id).outcome == Outcome::Ok
    }

    fn is_failed(&self, id: OperationId) -> bool {
        self.history.operation(id).outcome == Outcome::Fail
    }

    /// Returns the values that a committed transaction read from a key.
    fn reads(&self, id: OperationId, key: &Value) -> Vec<&'a Value> {
        let mops = if self.is_ok(id) { self.mops_on_key(id, key) } else { Vec::new() };
        mops.into_iter().filter(|(call, _)| *call == Call::Read).map(|(_, value)| value).collect()
    }

    fn writes(&self, id: OperationId, key: &Value, value: &Value) -> bool {
        self.mops_on_key(id, key).into_iter().any(|(call, of)| call != Call::Read && of == value)
    }

    /// Returns whether a transaction that may have committed wrote `value` to `key`.
    fn installs(&self, id: OperationId, key: &Value, value: &Value) -> bool {
        !self.is_failed(id) && self.writes(id, key, value)
    }

    fn verify_cycle(&self, finding: &Finding) -> Result<(), FindingRefusal> {
        let edges = &finding.edges;
        let is_closed = edges.iter().enumerate().all(|(at, edge)| {
            edge.to == edges[(at + 1) % edges.len()].from
                && finding.operations.get(at) == Some(&edge.from)
                && edges[..at].iter().all(|other| other.from != edge.from)
        });
        if edges.len() < 2 || !is_closed || finding.operations.len() != edges.len() {
            return Err(FindingRefusal::Open);
        }
        for edge in edges {
            self.edge_holds(edge)
                .filter(|holds| *holds)
                .ok_or(FindingRefusal::Edge { from: edge.from, to: edge.to })?;
        }
        if classify(edges) == finding.anomaly { Ok(()) } else { Err(FindingRefusal::Misnamed(finding.anomaly.name())) }
    }

    fn edge_holds(&self, edge: &Edge) -> Option<bool> {
        use Dependency::{Process, Realtime, Rw, Wr, Ww};
        let (from, to) = (edge.from, edge.to);
        let (one, other) = (self.history.operation(from), self.history.operation(to));
        Some(match (edge.dependency, &edge.why) {
            (Ww, Evidence::Appended { key, first, then, read }) => {
                self.installs(from, key, first)
                    && self.installs(to, key, then)
                    && self.reads(*read, key).into_iter().any(|observed| {
                        let before = position_of(observed, first);
                        before.is_some() && position_of(observed, then).is_none_or(|after| before < Some(after))
                    })
            }
            (Wr, Evidence::Saw { key, value }) => {
                self.installs(from, key, value)
                    && self.reads(to, key).into_iter().any(|observed| contains_value(observed, value))
            }
            (Rw, Evidence::Missed { key, value }) => {
                let is_append = self.mops_on_key(to, key).contains(&(Call::Append, value));
                let misses = self.reads(from, key).into_iter().any(|observed| position_of(observed, value).is_none());
                is_append && !self.is_failed(to) && misses
            }
            (Rw, Evidence::SawInitial { key, written }) => {
                let initial = |value: &Value| *value == self.options.init || *value == Value::Any;
                self.installs(to, key, written) && self.reads(from, key).into_iter().any(initial)
            }
            (Rw, Evidence::SawReplaced { key, value, written }) => {
                self.reads(from, key).contains(&value) && self.replaces(to, key, value, written)
            }
            (Ww | Rw, Evidence::Assumed { key, before, after, earlier, later }) => {
                let has_earlier_version = match edge.dependency {
                    Ww => self.installs(from, key, before),
                    _ => self.reads(from, key).contains(&before),
                };
                has_earlier_version
                    && self.installs(to, key, after)
                    && self.exit_version(*earlier, key)? == before
                    && self.entry_version(*later, key)? == after
                    && self.is_ordered_by_assumption(*earlier, *later)
            }
            (Process, Evidence::SameClient) => {
                let order = (one.invoke, from) < (other.invoke, to);
                self.is_ok(from) && !self.is_failed(to) && one.client == other.client && order
            }
            (Realtime, Evidence::RealTime) => self.is_ok(from) && !self.is_failed(to) && one.ret < other.invoke,
            _ => false,
        })
    }

    /// Returns whether a committed transaction read `value` before its first write of the key, and then wrote
    /// `written`.
    fn replaces(&self, id: OperationId, key: &Value, value: &Value, written: &Value) -> bool {
        let mops = self.mops_on_key(id, key);
        let first = mops.iter().position(|(call, _)| *call == Call::Write).unwrap_or(0);
        self.is_ok(id)
            && mops[..first].contains(&(Call::Read, value))
            && mops[first..].contains(&(Call::Write, written))
    }

    /// Returns the version that a committed transaction leaves on a key. `entry_version` returns the one it starts
    /// from.
    fn exit_version(&self, id: OperationId, key: &Value) -> Option<&'a Value> {
        let mops = self.mops_on_key(id, key);
        let last = mops.iter().rev().find(|(call, _)| *call == Call::Write).or(mops.first());
        last.filter(|_| self.is_ok(id)).map(|(_, value)| *value)
    }

    fn entry_version(&self, id: OperationId, key: &Value) -> Option<&'a Value> {
        let mops = self.mops_on_key(id, key);
        let is_read = mops.first().is_some_and(|(call, _)| *call == Call::Read) && self.is_ok(id);
        let found = if is_read { mops.first() } else { mops.iter().rev().find(|(call, _)| *call == Call::Write) };
        found.map(|(_, value)| *value)
    }

    fn is_ordered_by_assumption(&self, earlier: OperationId, later: OperationId) -> bool {
        let (one, other) = (self.history.operation(earlier), self.history.operation(later));
        match self.options.registers {
            RegisterOrder::Free => false,
            RegisterOrder::Sequential => one.client == other.client && one.invoke < other.invoke,
            RegisterOrder::Linearizable => one.ret < other.invoke,
        }
    }

    fn direct_anomaly_holds(&self, finding: &Finding, key: &Value) -> Option<bool> {
        let (ids, values) = (&finding.operations, &finding.values);
        let (reader, value) = (*ids.first()?, values.first()?);
        let reads = self.reads(reader, key);
        Some(match finding.anomaly.shape {
            Shape::NeverWritten => {
                let is_written = (0..self.history.len() as OperationId).any(|id| self.writes(id, key, value));
                let is_observed = reads.iter().any(|observed| contains_value(observed, value));
                is_observed && !is_written && *value != self.options.init
            }
            Shape::DuplicateElements => {
                reads.iter().any(|observed| list(observed).iter().filter(|element| *element == value).count() > 1)
            }
            Shape::G1a => {
                let writer = *ids.get(1)?;
                self.is_failed(writer)
                    && self.writes(writer, key, value)
                    && reads.iter().any(|observed| contains_value(observed, value))
            }
            Shape::G1b => {
                let writer = *ids.get(1)?;
                let last = self.mops_on_key(writer, key).into_iter().rev().find(|(call, _)| *call != Call::Read)?;
                let ends_with_value = |observed: &&Value| **observed == *value || list(observed).last() == Some(value);
                writer != reader
                    && self.installs(writer, key, value)
                    && last.1 != value
                    && reads.iter().any(ends_with_value)
            }
            Shape::DirtyUpdate => {
                let (aborted, committed, then) = (*ids.get(1)?, *ids.get(2)?, values.get(1)?);
                let in_order = |observed: &&Value| {
                    let (first, second) = (position_of(observed, value), position_of(observed, then));
                    first.is_some() && second.is_some() && first < second
                };
                self.is_failed(aborted)
                    && self.writes(aborted, key, value)
                    && self.is_ok(committed)
                    && self.writes(committed, key, then)
                    && reads.iter().any(in_order)
            }
            Shape::IncompatibleOrder => {
                let (other, then) = (*ids.get(1)?, values.get(1)?);
                let diverges = list(value).iter().zip(list(then)).any(|(one, other)| one != other);
                reads.contains(&value) && self.reads(other, key).contains(&then) && diverges
            }
            Shape::FutureRead => {
                let mops = self.mops_on_key(reader, key);
                let read =
                    mops.iter().position(|(call, observed)| *call == Call::Read && contains_value(observed, value))?;
                let write = mops.iter().position(|(call, of)| *call != Call::Read && *of == value)?;
                self.is_ok(reader) && read < write
            }
            Shape::Internal if ids.len() > 1 => {
                let (writer, then) = (ids[1], values.get(1)?);
                let own: Vec<&Value> = self.mops_on_key(writer, key).into_iter().map(|(_, value)| value).collect();
                let [first, second] = [value, then].map(|value| own.iter().position(|of| *of == value));
                let is_out_of_order = |observed: &&Value| {
                    let after = position_of(observed, then);
                    after.is_some() && position_of(observed, value).is_none_or(|before| Some(before) > after)
                };
                self.installs(writer, key, value)
                    && self.installs(writer, key, then)
                    && first < second
                    && reads.iter().any(is_out_of_order)
            }
            Shape::Internal => self.is_ok(reader) && self.contradicts_itself(reader, key, value),
            Shape::LostUpdate => {
                let updates = |id: OperationId| {
                    let mops = self.mops_on_key(id, key);
                    let first_write = mops.iter().position(|(call, _)| *call != Call::Read);
                    let first_is_read = mops.first().is_some_and(|(call, seen)| {
                        *call == Call::Read
                            && (*seen == value || is_empty_list(seen) && is_empty_list(value) && !is_register(&mops))
                    });
                    // For registers, also accept a read of another transaction's value between two of this
                    // transaction's writes.
                    let reads_foreign_value = |at: usize| {
                        let [before, read] = [mops[at - 1], mops[at]];
                        let writes_later = mops[at..].iter().any(|(call, _)| *call == Call::Write);
                        before.0 == Call::Write && read == (Call::Read, value) && before.1 != value && writes_later
                    };
                    let between = || (1..mops.len()).any(reads_foreign_value);
                    self.is_ok(id) && first_write.is_some() && (first_is_read || between())
                };
                reader != *ids.get(1)? && updates(reader) && updates(ids[1])
            }
            Shape::CyclicVersions => self.is_version_cycle(ids, key, values),
            Shape::G0 | Shape::G1c | Shape::GSingle | Shape::GNonadjacent | Shape::G2Item => false,
        })
    }

    /// Returns whether the transaction has a read of `value` that contradicts its earlier reads and writes.
    fn contradicts_itself(&self, id: OperationId, key: &Value, value: &Value) -> bool {
        let mops = self.mops_on_key(id, key);
        (1..mops.len()).filter(|at| mops[*at] == (Call::Read, value)).any(|at| {
            if is_register(&mops)
                || !mops.iter().any(|(call, of)| *call == Call::Append || matches!(of, Value::List(_)))
            {
                return mops[at - 1].1 != value;
            }
            let read = mops[..at].iter().rposition(|(call, _)| *call == Call::Read);
            let mut expected: Vec<&Value> = read.map_or(&[][..], |read| list(mops[read].1)).iter().collect();
            expected.extend(mops[read.map_or(0, |read| read + 1)..at].iter().map(|(_, appended)| *appended));
            let observed: Vec<&Value> = list(value).iter().collect();
            if read.is_some() { observed != expected } else { !observed.ends_with(&expected) }
        })
    }

    /// Returns whether each version was observed before the next, and the last before the first.
    fn is_version_cycle(&self, ids: &[OperationId], key: &Value, versions: &[Value]) -> bool {
        let mut pairs = ids.as_chunks::<2>().0.iter();
        versions.len() > 1
            && (0..versions.len()).all(|at| {
                let (before, after) = (&versions[at], &versions[(at + 1) % versions.len()]);
                if *before == self.options.init && pairs.len() < versions.len() - at {
                    return true;
                }
                let Some([earlier, later]) = pairs.next() else { return false };
                if earlier == later {
                    return self.replaces(*earlier, key, before, after);
                }
                self.exit_version(*earlier, key) == Some(before)
                    && self.entry_version(*later, key) == Some(after)
                    && self.is_ordered_by_assumption(*earlier, *later)
            })
    }
}

fn is_register(mops: &[(Call, &Value)]) -> bool {
    mops.iter().any(|(call, _)| *call == Call::Write)
}

/// Classifies a cycle by the kinds of its edges.
fn classify(edges: &[Edge]) -> Anomaly {
    let has = |wanted: Dependency| edges.iter().any(|edge| edge.dependency == wanted);
    let is_rw = |edge: &Edge| edge.dependency == Dependency::Rw;
    let has_adjacent_rw = edges.iter().zip(edges.iter().cycle().skip(1)).any(|(one, next)| is_rw(one) && is_rw(next));
    let shape = match edges.iter().filter(|edge| is_rw(edge)).count() {
        0 if has(Dependency::Wr) => Shape::G1c,
        0 => Shape::G0,
        1 => Shape::GSingle,
        _ if has_adjacent_rw => Shape::G2Item,
        _ => Shape::GNonadjacent,
    };
    let order = match (has(Dependency::Realtime), has(Dependency::Process)) {
        (true, _) => Order::Realtime,
        (false, true) => Order::Process,
        (false, false) => Order::Data,
    };
    Anomaly { order, shape }
}
