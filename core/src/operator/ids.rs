//! Node id assignment for joining nodes.
//!
//! An offered id is not reserved: two seeds may offer it to different nodes. The first admission wins, and the other
//! node asks again and restarts with a new id.

use crate::cluster::ClusterState;
use crate::types::id::NodeId;

/// Returns the id after those of all current and former members.
pub fn first_unused_id(state: &ClusterState) -> NodeId {
    let known = state.member_rows().map(|row| &row.member).chain(state.bootstrap().members());
    NodeId(known.map(|member| member.id.0).max().unwrap_or_default().saturating_add(1))
}

/// Returns the id that a seed offers to the node `name`. A node that is `waiting` for admission keeps its id, and no
/// other node is offered that id.
pub fn id_to_offer(name: &str, first_unused: NodeId, waiting: &[(NodeId, &str)]) -> NodeId {
    own_or_free_id(name, first_unused, waiting)
}

/// Returns the id with which the node `name` asks to join: that of the member with this name, or else the offered one.
/// Ids of other members are skipped, because a member list that was saved from a seed of release 0.1.0 may offer one.
pub fn id_to_join_with(name: &str, offered: NodeId, members: &[(NodeId, &str)]) -> NodeId {
    own_or_free_id(name, offered, members)
}

fn own_or_free_id(name: &str, first: NodeId, taken: &[(NodeId, &str)]) -> NodeId {
    let own = taken.iter().find(|(_, owner)| *owner == name).map(|(id, _)| *id);
    let free = || (first.0..=u32::MAX).map(NodeId).find(|id| taken.iter().all(|(other, _)| other != id));
    // If the ids are exhausted, admission refuses the taken one.
    own.or_else(free).unwrap_or(first)
}
