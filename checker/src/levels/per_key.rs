//! Per-key sequential consistency (coherence): each key has a total order that respects every client's program order.
//!
//! A write and its readers form a block that must be contiguous. A compare-and-set joins blocks into one, whose levels
//! (the write, its reads, the swap, its reads, ...) have a fixed order. A client that accesses one block and then
//! another orders the first before the second. A key therefore has a valid order exactly if no client moves down a
//! level within a block and the block graph is acyclic. The check takes linear time, unlike sequential consistency
//! across keys.
//!
//! See Gibbons and Korach, *Testing shared memories* (SIAM J. Comput. 1997), section 5, with a read map.

use super::LevelViolation;
use super::relation::Relation;
use super::topological::{Node, topological_sort};
use crate::history::KeyId;
use crate::history::value::FastMap;
use crate::model::read_groups::NONE;

/// An operation's position: the write that starts its block (`NONE` for the initial value), and its level in the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BlockPosition {
    root: Node,
    level: u32,
}

/// Checks every key.
pub(crate) fn check_per_key_sequential(relation: &Relation<'_>) -> Result<(), LevelViolation> {
    if let Some(conflict) = &relation.append_conflict {
        return Err(conflict.clone());
    }
    let positions = block_positions(relation)?;
    // Each client's last operation on each key. An operation with an unknown outcome is never recorded as the last.
    let mut last: FastMap<(u32, KeyId), Node> = FastMap::default();
    let mut edges: FastMap<(Node, Node), (Node, Node)> = FastMap::default();
    for node in 0..relation.nodes.len() as Node {
        let client = relation.history.operation(relation.nodes[node as usize]).client.0;
        let client_key = (client, relation.key[node as usize]);
        let is_indeterminate = relation.session[node as usize] != client;
        let before = if is_indeterminate { last.get(&client_key).copied() } else { last.insert(client_key, node) };
        let Some(before) = before else { continue };
        let (from, to) = (positions[before as usize], positions[node as usize]);
        if from.root == to.root && from.level > to.level || from.root != to.root && to.root == NONE {
            let description = format!("{}, but the same client had earlier run: ", relation.describe_node(node));
            let mut nodes = vec![node, before];
            nodes.extend(
                relation.preceding_write[node as usize].filter(|observed| *observed != NONE && *observed != before),
            );
            nodes.extend(
                relation.preceding_write[before as usize].filter(|observed| *observed != NONE && *observed != node),
            );
            return Err(relation.violation(description + &relation.describe_node(before), &nodes));
        }
        // The initial value's block precedes all others.
        if from.root != to.root && from.root != NONE {
            edges.entry((from.root, to.root)).or_insert((before, node));
        }
    }
    let mut sorted_edges: Vec<(Node, Node)> = edges.keys().copied().collect();
    sorted_edges.sort_unstable();
    match topological_sort(relation.nodes.len(), sorted_edges.iter().copied()) {
        Ok(_) => Ok(()),
        Err(cycle) => {
            // The cycle is listed in reverse: each block follows the next one in the list.
            let next = |at: usize| cycle[(at + 1) % cycle.len()];
            let mut nodes: Vec<Node> = cycle.clone();
            nodes.extend(cycle.iter().enumerate().flat_map(|(at, to)| {
                let (before, node) = edges[&(next(at), *to)];
                [before, node]
            }));
            nodes.sort_unstable();
            nodes.dedup();
            let description = "the clients disagree on the order of these writes to one key".to_string();
            Err(relation.violation(description, &nodes))
        }
    }
}

/// Returns the position of every node, or a violation if the swaps cannot be ordered.
fn block_positions(relation: &Relation<'_>) -> Result<Vec<BlockPosition>, LevelViolation> {
    let count = relation.nodes.len();
    let mut positions: Vec<Option<BlockPosition>> = vec![None; count];
    let mut swapped_by: FastMap<(KeyId, Node), Node> = FastMap::default();
    for node in 0..count as Node {
        if let (true, Some(observed)) = (relation.is_write[node as usize], relation.preceding_write[node as usize])
            && let Some(other) = swapped_by.insert((relation.key[node as usize], observed), node)
        {
            let description = format!(
                "{} and {}, but both replaced the same write",
                relation.describe_node(other),
                relation.describe_node(node)
            );
            return Err(relation.violation(description, &[other, node, observed]));
        }
    }
    for node in 0..count as Node {
        // Follow the chain of swaps down to a write with a known position, then assign levels on the way back.
        let mut path: Vec<Node> = Vec::new();
        let mut at = node;
        let mut position = loop {
            if at == NONE {
                break BlockPosition { root: NONE, level: 0 };
            }
            if let Some(position) = positions[at as usize] {
                break position;
            }
            let Some(observed) = relation.preceding_write[at as usize] else {
                let position = BlockPosition { root: at, level: 0 };
                positions[at as usize] = Some(position);
                break position;
            };
            path.push(at);
            if path.len() > count {
                path.truncate(count.min(8));
                let description =
                    "these swaps form a cycle: each replaced a value that derives from its own write".to_string();
                return Err(relation.violation(description, &path));
            }
            at = observed;
        };
        for node in path.into_iter().rev() {
            // Writes are on even levels, and their readers on the odd level above.
            let level = position.level + if relation.is_write[node as usize] { 2 } else { 1 };
            position = BlockPosition { level, ..position };
            positions[node as usize] = Some(position);
        }
    }
    Ok(positions.into_iter().map(|position| position.expect("every node has a position")).collect())
}
