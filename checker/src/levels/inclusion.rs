//! One order for grow-only sets whose elements were added once each.
//!
//! Whether an add stands before or after a read is told by the read alone: it shows the element or it does not. So there
//! is one order exactly if these arrows and those of the sessions have no cycle. The latest add of a session that a read
//! shows stands for the earlier ones, and the first that it lacks for the later ones, so the arrows stay few.

use super::Broken;
use super::relation::Relation;
use super::topological::{Node, topological};
use crate::history::value::{FastMap, FastSet};
use crate::history::{KeyId, OperationId};
use crate::model::read_groups::NONE;

/// Judges one key, or all together; the order that was found.
pub(crate) fn judge(relation: &Relation<'_>, only: Option<KeyId>) -> Result<Vec<OperationId>, Broken> {
    let is_meant = |node: Node| only.is_none_or(|key| relation.key[node as usize] == key);
    let count = relation.nodes.len();
    let mut arrows: Vec<(Node, Node)> = Vec::new();
    let mut last: FastMap<u32, Node> = FastMap::default();
    for node in (0..count as Node).filter(|node| is_meant(*node)) {
        let client = relation.history.operation(relation.nodes[node as usize]).client.0;
        // An operation of unknown outcome is nobody's last.
        let is_open = relation.session[node as usize] != client;
        let before = if is_open { last.get(&client).copied() } else { last.insert(client, node) };
        arrows.extend(before.map(|before| (before, node)));
        let Some(parts) = relation.parts.get(&node) else { continue };
        arrows.extend(relation.latest_reads(node).into_iter().map(|add| (add, node)));
        let shown: FastSet<Node> = parts.iter().copied().collect();
        let of_key = relation.writes.get(&relation.key[node as usize]).map(Vec::as_slice).unwrap_or_default();
        let lacking = of_key.iter().filter_map(|(_, adds)| adds.iter().copied().find(|add| !shown.contains(add)));
        arrows.extend(lacking.map(|add| (node, add)));
    }
    match topological(count, arrows.iter().copied()) {
        Ok(order) => {
            Ok(order.into_iter().filter(|node| is_meant(*node)).map(|node| relation.nodes[node as usize]).collect())
        }
        Err(mut cycle) => {
            cycle.retain(|node| *node != NONE);
            cycle.reverse();
            let words = format!(
                "{}, and no one order fits every client's own: each of these comes before the next, in a circle",
                relation.show(cycle[0])
            );
            Err(relation.broken(words, &cycle))
        }
    }
}
