//! The four session guarantees.
//!
//! Each requires a read to return a certain write or a newer one. A value counts as older only if that is certain: it
//! is the initial value, or a causally earlier write. Sessions are traversed once, in an order that respects causality.
//! If a read observes multiple writes (appended text, or set elements), each of them is required of later reads.
//!
//! See Terry et al., *Session guarantees for weakly consistent replicated data* (PDIS 1994).

use super::Broken;
use super::relation::Relation;
use super::topological::Node;
use crate::history::KeyId;
use crate::history::value::{FastMap, FastSet};
use crate::model::read_groups::NONE;

/// Calls `each` with every node, in invocation order, and the writes it read from.
fn walk<'a>(
    relation: &'a Relation<'_>,
    mut each: impl FnMut(Node, &'a [Node]) -> Result<(), Broken>,
) -> Result<(), Broken> {
    if let Some(cycle) = &relation.cycle {
        return Err(relation.broken("these operations form a causal cycle".to_string(), cycle));
    }
    (0..relation.nodes.len() as Node).try_for_each(|node| each(node, relation.reads(node)))
}

/// Checks that the read `node` returns each of the `required_writes` or something newer.
fn demand(relation: &Relation<'_>, node: Node, dues: impl Iterator<Item = Node>, why: &str) -> Result<(), Broken> {
    const FEW: usize = 8;
    let reads = relation.reads(node);
    let many: Option<FastSet<Node>> = (reads.len() > FEW).then(|| reads.iter().copied().collect());
    for due in dues {
        let is_read = many.as_ref().map_or_else(|| reads.contains(&due), |many| many.contains(&due));
        let Some(older) = reads.iter().find(|read| !is_read && relation.is_before(**read, due)) else { continue };
        let words = format!("{}, but {why}: {}", relation.show(node), relation.show(due));
        return Err(relation.broken(words, &[node, due, *older]));
    }
    Ok(())
}

fn place(relation: &Relation<'_>, node: Node) -> (u32, KeyId) {
    (relation.session[node as usize], relation.key[node as usize])
}

/// Checks that a client sees its own writes.
pub(crate) fn read_your_writes(relation: &Relation<'_>) -> Result<(), Broken> {
    let mut own: FastMap<(u32, KeyId), Vec<Node>> = FastMap::default();
    walk(relation, |node, reads| {
        let place = place(relation, node);
        if let (false, Some(dues)) = (reads.is_empty(), own.get(&place)) {
            // If writes overwrite each other, only the last one needs checking.
            let first = if relation.parts.contains_key(&node) { 0 } else { dues.len() - 1 };
            demand(relation, node, dues[first..].iter().copied(), "the same client had written earlier")?;
        }
        if relation.is_write[node as usize] {
            own.entry(place).or_default().push(node);
        }
        Ok(())
    })
}

/// Checks that a client never reads an older value than one it has already read.
pub(crate) fn monotonic_reads(relation: &Relation<'_>) -> Result<(), Broken> {
    // For each client and key, the latest write observed from each session. That session's earlier writes are older
    // still.
    let mut read: FastMap<(u32, KeyId), FastMap<u32, Node>> = FastMap::default();
    let mut parts: FastMap<(u32, KeyId), FastSet<Node>> = FastMap::default();
    let why = "the same client had already read a newer write";
    walk(relation, |node, reads| {
        let place = place(relation, node);
        let shown = reads.iter().copied().filter(|read| *read != NONE);
        if relation.parts.contains_key(&node) {
            let known = parts.entry(place).or_default();
            let mut dues: Vec<Node> = known.iter().copied().collect();
            dues.sort_unstable();
            demand(relation, node, dues.into_iter(), why)?;
            known.extend(shown);
            return Ok(());
        }
        let known = read.entry(place).or_default();
        demand(relation, node, known.values().copied(), why)?;
        for shown in shown {
            let last = known.entry(relation.session[shown as usize]).or_insert(shown);
            if relation.index[*last as usize] < relation.index[shown as usize] {
                *last = shown;
            }
        }
        Ok(())
    })
}

/// For each reading session, the furthest position it has observed in each writing session.
#[derive(Default)]
struct Reach(FastMap<u32, FastMap<u32, u32>>);

impl Reach {
    fn of(&self, session: u32) -> Vec<(u32, u32)> {
        self.0.get(&session).into_iter().flatten().map(|(author, until)| (*author, *until)).collect()
    }

    fn add(&mut self, relation: &Relation<'_>, node: Node, reads: &[Node]) {
        let authors = self.0.entry(relation.session[node as usize]).or_default();
        for read in reads.iter().copied().filter(|read| *read != NONE) {
            let until = authors.entry(relation.session[read as usize]).or_insert(0);
            *until = relation.index[read as usize].max(*until);
        }
    }
}

/// Checks that a client's writes become visible in the order it issued them.
pub(crate) fn monotonic_writes(relation: &Relation<'_>) -> Result<(), Broken> {
    let mut reach = Reach::default();
    let why = "the same client had observed a later write from the session that issued this one";
    walk(relation, |node, reads| {
        if reads.is_empty() {
            return Ok(());
        }
        let several = relation.parts.contains_key(&node);
        if several {
            // A single read may contain the later write and omit the earlier one.
            reach.add(relation, node, reads);
        }
        let until: FastMap<u32, u32> = reach.of(relation.session[node as usize]).into_iter().collect();
        // Require the writes before the latest one that was read, not that write itself.
        let before = |author: u32| until.get(&author).map_or(0, |until| until - 1);
        let key = relation.key[node as usize];
        if several {
            return demand(relation, node, relation.writes_until(key, before), why);
        }
        demand(relation, node, relation.last_writes(key, before), why)?;
        reach.add(relation, node, reads);
        Ok(())
    })
}

/// Checks that a write is visible only together with the writes that its client had read before.
pub(crate) fn writes_follow_reads(relation: &Relation<'_>) -> Result<(), Broken> {
    // The writes that each client read from each key, with its session position at the time. Repeats are omitted.
    let mut read: FastMap<(u32, KeyId), Vec<(u32, Node)>> = FastMap::default();
    let mut known: FastSet<(u32, Node)> = FastSet::default();
    walk(relation, |node, reads| {
        let (session, key) = place(relation, node);
        let several = relation.parts.contains_key(&node);
        for shown in reads.iter().copied().filter(|shown| *shown != NONE) {
            let list = read.entry((session, key)).or_default();
            let is_new = if several {
                known.insert((session, shown))
            } else {
                list.last().is_none_or(|(_, last)| *last != shown)
            };
            if is_new {
                list.push((relation.index[node as usize], shown));
            }
        }
        Ok(())
    })?;
    let mut reach = Reach::default();
    walk(relation, |node, reads| {
        if reads.is_empty() {
            return Ok(());
        }
        if relation.parts.contains_key(&node) {
            reach.add(relation, node, reads);
        }
        for (author, until) in reach.of(relation.session[node as usize]) {
            let list = read.get(&(author, relation.key[node as usize])).map(Vec::as_slice).unwrap_or_default();
            let dues = list[..list.partition_point(|(at, _)| *at < until)].iter().map(|(_, due)| *due);
            demand(relation, node, dues, "the same client had observed a write that followed a read of this one")?;
        }
        reach.add(relation, node, reads);
        Ok(())
    })
}
