//! Per-key sequential consistency (coherence): each key has a total order that respects every client's program order.
//!
//! A write and its readers form a block that must be contiguous. A compare-and-set joins blocks into one, whose levels
//! (the write, its reads, the swap, its reads, ...) have a fixed order. A client that accesses one block and then
//! another orders the first before the second. A key therefore has a valid order exactly if no client moves down a
//! level within a block and the block graph is acyclic. The check takes linear time, unlike sequential consistency
//! across keys.
//!
//! See Gibbons and Korach, *Testing shared memories* (SIAM J. Comput. 1997), section 5, with a read map.

use super::Broken;
use super::relation::Relation;
use super::topological::{Node, topological};
use crate::history::KeyId;
use crate::history::value::FastMap;
use crate::model::read_groups::NONE;

/// An operation's position: the write that starts its block (`NONE` for the initial value), and its level in the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    root: Node,
    level: u32,
}

/// Checks every key.
pub(crate) fn judge(relation: &Relation<'_>) -> Result<(), Broken> {
    if let Some(clash) = &relation.clash {
        return Err(clash.clone());
    }
    let places = places(relation)?;
    // Each client's last operation on each key. An operation with an unknown outcome is never recorded as the last.
    let mut last: FastMap<(u32, KeyId), Node> = FastMap::default();
    let mut edges: FastMap<(Node, Node), (Node, Node)> = FastMap::default();
    for node in 0..relation.nodes.len() as Node {
        let client = relation.history.operation(relation.nodes[node as usize]).client.0;
        let place = (client, relation.key[node as usize]);
        let is_open = relation.session[node as usize] != client;
        let before = if is_open { last.get(&place).copied() } else { last.insert(place, node) };
        let Some(before) = before else { continue };
        let (from, to) = (places[before as usize], places[node as usize]);
        if from.root == to.root && from.level > to.level || from.root != to.root && to.root == NONE {
            let words = format!("{}, but the same client had earlier run: ", relation.show(node));
            let mut nodes = vec![node, before];
            nodes.extend(relation.follows[node as usize].filter(|shown| *shown != NONE && *shown != before));
            nodes.extend(relation.follows[before as usize].filter(|shown| *shown != NONE && *shown != node));
            return Err(relation.broken(words + &relation.show(before), &nodes));
        }
        // The initial value's block precedes all others.
        if from.root != to.root && from.root != NONE {
            edges.entry((from.root, to.root)).or_insert((before, node));
        }
    }
    let mut arrows: Vec<(Node, Node)> = edges.keys().copied().collect();
    arrows.sort_unstable();
    match topological(relation.nodes.len(), arrows.iter().copied()) {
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
            let words = "the clients disagree on the order of these writes to one key".to_string();
            Err(relation.broken(words, &nodes))
        }
    }
}

/// Returns the position of every node, or a violation if the swaps cannot be ordered.
fn places(relation: &Relation<'_>) -> Result<Vec<Place>, Broken> {
    let count = relation.nodes.len();
    let mut places: Vec<Option<Place>> = vec![None; count];
    let mut swapped_by: FastMap<(KeyId, Node), Node> = FastMap::default();
    for node in 0..count as Node {
        if let (true, Some(shown)) = (relation.is_write[node as usize], relation.follows[node as usize])
            && let Some(other) = swapped_by.insert((relation.key[node as usize], shown), node)
        {
            let words =
                format!("{} and {}, but both replaced the same write", relation.show(other), relation.show(node));
            return Err(relation.broken(words, &[other, node, shown]));
        }
    }
    for node in 0..count as Node {
        // Follow the chain of swaps down to a write with a known position, then assign levels on the way back.
        let mut path: Vec<Node> = Vec::new();
        let mut at = node;
        let mut place = loop {
            if at == NONE {
                break Place { root: NONE, level: 0 };
            }
            if let Some(place) = places[at as usize] {
                break place;
            }
            let Some(shown) = relation.follows[at as usize] else {
                let place = Place { root: at, level: 0 };
                places[at as usize] = Some(place);
                break place;
            };
            path.push(at);
            if path.len() > count {
                path.truncate(count.min(8));
                let words =
                    "these swaps form a cycle: each replaced a value that derives from its own write".to_string();
                return Err(relation.broken(words, &path));
            }
            at = shown;
        };
        for node in path.into_iter().rev() {
            // Writes are on even levels, and their readers on the odd level above.
            let level = place.level + if relation.is_write[node as usize] { 2 } else { 1 };
            place = Place { level, ..place };
            places[node as usize] = Some(place);
        }
    }
    Ok(places.into_iter().map(|place| place.expect("every node has a position")).collect())
}
