//! Causal consistency (CC) and causal convergence (CCv).
//!
//! CC requires that the causal order is acyclic, that no read returns the initial value when a write of the key
//! causally precedes it, and that no read returns a write overwritten by another that lies causally between them.
//!
//! CCv also requires a single order of each key's writes: a write that causally precedes a read must be ordered before
//! the write that the read returns, and these constraints together with causality must be acyclic.
//!
//! See Bouajjani, Enea, Guerraoui and Hamza, *On verifying causal consistency* (POPL 2017), bad patterns CyclicCO,
//! WriteCOInitRead, WriteCORead and CyclicCF.

use super::Broken;
use super::relation::Relation;
use super::topological::{Node, topological};
use crate::history::value::{FastMap, FastSet};
use crate::model::read_groups::NONE;
use crate::options::Options;

/// Checks causal consistency.
pub(crate) fn causal(relation: &Relation<'_>) -> Result<(), Broken> {
    if let Some(cycle) = &relation.cycle {
        return Err(relation.broken("these operations form a causal cycle".to_string(), cycle));
    }
    for node in 0..relation.nodes.len() as Node {
        let reads = relation.reads(node);
        if reads.is_empty() {
            continue;
        }
        for write in missing(relation, node) {
            let Some(shown) = reads.iter().find(|read| relation.is_before(**read, write)) else { continue };
            let words = format!(
                "{}, but {} causally precedes it and follows {}",
                relation.show(node),
                relation.show(write),
                relation.show(*shown)
            );
            return Err(relation.broken(words, &[node, write, *shown]));
        }
        if let Some((earlier, later)) = reversed(relation, node) {
            let words = format!(
                "{}, but {} causally precedes {}",
                relation.show(node),
                relation.show(later),
                relation.show(earlier)
            );
            return Err(relation.broken(words, &[node, earlier, later]));
        }
    }
    Ok(())
}

/// Returns two appends that a read has in the opposite of their causal order, if any.
fn reversed(relation: &Relation<'_>, node: Node) -> Option<(Node, Node)> {
    relation.shows[node as usize]?;
    let parts = relation.parts.get(&node)?;
    // Among the appends further right, each session's earliest suffices: its others follow it causally.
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

/// Returns the writes of the key that causally precede a read but are not reflected in it. If writes overwrite each
/// other, each session's last write represents its earlier ones.
fn missing(relation: &Relation<'_>, node: Node) -> Vec<Node> {
    let reads = relation.reads(node);
    let key = relation.key[node as usize];
    // A compare-and-set does not observe its own write.
    let (own, index) = (relation.session[node as usize], relation.index[node as usize]);
    let until = |session: u32| if session == own { index - 1 } else { relation.seen(node, session) };
    if relation.parts.contains_key(&node) {
        let shown: FastSet<Node> = reads.iter().copied().collect();
        relation.writes_until(key, until).filter(|write| !shown.contains(write)).collect()
    } else {
        relation.last_writes(key, until).filter(|write| !reads.contains(write)).collect()
    }
}

/// Memory per ordering constraint during the topological sort: the edge, spare capacity, and its adjacency entry.
const EDGE_BYTES: usize = 24;

/// Checks causal convergence. Returns `None` if the constraints exceed the memory budget.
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
        // Skip sets: their elements are unordered and are never overwritten.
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
            let words = "the clients disagree on the order of these writes".to_string();
            let shown = cycle.iter().flat_map(|node| {
                // Find a read that orders this write after another write of the cycle.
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
