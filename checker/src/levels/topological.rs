//! Topological sort with cycle extraction.

use crate::history::value::FastMap;

/// A node index. `NONE` stands for the initial value.
pub(crate) type Node = u32;

/// Returns the nodes in topological order, or the nodes of a cycle as the error.
pub(crate) fn topological_sort(
    count: usize,
    edges: impl Iterator<Item = (Node, Node)> + Clone,
) -> Result<Vec<Node>, Vec<Node>> {
    let mut in_degree = vec![0u32; count];
    let mut starts = vec![0usize; count + 1];
    for (from, to) in edges.clone() {
        in_degree[to as usize] += 1;
        starts[from as usize + 1] += 1;
    }
    for at in 1..=count {
        starts[at] += starts[at - 1];
    }
    let mut fill = starts.clone();
    let mut targets = vec![0; starts[count]];
    for (from, to) in edges.clone() {
        targets[fill[from as usize]] = to;
        fill[from as usize] += 1;
    }
    let mut order: Vec<Node> = (0..count as Node).filter(|node| in_degree[*node as usize] == 0).collect();
    let mut at = 0;
    while at < order.len() {
        let node = order[at] as usize;
        at += 1;
        for to in &targets[starts[node]..starts[node + 1]] {
            in_degree[*to as usize] -= 1;
            if in_degree[*to as usize] == 0 {
                order.push(*to);
            }
        }
    }
    if order.len() == count {
        return Ok(order);
    }
    // Follow edges backward among the unsorted nodes until one repeats.
    let mut predecessor: FastMap<Node, Node> = FastMap::default();
    for (from, to) in edges.filter(|(from, to)| in_degree[*from as usize] > 0 && in_degree[*to as usize] > 0) {
        predecessor.insert(to, from);
    }
    let mut node = *predecessor.keys().min().expect("the unsorted nodes contain a cycle");
    let mut seen = Vec::new();
    while !seen.contains(&node) {
        seen.push(node);
        node = predecessor[&node];
    }
    let begin = seen.iter().position(|other| *other == node).expect("the loop ended on a repeated node");
    Err(seen.split_off(begin))
}
