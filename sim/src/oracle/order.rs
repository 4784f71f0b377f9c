//! D6, E1: there is one order of changes, and one leader for each term.
//!
//! What the changes up to an epoch make of the cluster is the same on every node that has read them, whether it read each of them
//! or was told the whole. So whatever one node has acted by is decided for ever: no later leader may know otherwise.

use super::judgement::{Judgement, Property, broken, node_name};
use quorate_core::cluster::{ClusterRows, ClusterState};
use quorate_core::id::{Epoch, Term};
use quorate_core::shared::Shared;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Order {
    /// What the changes up to each epoch came to, and with whom first.
    states: BTreeMap<Epoch, (Shared<ClusterRows>, usize)>,
    /// Which process of which node was elected.
    leaders: BTreeMap<Term, (usize, u32)>,
}

impl Order {
    pub(super) fn configured(&mut self, node: usize, cluster: &ClusterState) -> Judgement {
        if cluster.epoch() == ClusterState::FOUNDED {
            return Ok(());
        }
        let known = self.states.entry(cluster.epoch()).or_insert_with(|| (cluster.rows().clone(), node));
        if known.0 == *cluster.rows() {
            return Ok(());
        }
        let (node, first, epoch) = (node_name(node), node_name(known.1), cluster.epoch());
        broken(Property::OneOrder, format!("{node} has read other changes up to {epoch} than {first}"))
    }

    pub(super) fn leads(&mut self, node: usize, generation: u32, term: Term) -> Judgement {
        match self.leaders.insert(term, (node, generation)) {
            Some(other) if other != (node, generation) => {
                let (node, other) = (node_name(node), node_name(other.0));
                broken(Property::OneOrder, format!("{node} leads in term {term}, as {other} did"))
            }
            Some(_) | None => Ok(()),
        }
    }
}
