//! Causal consistency, and causal convergence.
//!
//! Causal (CC): the causal order has no cycle, no answer shows the initial value although a write of the key came
//! causally before it, and none shows a write that another one, causally between them, had replaced. Convergence (CCv)
//! asks also that all can agree on one order of the writes of each key: a write seen by the client of an answer must
//! come before the write that the answer shows, and these demands together with causality have no cycle.
//!
//! Source: Bouajjani, Enea, Guerraoui, Hamza, *On verifying causal consistency* (POPL 2017), bad patterns CyclicCO,
//! WriteCOInitRead, WriteCORead, CyclicCF.

use super::Broken;
use super::relation::Relation;
use super::topological::{Node, topological};
use crate::history::value::{FastMap, FastSet};
use crate::model::read_groups::NONE;
use crate::options::Options;

/// Judges CC.
pub(crate) fn causal(relation: &Relation<'_>) -> Result<(), Broken> {
    if let Some(cycle) = &relation.cycle {
        return Err(relation.broken("these each came causally before the next, in a circle".to_string(), cycle));
    }
    for node in 0..relation.nodes.len() as Node {
        let reads = relation.reads(node);
        if reads.is_empty() {
            continue;
        }
        for write in missing(relation, node) {
            let Some(shown) = reads.iter().find(|read| relation.is_before(**read, write)) else { continue };
            let words = format!(
                "{}, but {} came causally before it and after {}",
                relation.show(node),
                relation.show(write),
                relation.show(*shown)
            );
            return Err(relation.broken(words, &[node, write, *shown]));
        }
        if let Some((earlier, later)) = reversed(relation, node) {
            let words = format!(
                "{}, but {} came causally before {}",
                relation.show(node),
                relation.show(later),
                relation.show(earlier)
            );
            return Err(relation.broken(words, &[node, earlier, later]));
        }
    }
    Ok(())
}

/// Two writes that a text shows in one order, although causality has them in the other.
fn reversed(relation: &Relation<'_>, node: Node) -> Option<(Node, Node)> {
    relation.shows[node as usize]?;
    let parts = relation.parts.get(&node)?;
    // Of what stands further behind, the first of each session: the others came after it.
    let mut behind: FastMap<u32, Node> = FastMap::default();
    for part in parts.iter().rev().copied().filter(|part| *part != NONE) {
        if let Some(later) = behind.values().find(|later| relation.is_before(**later, part)) {
            return Some((part, *later));
        }
        let first = behind.entry(relation.session[part as usize]).or_insert(part);
        if relation.index[part as usize] < relation.index[*first as usize] {
            *first = part;
        }
    }
    None
}

/// Writes of the key that came causally before an answer which does not show them. Where writes replace each other the
/// last of a session stands for the earlier ones.
fn missing(relation: &Relation<'_>, node: Node) -> Vec<Node> {
    let reads = relation.reads(node);
    let key = relation.key[node as usize];
    // A compare-and-set does not see itself.
    let (own, index) = (relation.session[node as usize], relation.index[node as usize]);
    let until = |session: u32| if session == own { index - 1 } else { relation.seen(node, session) };
    if relation.parts.contains_key(&node) {
        let shown: FastSet<Node> = reads.iter().copied().collect();
        relation.writes_until(key, until).filter(|write| !shown.contains(write)).collect()
    } else {
        relation.last_writes(key, until).filter(|write| !reads.contains(write)).collect()
    }
}

/// What one demand costs while they are sorted: itself, room to grow, its place in the table of targets.
const EDGE_BYTES: usize = 24;

/// Judges CCv; `None` if the demands do not fit into the budget of memory.
pub(crate) fn convergence(relation: &Relation<'_>, options: &Options) -> Option<Result<(), Broken>> {
    if let Err(broken) = causal(relation) {
        return Some(Err(broken));
    }
    let edges_max = options.budget.bytes / 2 / EDGE_BYTES;
    let count = relation.nodes.len();
    let mut edges: Vec<(Node, Node)> = Vec::new();
    for node in 0..count as Node {
        let before = relation.before[node as usize];
        edges.extend((before != NONE).then_some((before, node)));
    }
    for node in 0..count as Node {
        let reads = relation.reads(node);
        edges.extend(relation.latest_reads(node).into_iter().map(|read| (read, node)));
        // The elements of a set have no order among themselves, and nothing replaces them.
        if relation.shows[node as usize].is_some() {
            let before_all = reads.first().copied().filter(|first| *first != NONE);
            edges.extend(
                before_all
                    .into_iter()
                    .flat_map(|first| missing(relation, node).into_iter().map(move |write| (write, first))),
            );
            edges.extend(reads.windows(2).map(|pair| (pair[0], pair[1])).filter(|(before, _)| *before != NONE));
        }
        if edges.len() > edges_max {
            return None;
        }
    }
    Some(match topological(count, edges.iter().copied()) {
        Ok(_) => Ok(()),
        Err(cycle) => {
            let words = "the clients disagree about the order of these writes".to_string();
            let shown = cycle.iter().flat_map(|node| {
                // Whose answer says that this write came after another of the circle.
                let says = |reader: &Node| {
                    relation.reads(*reader).contains(node)
                        && missing(relation, *reader).iter().any(|other| cycle.contains(other))
                };
                let reader = (0..count as Node).find(says);
                [Some(*node), reader].into_iter().flatten()
            });
            let mut nodes: Vec<Node> = shown.collect();
            nodes.sort_unstable();
            nodes.dedup();
            Err(relation.broken(words, &nodes))
        }
    })
}
