//! Version-order inference for registers that the caller assumes to be linearizable or sequentially consistent per key.
//!
//! Under that assumption, the version that a transaction leaves on a key precedes the version seen by every later
//! transaction on the key, in real-time or process order. A transaction's entry version is its first read of the key,
//! and its exit version is its last write. Real-time order is reduced to a frontier: a version is compared only with
//! those of the most recently completed transactions. A cycle among versions is an anomaly of its own, and no further
//! edges are inferred from that key.
//!
//! See Kingsbury and Alvaro, *Elle* (VLDB 2020), section 5.2, and Elle's options of the same names.

use crate::Value;
use crate::history::OperationId;
use crate::history::value::FastMap;

use super::budget::{BudgetExhausted, Meter};
use super::components::{self, EdgeAutomaton};
use super::direct_anomalies::{DirectAnomalies, DirectAnomaly};
use super::graph::{Edges, Graph, Label};
use super::level::Shape;
use super::lists::KeyIndex;
use super::registers::{Version, version};
use super::transactions::{Call, KeyType, NONE, RegisterOrder, Transactions};
use super::{cycles::Step, finding::Evidence};

/// The id of a key's initial version.
const INITIAL: u32 = NONE - 1;

/// One transaction's access to one key.
#[derive(Clone, Copy)]
struct KeyAccess {
    txn: u32,
    entry_version: u32,
    /// The version it leaves on the key, or `NONE` if it never completed.
    exit_version: u32,
}

/// The version order inferred from the assumption. Maps (key, earlier version, later version) to the two transactions
/// that observed them.
#[derive(Default)]
pub(crate) struct VersionOrder {
    observed_by: FastMap<(u32, u32, u32), (u32, u32)>,
}

impl VersionOrder {
    pub(crate) fn infer(
        parsed: &Transactions<'_>,
        order: RegisterOrder,
        edges: &mut Edges,
        anomalies: &mut DirectAnomalies,
        meter: &mut Meter,
    ) -> Result<Self, BudgetExhausted> {
        let mut versions = VersionOrder::default();
        if order == RegisterOrder::Free {
            return Ok(versions);
        }
        let index = KeyIndex::new(parsed, meter)?;
        for key in 0..parsed.keys.len() as u32 {
            if parsed.key_types[key as usize] == KeyType::Register {
                let (reads, writes) = (index.reads(key), index.writes(key));
                let accesses = key_accesses(parsed, reads, writes);
                let pairs = match order {
                    RegisterOrder::Linearizable => pairs_by_realtime(parsed, &accesses, meter)?,
                    RegisterOrder::Sequential | RegisterOrder::Free => pairs_by_process(parsed, accesses.clone()),
                };
                versions.infer_key(parsed, key, reads, &accesses, pairs, edges, anomalies, meter)?;
            }
        }
        index.release(meter);
        Ok(versions)
    }

    #[allow(clippy::too_many_arguments)]
    fn infer_key(
        &mut self,
        parsed: &Transactions<'_>,
        key: u32,
        reads: &[u32],
        accesses: &[KeyAccess],
        pairs: Vec<(u32, u32, u32, u32)>,
        edges: &mut Edges,
        anomalies: &mut DirectAnomalies,
        meter: &mut Meter,
    ) -> Result<(), BudgetExhausted> {
        let mut known: FastMap<(u32, u32), (u32, u32)> = FastMap::default();
        for (before, after, earlier, later) in pairs {
            known.entry((before, after)).or_insert((earlier, later));
        }
        let mut all = known.clone();
        for access in
            accesses.iter().filter(|access| access.exit_version != NONE && access.exit_version != access.entry_version)
        {
            all.entry((access.entry_version, access.exit_version)).or_insert((access.txn, access.txn));
        }
        if let Some(cycle) = version_cycle(&all, meter)? {
            anomalies.list.push(cyclic_versions_anomaly(parsed, key, &cycle, &all));
            return Ok(());
        }
        let mut readers: Vec<(u32, u32)> = Vec::new();
        for at in reads {
            match version(parsed, *at) {
                Version::Initial => readers.push((INITIAL, parsed.mops[*at as usize].txn)),
                Version::Written(write) => readers.push((write, parsed.mops[*at as usize].txn)),
                Version::NeverWritten => {}
            }
        }
        readers.sort_unstable();
        readers.dedup();
        let mut order: Vec<(u32, u32)> = known.keys().copied().filter(|(_, after)| *after != INITIAL).collect();
        order.sort_unstable();
        for same_version in order.chunk_by(|one, other| one.0 == other.0) {
            let before = same_version[0].0;
            let mut targets: Vec<u32> = same_version.iter().map(|(_, after)| parsed.writer(*after)).collect();
            targets.sort_unstable();
            targets.dedup();
            let first = readers.partition_point(|(version, _)| *version < before);
            let after = readers.partition_point(|(version, _)| *version <= before);
            let sources: Vec<u32> = readers[first..after].iter().map(|(_, txn)| *txn).collect();
            edges.link_all(&sources, &targets, Label::Rw, meter)?;
            if before != INITIAL {
                edges.link_all(&[parsed.writer(before)], &targets, Label::Ww, meter)?;
            }
        }
        meter.reserve::<((u32, u32, u32), (u32, u32), u64)>(known.len())?;
        self.observed_by.extend(known.into_iter().map(|((before, after), pair)| ((key, before, after), pair)));
        Ok(())
    }

    /// Returns the evidence for an edge that follows from the assumed order.
    pub(crate) fn evidence(&self, parsed: &Transactions<'_>, step: &Step) -> Option<Evidence> {
        for one in parsed.mops_of(step.from) {
            let before = match (step.label, one.call) {
                (Label::Ww, Call::Write) => one.write,
                (Label::Rw, Call::Read) => {
                    parsed.find_write(one.key, one.value).or_else(|| parsed.is_initial(one.value).then_some(INITIAL))?
                }
                _ => continue,
            };
            for other in parsed.mops_of(step.to).iter().filter(|other| other.key == one.key && other.write != NONE) {
                if let Some((earlier, later)) = self.observed_by.get(&(one.key, before, other.write)) {
                    return Some(Evidence::Assumed {
                        key: parsed.keys[one.key as usize].clone(),
                        before: one.value.clone(),
                        after: other.value.clone(),
                        earlier: parsed.id(*earlier),
                        later: parsed.id(*later),
                    });
                }
            }
        }
        None
    }
}

/// Returns each transaction's entry and exit version on a key.
fn key_accesses(parsed: &Transactions<'_>, reads: &[u32], writes: &[u32]) -> Vec<KeyAccess> {
    let mut mops: Vec<u32> = reads.to_vec();
    let not_failed = writes.iter().filter(|write| !parsed.txn(parsed.writer(**write)).is_failed());
    mops.extend(not_failed.map(|write| parsed.writes[*write as usize].mop));
    mops.sort_unstable();
    let mut accesses = Vec::new();
    for txn_mops in mops.chunk_by(|one, other| parsed.mops[*one as usize].txn == parsed.mops[*other as usize].txn) {
        let last_write = txn_mops.iter().rev().map(|mop| parsed.mops[*mop as usize].write).find(|write| *write != NONE);
        let first = parsed.mops[txn_mops[0] as usize];
        let entry_version = match (first.call, version_of_read(parsed, txn_mops[0])) {
            (Call::Read, Some(version)) => version,
            (Call::Read, None) => continue,
            (Call::Append | Call::Write, _) => last_write.expect("the first micro-operation is a write"),
        };
        let exit_version = if parsed.txn(first.txn).is_ok() { last_write.unwrap_or(entry_version) } else { NONE };
        accesses.push(KeyAccess { txn: first.txn, entry_version, exit_version });
    }
    accesses
}

fn version_of_read(parsed: &Transactions<'_>, mop: u32) -> Option<u32> {
    match version(parsed, mop) {
        Version::Initial => Some(INITIAL),
        // Aborted and intermediate versions are not part of the order.
        Version::Written(write) => {
            (parsed.writes[write as usize].is_final && !parsed.txn(parsed.writer(write)).is_failed()).then_some(write)
        }
        Version::NeverWritten => None,
    }
}

/// Returns the version pairs implied by process order, each with the two transactions that observed them.
fn pairs_by_process(parsed: &Transactions<'_>, mut accesses: Vec<KeyAccess>) -> Vec<(u32, u32, u32, u32)> {
    accesses.sort_by_key(|access| (parsed.txn(access.txn).client, parsed.txn(access.txn).invoke, access.txn));
    let mut pairs = Vec::new();
    let mut last: Option<KeyAccess> = None;
    for access in accesses {
        last = last.filter(|last| parsed.txn(last.txn).client == parsed.txn(access.txn).client);
        if let Some(last) = last.filter(|last| last.exit_version != access.entry_version) {
            pairs.push((last.exit_version, access.entry_version, last.txn, access.txn));
        }
        if access.exit_version != NONE {
            last = Some(access);
        }
    }
    pairs
}

/// Like `pairs_by_process`, but for real-time order.
fn pairs_by_realtime(
    parsed: &Transactions<'_>,
    accesses: &[KeyAccess],
    meter: &mut Meter,
) -> Result<Vec<(u32, u32, u32, u32)>, BudgetExhausted> {
    let mut events: Vec<(i64, bool, usize)> = Vec::new();
    for (at, access) in accesses.iter().enumerate() {
        events.push((parsed.txn(access.txn).invoke, false, at));
        if access.exit_version != NONE {
            events.push((parsed.txn(access.txn).end, true, at));
        }
    }
    // Intervals are closed, so at equal times invocations sort before completions.
    events.sort_unstable();
    let mut frontier: Vec<usize> = Vec::new();
    let mut at_begin: Vec<Vec<usize>> = vec![Vec::new(); accesses.len()];
    let mut pairs = Vec::new();
    for (_, is_end, at) in events {
        if is_end {
            // This transaction supersedes those that completed before it began.
            let superseded = std::mem::take(&mut at_begin[at]);
            frontier.retain(|other| !superseded.contains(other));
            frontier.push(at);
            continue;
        }
        for other in &frontier {
            meter.step()?;
            let other = accesses[*other];
            if other.exit_version != accesses[at].entry_version {
                meter.reserve::<[u32; 4]>(1)?;
                pairs.push((other.exit_version, accesses[at].entry_version, other.txn, accesses[at].txn));
            }
        }
        at_begin[at].clone_from(&frontier);
    }
    Ok(pairs)
}

/// Accepts every edge.
struct AnyEdge;

impl EdgeAutomaton for AnyEdge {
    const STATES: u32 = 1;

    fn step(&self, _: u32, _: Label) -> Option<u32> {
        Some(0)
    }
}

/// Returns a cycle in the version order, if there is one.
fn version_cycle(
    all: &FastMap<(u32, u32), (u32, u32)>,
    meter: &mut Meter,
) -> Result<Option<Vec<u32>>, BudgetExhausted> {
    let mut numbers: Vec<u32> = all.keys().flat_map(|(before, after)| [*before, *after]).collect();
    numbers.sort_unstable();
    numbers.dedup();
    let number = |version: u32| numbers.binary_search(&version).expect("every version is listed") as u32;
    let mut pairs: Vec<(u32, u32)> = all.keys().map(|(before, after)| (number(*before), number(*after))).collect();
    // The initial version precedes every other.
    if let Ok(initial) = numbers.binary_search(&INITIAL) {
        pairs.extend(
            (0..numbers.len() as u32).filter(|other| *other != initial as u32).map(|other| (initial as u32, other)),
        );
    }
    pairs.sort_unstable();
    pairs.dedup();
    let mut edges = Edges::new(numbers.len());
    for (before, after) in &pairs {
        edges.link(*before, *after, Label::Ww, meter)?;
    }
    let graph = Graph::new(numbers.len() as u32, &edges, meter)?;
    let mut smallest: Option<Vec<u32>> = None;
    components::for_each_component(&graph, &AnyEdge, meter, |component| {
        if smallest.as_ref().is_none_or(|other| component.len() < other.len()) {
            smallest = Some(component.to_vec());
        }
        true
    })?;
    let Some(component) = smallest else { return Ok(None) };
    // Every member has a successor in the component, so following successors must close a cycle.
    let mut path = vec![component[0]];
    loop {
        let last = path[path.len() - 1];
        let next = graph.outgoing(last).map(|edge| graph.edge(edge).0).find(|next| component.contains(next));
        let next = next.expect("every vertex of a nontrivial component has a successor in it");
        if let Some(at) = path.iter().position(|other| *other == next) {
            return Ok(Some(path[at..].iter().map(|version| numbers[*version as usize]).collect()));
        }
        path.push(next);
    }
}

fn cyclic_versions_anomaly(
    parsed: &Transactions<'_>,
    key: u32,
    version_cycle: &[u32],
    all: &FastMap<(u32, u32), (u32, u32)>,
) -> DirectAnomaly {
    let value = |version: u32| if version == INITIAL { parsed.init.clone() } else { parsed.written(version).clone() };
    let mut operations: Vec<OperationId> = Vec::new();
    for (at, before) in version_cycle.iter().enumerate() {
        let after = version_cycle[(at + 1) % version_cycle.len()];
        // The initial version always comes first, so that edge needs no evidence.
        if let Some((earlier, later)) = all.get(&(*before, after)) {
            operations.extend([parsed.id(*earlier), parsed.id(*later)]);
        }
    }
    let values: Vec<Value> = version_cycle.iter().map(|version| value(*version)).collect();
    DirectAnomaly { shape: Shape::CyclicVersions, operations, key: parsed.keys[key as usize].clone(), values, count: 1 }
}
