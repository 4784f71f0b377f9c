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

use super::LevelViolation;
use super::relation::Relation;
use super::topological::{Node, topological_sort};
use crate::history::value::{FastMap, FastSet};
use crate::model::read_groups::NONE;
use crate::options::Options;

/// Checks causal consistency.
pub(crate) fn check_causal(relation: &Relation<'_>) -> Result<(), LevelViolation> {
    if let Some(cycle) = &relation.cycle {
        return Err(relation.violation("these operations form a causal cycle".to_string(), cycle));
    }
    for node in 0..relation.nodes.len() as Node {
        let reads = relation.reads(node);
        if reads.is_empty() {
            continue;
        }
        for write in missed_writes(relation, node) {
            let Some(observed) = reads.iter().find(|read| relation.happens_before(**read, write)) else { continue };
            let description = format!(
                "{}, but {} causally precedes it and follows {}",
                relation.describe_node(node),
                relation.describe_node(write),
                relation.describe_node(*observed)
            );
            return Err(relation.violation(description, &[node, write, *observed]));
        }
        if let Some((earlier, later)) = reversed_appends(relation, node) {
            let description = format!(
                "{}, but {} causally precedes {}",
                relation.describe_node(node),
                relation.describe_node(later),
                relation.describe_node(earlier)
            );
            return Err(relation.violation(description, &[node, earlier, later]));
        }
    }
    Ok(())
}

/// Returns two appends that a read has in the opposite of their causal order, if any.
fn reversed_appends(relation: &Relation<'_>, node: Node) -> Option<(Node, Node)> {
    relation.observed_write[node as usize]?;
    let parts = relation.observed_writes.get(&node)?;
    // Among the appends further right, each session's earliest suffices: its others follow it causally.
    let mut first_to_the_right: FastMap<u32, Node> = FastMap::default();
    for part in parts.iter().rev().copied().filter(|part| *part != NONE) {
        if let Some(later) = first_to_the_right.values().find(|later| relation.happens_before(**later, part)) {
            return Some((part, *later));
        }
        let first = first_to_the_right.entry(relation.session[part as usize]).or_insert(part);
        if relation.index[part as usize] < relation.index[*first as usize] {
            *first = part;
        }
    }
    None
}

/// Returns the writes of the key that causally precede a read but are not reflected in it. If writes overwrite each
/// other, each session's last write represents its earlier ones.
fn missed_writes(relation: &Relation<'_>, node: Node) -> Vec<Node> {
    let reads = relation.reads(node);
    let key = relation.key[node as usize];
    // A compare-and-set does not observe its own write.
    let (own, index) = (relation.session[node as usize], relation.index[node as usize]);
    let until = |session: u32| if session == own { index - 1 } else { relation.clock_entry(node, session) };
    if relation.observed_writes.contains_key(&node) {
        let observed: FastSet<Node> = reads.iter().copied().collect();
        relation.writes_until(key, until).filter(|write| !observed.contains(write)).collect()
    } else {
        relation.last_writes(key, until).filter(|write| !reads.contains(write)).collect()
    }
}

/// Memory per ordering constraint during the topological sort: the edge, spare capacity, and its adjacency entry.
const EDGE_BYTES: usize = 24;

/// Checks causal convergence. Returns `None` if the constraints exceed the memory budget.
pub(crate) fn check_convergence(relation: &Relation<'_>, options: &Options) -> Option<Result<(), LevelViolation>> {
    if let Err(violation) = check_causal(relation) {
        return Some(Err(violation));
    }
    let edges_max = options.budget.bytes / 2 / EDGE_BYTES;
    let count = relation.nodes.len();
    let mut edges: Vec<(Node, Node)> = Vec::new();
    for node in 0..count as Node {
        let before = relation.previous[node as usize];
        edges.extend((before != NONE).then_some((before, node)));
    }
    for node in 0..count as Node {
        let reads = relation.reads(node);
        edges.extend(relation.latest_reads(node).into_iter().map(|read| (read, node)));
        // Skip sets: their elements are unordered and are never overwritten.
        if relation.observed_write[node as usize].is_some() {
            let base_write = reads.first().copied().filter(|first| *first != NONE);
            edges.extend(
                base_write
                    .into_iter()
                    .flat_map(|first| missed_writes(relation, node).into_iter().map(move |write| (write, first))),
            );
            edges.extend(reads.array_windows().map(|&[a, b]| (a, b)).filter(|(before, _)| *before != NONE));
        }
        if edges.len() > edges_max {
            return None;
        }
    }
    Some(match topological_sort(count, edges.iter().copied()) {
        Ok(_) => Ok(()),
        Err(cycle) => {
            let description = "the clients disagree on the order of these writes".to_string();
            let evidence = cycle.iter().flat_map(|node| {
                // Find a read that orders this write after another write of the cycle.
                let implies_order = |reader: &Node| {
                    relation.reads(*reader).contains(node)
                        && missed_writes(relation, *reader).iter().any(|other| cycle.contains(other))
                };
                let reader = (0..count as Node).find(implies_order);
                [Some(*node), reader].into_iter().flatten()
            });
            let mut nodes: Vec<Node> = evidence.collect();
            nodes.sort_unstable();
            nodes.dedup();
            Err(relation.violation(description, &nodes))
        }
    })
}
