//! Sequential consistency for grow-only sets in which each element is added once.
//!
//! A read alone determines whether an add precedes it: it contains the element or it does not. A total order therefore
//! exists exactly if these edges and the session edges are acyclic. To keep the graph small, the latest add of a
//! session that a read contains represents the earlier ones, and the first that it omits represents the later ones.

use super::LevelViolation;
use super::relation::Relation;
use super::topological::{Node, topological_sort};
use crate::history::value::{FastMap, FastSet};
use crate::history::{KeyId, OperationId};
use crate::model::read_groups::NONE;

/// Checks one key, or all keys together if `only` is `None`. Returns the witness order.
pub(crate) fn check_grow_only_sets(
    relation: &Relation<'_>,
    only: Option<KeyId>,
) -> Result<Vec<OperationId>, LevelViolation> {
    let is_selected = |node: Node| only.is_none_or(|key| relation.key[node as usize] == key);
    let count = relation.nodes.len();
    let mut edges: Vec<(Node, Node)> = Vec::new();
    let mut last: FastMap<u32, Node> = FastMap::default();
    for node in (0..count as Node).filter(|node| is_selected(*node)) {
        let client = relation.history.operation(relation.nodes[node as usize]).client.0;
        // An operation with an unknown outcome never precedes its client's later operations.
        let is_indeterminate = relation.session[node as usize] != client;
        let before = if is_indeterminate { last.get(&client).copied() } else { last.insert(client, node) };
        edges.extend(before.map(|before| (before, node)));
        let Some(parts) = relation.observed_writes.get(&node) else { continue };
        edges.extend(relation.latest_reads(node).into_iter().map(|add| (add, node)));
        let observed: FastSet<Node> = parts.iter().copied().collect();
        let of_key = relation.writes.get(&relation.key[node as usize]).map_or_default(Vec::as_slice);
        let first_omitted =
            of_key.iter().filter_map(|(_, adds)| adds.iter().copied().find(|add| !observed.contains(add)));
        edges.extend(first_omitted.map(|add| (node, add)));
    }
    match topological_sort(count, edges.iter().copied()) {
        Ok(order) => {
            Ok(order.into_iter().filter(|node| is_selected(*node)).map(|node| relation.nodes[node as usize]).collect())
        }
        Err(mut cycle) => {
            cycle.retain(|node| *node != NONE);
            cycle.reverse();
            let description = format!(
                "{}, and no total order respects every client's program order: these operations form a cycle",
                relation.describe_node(cycle[0])
            );
            Err(relation.violation(description, &cycle))
        }
    }
}
