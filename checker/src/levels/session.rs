//! The four session guarantees.
//!
//! Each requires a read to return a certain write or a newer one. A value counts as older only if that is certain: it
//! is the initial value, or a causally earlier write. Sessions are traversed once, in an order that respects causality.
//! If a read observes multiple writes (appended text, or set elements), each of them is required of later reads.
//!
//! See Terry et al., *Session guarantees for weakly consistent replicated data* (PDIS 1994).

use super::LevelViolation;
use super::relation::Relation;
use super::topological::Node;
use crate::history::KeyId;
use crate::history::value::{FastMap, FastSet};
use crate::model::read_groups::NONE;

/// Calls `each` with every node, in invocation order, and the writes it read from.
fn for_each_node<'a>(
    relation: &'a Relation<'_>,
    mut each: impl FnMut(Node, &'a [Node]) -> Result<(), LevelViolation>,
) -> Result<(), LevelViolation> {
    if let Some(cycle) = &relation.cycle {
        return Err(relation.violation("these operations form a causal cycle".to_string(), cycle));
    }
    (0..relation.nodes.len() as Node).try_for_each(|node| each(node, relation.reads(node)))
}

/// Checks that the read `node` returns each of the `required_writes` or something newer.
fn require_visible(
    relation: &Relation<'_>,
    node: Node,
    required_writes: impl Iterator<Item = Node>,
    why: &str,
) -> Result<(), LevelViolation> {
    const LINEAR_SCAN_MAX: usize = 8;
    let reads = relation.reads(node);
    let read_set: Option<FastSet<Node>> = (reads.len() > LINEAR_SCAN_MAX).then(|| reads.iter().copied().collect());
    for required in required_writes {
        let is_read =
            read_set.as_ref().map_or_else(|| reads.contains(&required), |read_set| read_set.contains(&required));
        let Some(older) = reads.iter().find(|read| !is_read && relation.happens_before(**read, required)) else {
            continue;
        };
        let description = format!("{}, but {why}: {}", relation.describe_node(node), relation.describe_node(required));
        return Err(relation.violation(description, &[node, required, *older]));
    }
    Ok(())
}

fn session_key(relation: &Relation<'_>, node: Node) -> (u32, KeyId) {
    (relation.session[node as usize], relation.key[node as usize])
}

/// Checks that a client sees its own writes.
pub(crate) fn read_your_writes(relation: &Relation<'_>) -> Result<(), LevelViolation> {
    let mut own: FastMap<(u32, KeyId), Vec<Node>> = FastMap::default();
    for_each_node(relation, |node, reads| {
        let slot = session_key(relation, node);
        if let (false, Some(required_writes)) = (reads.is_empty(), own.get(&slot)) {
            // If writes overwrite each other, only the last one needs checking.
            let first = if relation.observed_writes.contains_key(&node) { 0 } else { required_writes.len() - 1 };
            require_visible(
                relation,
                node,
                required_writes[first..].iter().copied(),
                "the same client had written earlier",
            )?;
        }
        if relation.is_write[node as usize] {
            own.entry(slot).or_default().push(node);
        }
        Ok(())
    })
}

/// Checks that a client never reads an older value than one it has already read.
pub(crate) fn monotonic_reads(relation: &Relation<'_>) -> Result<(), LevelViolation> {
    // For each client and key, the latest write observed from each session. That session's earlier writes are older
    // still.
    let mut read: FastMap<(u32, KeyId), FastMap<u32, Node>> = FastMap::default();
    let mut parts: FastMap<(u32, KeyId), FastSet<Node>> = FastMap::default();
    let why = "the same client had already read a newer write";
    for_each_node(relation, |node, reads| {
        let slot = session_key(relation, node);
        let observed = reads.iter().copied().filter(|read| *read != NONE);
        if relation.observed_writes.contains_key(&node) {
            let known = parts.entry(slot).or_default();
            let mut required_writes: Vec<Node> = known.iter().copied().collect();
            required_writes.sort_unstable();
            require_visible(relation, node, required_writes.into_iter(), why)?;
            known.extend(observed);
            return Ok(());
        }
        let known = read.entry(slot).or_default();
        require_visible(relation, node, known.values().copied(), why)?;
        for observed in observed {
            let last = known.entry(relation.session[observed as usize]).or_insert(observed);
            if relation.index[*last as usize] < relation.index[observed as usize] {
                *last = observed;
            }
        }
        Ok(())
    })
}

/// For each reading session, the furthest position it has observed in each writing session.
#[derive(Default)]
struct ObservedPositions(FastMap<u32, FastMap<u32, u32>>);

impl ObservedPositions {
    fn of(&self, session: u32) -> Vec<(u32, u32)> {
        self.0.get(&session).into_iter().flatten().map(|(writer, until)| (*writer, *until)).collect()
    }

    fn add(&mut self, relation: &Relation<'_>, node: Node, reads: &[Node]) {
        let writers = self.0.entry(relation.session[node as usize]).or_default();
        for read in reads.iter().copied().filter(|read| *read != NONE) {
            let until = writers.entry(relation.session[read as usize]).or_insert(0);
            *until = relation.index[read as usize].max(*until);
        }
    }
}

/// Checks that a client's writes become visible in the order it issued them.
pub(crate) fn monotonic_writes(relation: &Relation<'_>) -> Result<(), LevelViolation> {
    let mut positions = ObservedPositions::default();
    let why = "the same client had observed a later write from the session that issued this one";
    for_each_node(relation, |node, reads| {
        if reads.is_empty() {
            return Ok(());
        }
        let is_multi_write = relation.observed_writes.contains_key(&node);
        if is_multi_write {
            // A single read may contain the later write and omit the earlier one.
            positions.add(relation, node, reads);
        }
        let until: FastMap<u32, u32> = positions.of(relation.session[node as usize]).into_iter().collect();
        // Require the writes before the latest one that was read, not that write itself.
        let before = |writer: u32| until.get(&writer).map_or(0, |until| until - 1);
        let key = relation.key[node as usize];
        if is_multi_write {
            return require_visible(relation, node, relation.writes_until(key, before), why);
        }
        require_visible(relation, node, relation.last_writes(key, before), why)?;
        positions.add(relation, node, reads);
        Ok(())
    })
}

/// Checks that a write is visible only together with the writes that its client had read before.
pub(crate) fn writes_follow_reads(relation: &Relation<'_>) -> Result<(), LevelViolation> {
    // The writes that each client read from each key, with its session position at the time. Repeats are omitted.
    let mut read: FastMap<(u32, KeyId), Vec<(u32, Node)>> = FastMap::default();
    let mut known: FastSet<(u32, Node)> = FastSet::default();
    for_each_node(relation, |node, reads| {
        let (session, key) = session_key(relation, node);
        let is_multi_write = relation.observed_writes.contains_key(&node);
        for observed in reads.iter().copied().filter(|observed| *observed != NONE) {
            let list = read.entry((session, key)).or_default();
            let is_new = if is_multi_write {
                known.insert((session, observed))
            } else {
                list.last().is_none_or(|(_, last)| *last != observed)
            };
            if is_new {
                list.push((relation.index[node as usize], observed));
            }
        }
        Ok(())
    })?;
    let mut positions = ObservedPositions::default();
    for_each_node(relation, |node, reads| {
        if reads.is_empty() {
            return Ok(());
        }
        if relation.observed_writes.contains_key(&node) {
            positions.add(relation, node, reads);
        }
        for (writer, until) in positions.of(relation.session[node as usize]) {
            let list = read.get(&(writer, relation.key[node as usize])).map_or_default(Vec::as_slice);
            let required_writes =
                list[..list.partition_point(|(at, _)| *at < until)].iter().map(|(_, required)| *required);
            require_visible(
                relation,
                node,
                required_writes,
                "the same client had observed a write that followed a read of this one",
            )?;
        }
        positions.add(relation, node, reads);
        Ok(())
    })
}
