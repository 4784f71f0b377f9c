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

use super::budget::{Ended, Meter};
use super::components::{self, Walk};
use super::direct_anomalies::{Trouble, Troubles};
use super::graph::{Edges, Graph, Label};
use super::level::Shape;
use super::lists::Touches;
use super::registers::{Version, version};
use super::transactions::{Call, Holds, NONE, RegisterOrder, Transactions};
use super::{cycles::Step, finding::Why};

/// The id of a key's initial version.
const INITIAL: u32 = NONE - 1;

/// One transaction's access to one key.
#[derive(Clone, Copy)]
struct Touch {
    txn: u32,
    enters: u32,
    /// The version it leaves on the key, or `NONE` if it never completed.
    leaves: u32,
}

/// The version order inferred from the assumption. Maps (key, earlier version, later version) to the two transactions
/// that observed them.
#[derive(Default)]
pub(crate) struct Versions {
    between: FastMap<(u32, u32, u32), (u32, u32)>,
}

impl Versions {
    pub(crate) fn infer(
        read: &Transactions<'_>,
        order: RegisterOrder,
        edges: &mut Edges,
        troubles: &mut Troubles,
        meter: &mut Meter,
    ) -> Result<Self, Ended> {
        let mut versions = Versions::default();
        if order == RegisterOrder::Free {
            return Ok(versions);
        }
        let touches = Touches::new(read, meter)?;
        for key in 0..read.keys.len() as u32 {
            if read.holds[key as usize] == Holds::Register {
                let (reads, writes) = (touches.reads(key), touches.writes(key));
                let of_key = touching(read, reads, writes);
                let pairs = match order {
                    RegisterOrder::Linearizable => by_time(read, &of_key, meter)?,
                    RegisterOrder::Sequential | RegisterOrder::Free => by_client(read, of_key.clone()),
                };
                versions.key(read, key, reads, &of_key, pairs, edges, troubles, meter)?;
            }
        }
        touches.give(meter);
        Ok(versions)
    }

    #[allow(clippy::too_many_arguments)]
    fn key(
        &mut self,
        read: &Transactions<'_>,
        key: u32,
        reads: &[u32],
        of_key: &[Touch],
        pairs: Vec<(u32, u32, u32, u32)>,
        edges: &mut Edges,
        troubles: &mut Troubles,
        meter: &mut Meter,
    ) -> Result<(), Ended> {
        let mut known: FastMap<(u32, u32), (u32, u32)> = FastMap::default();
        for (before, after, earlier, later) in pairs {
            known.entry((before, after)).or_insert((earlier, later));
        }
        let mut all = known.clone();
        for touch in of_key.iter().filter(|touch| touch.leaves != NONE && touch.leaves != touch.enters) {
            all.entry((touch.enters, touch.leaves)).or_insert((touch.txn, touch.txn));
        }
        if let Some(circle) = circle(&all, meter)? {
            troubles.list.push(cyclic(read, key, &circle, &all));
            return Ok(());
        }
        let mut readers: Vec<(u32, u32)> = Vec::new();
        for at in reads {
            match version(read, *at) {
                Version::Initial => readers.push((INITIAL, read.mops[*at as usize].txn)),
                Version::Written(write) => readers.push((write, read.mops[*at as usize].txn)),
                Version::Foreign => {}
            }
        }
        readers.sort_unstable();
        readers.dedup();
        let mut order: Vec<(u32, u32)> = known.keys().copied().filter(|(_, after)| *after != INITIAL).collect();
        order.sort_unstable();
        for of_one in order.chunk_by(|one, other| one.0 == other.0) {
            let before = of_one[0].0;
            let mut targets: Vec<u32> = of_one.iter().map(|(_, after)| read.writer(*after)).collect();
            targets.sort_unstable();
            targets.dedup();
            let first = readers.partition_point(|(version, _)| *version < before);
            let after = readers.partition_point(|(version, _)| *version <= before);
            let sources: Vec<u32> = readers[first..after].iter().map(|(_, txn)| *txn).collect();
            edges.link_all(&sources, &targets, Label::Rw, meter)?;
            if before != INITIAL {
                edges.link_all(&[read.writer(before)], &targets, Label::Ww, meter)?;
            }
        }
        meter.take::<((u32, u32, u32), (u32, u32), u64)>(known.len())?;
        self.between.extend(known.into_iter().map(|((before, after), pair)| ((key, before, after), pair)));
        Ok(())
    }

    /// Returns the evidence for an edge that follows from the assumed order.
    pub(crate) fn why(&self, read: &Transactions<'_>, step: &Step) -> Option<Why> {
        for one in read.mops_of(step.from) {
            let before = match (step.label, one.call) {
                (Label::Ww, Call::Write) => one.write,
                (Label::Rw, Call::Read) => {
                    read.find(one.key, one.value).or_else(|| read.is_initial(one.value).then_some(INITIAL))?
                }
                _ => continue,
            };
            for other in read.mops_of(step.to).iter().filter(|other| other.key == one.key && other.write != NONE) {
                if let Some((earlier, later)) = self.between.get(&(one.key, before, other.write)) {
                    return Some(Why::Assumed {
                        key: read.keys[one.key as usize].clone(),
                        before: one.value.clone(),
                        after: other.value.clone(),
                        earlier: read.id(*earlier),
                        later: read.id(*later),
                    });
                }
            }
        }
        None
    }
}

/// Returns each transaction's entry and exit version on a key.
fn touching(read: &Transactions<'_>, reads: &[u32], writes: &[u32]) -> Vec<Touch> {
    let mut mops: Vec<u32> = reads.to_vec();
    let kept = writes.iter().filter(|write| !read.txn(read.writer(**write)).is_failed());
    mops.extend(kept.map(|write| read.writes[*write as usize].mop));
    mops.sort_unstable();
    let mut touches = Vec::new();
    for of_txn in mops.chunk_by(|one, other| read.mops[*one as usize].txn == read.mops[*other as usize].txn) {
        let last_write = of_txn.iter().rev().map(|mop| read.mops[*mop as usize].write).find(|write| *write != NONE);
        let first = read.mops[of_txn[0] as usize];
        let enters = match (first.call, version_of_read(read, of_txn[0])) {
            (Call::Read, Some(version)) => version,
            (Call::Read, None) => continue,
            (Call::Append | Call::Write, _) => last_write.expect("the first micro-operation is a write"),
        };
        let leaves = if read.txn(first.txn).is_ok() { last_write.unwrap_or(enters) } else { NONE };
        touches.push(Touch { txn: first.txn, enters, leaves });
    }
    touches
}

fn version_of_read(read: &Transactions<'_>, mop: u32) -> Option<u32> {
    match version(read, mop) {
        Version::Initial => Some(INITIAL),
        // Aborted and intermediate versions are not part of the order.
        Version::Written(write) => {
            (read.writes[write as usize].is_final && !read.txn(read.writer(write)).is_failed()).then_some(write)
        }
        Version::Foreign => None,
    }
}

/// Returns the version pairs implied by process order, each with the two transactions that observed them.
fn by_client(read: &Transactions<'_>, mut touches: Vec<Touch>) -> Vec<(u32, u32, u32, u32)> {
    touches.sort_by_key(|touch| (read.txn(touch.txn).client, read.txn(touch.txn).invoke, touch.txn));
    let mut pairs = Vec::new();
    let mut last: Option<Touch> = None;
    for touch in touches {
        last = last.filter(|last| read.txn(last.txn).client == read.txn(touch.txn).client);
        if let Some(last) = last.filter(|last| last.leaves != touch.enters) {
            pairs.push((last.leaves, touch.enters, last.txn, touch.txn));
        }
        if touch.leaves != NONE {
            last = Some(touch);
        }
    }
    pairs
}

/// Like `pairs_by_process`, but for real-time order.
fn by_time(read: &Transactions<'_>, touches: &[Touch], meter: &mut Meter) -> Result<Vec<(u32, u32, u32, u32)>, Ended> {
    let mut events: Vec<(i64, bool, usize)> = Vec::new();
    for (at, touch) in touches.iter().enumerate() {
        events.push((read.txn(touch.txn).invoke, false, at));
        if touch.leaves != NONE {
            events.push((read.txn(touch.txn).end, true, at));
        }
    }
    // Intervals are closed, so at equal times invocations sort before completions.
    events.sort_unstable();
    let mut frontier: Vec<usize> = Vec::new();
    let mut at_begin: Vec<Vec<usize>> = vec![Vec::new(); touches.len()];
    let mut pairs = Vec::new();
    for (_, is_end, at) in events {
        if is_end {
            // This transaction supersedes those that completed before it began.
            let behind = std::mem::take(&mut at_begin[at]);
            frontier.retain(|other| !behind.contains(other));
            frontier.push(at);
            continue;
        }
        for other in &frontier {
            meter.step()?;
            let other = touches[*other];
            if other.leaves != touches[at].enters {
                meter.take::<[u32; 4]>(1)?;
                pairs.push((other.leaves, touches[at].enters, other.txn, touches[at].txn));
            }
        }
        at_begin[at].clone_from(&frontier);
    }
    Ok(pairs)
}

/// Accepts every edge.
struct Every;

impl Walk for Every {
    const STATES: u32 = 1;

    fn step(&self, _: u32, _: Label) -> Option<u32> {
        Some(0)
    }
}

/// Returns a cycle in the version order, if there is one.
fn circle(all: &FastMap<(u32, u32), (u32, u32)>, meter: &mut Meter) -> Result<Option<Vec<u32>>, Ended> {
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
    components::each(&graph, &Every, meter, |group| {
        if smallest.as_ref().is_none_or(|other| group.len() < other.len()) {
            smallest = Some(group.to_vec());
        }
        true
    })?;
    let Some(group) = smallest else { return Ok(None) };
    // Every member has a successor in the component, so following successors must close a cycle.
    let mut path = vec![group[0]];
    loop {
        let last = path[path.len() - 1];
        let next = graph.leaving(last).map(|edge| graph.edge(edge).0).find(|next| group.contains(next));
        let next = next.expect("every vertex of a nontrivial component has a successor in it");
        if let Some(at) = path.iter().position(|other| *other == next) {
            return Ok(Some(path[at..].iter().map(|version| numbers[*version as usize]).collect()));
        }
        path.push(next);
    }
}

fn cyclic(read: &Transactions<'_>, key: u32, circle: &[u32], all: &FastMap<(u32, u32), (u32, u32)>) -> Trouble {
    let value = |version: u32| if version == INITIAL { read.init.clone() } else { read.written(version).clone() };
    let mut operations: Vec<OperationId> = Vec::new();
    for (at, before) in circle.iter().enumerate() {
        let after = circle[(at + 1) % circle.len()];
        // The initial version always comes first, so that edge needs no evidence.
        if let Some((earlier, later)) = all.get(&(*before, after)) {
            operations.extend([read.id(*earlier), read.id(*later)]);
        }
    }
    let values: Vec<Value> = circle.iter().map(|version| value(*version)).collect();
    Trouble { shape: Shape::CyclicVersions, operations, key: read.keys[key as usize].clone(), values, times: 1 }
}
