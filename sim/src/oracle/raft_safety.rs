//! D6, E1: there is one order of changes, and one leader for each term.
//!
//! What the changes up to an epoch make of the cluster is the same on every node that has read them, whether it read each of them
//! or was told the whole. So whatever one node has acted by is decided for ever: no later leader may know otherwise.
//!
//! It takes a majority that forgets to break that. One voter that denies what it has acknowledged shows sooner.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::cluster::{ClusterRows, ClusterState};
use quorate_core::io::message::ConfigLogMessage;
use quorate_core::types::id::{EntryId, Epoch, Term};
use quorate_core::types::shared::Shared;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Order {
    /// What the changes up to each epoch came to, and with whom first.
    states: BTreeMap<Epoch, (Shared<ClusterRows>, usize)>,
    /// Which process of which node was elected.
    leaders: BTreeMap<Term, (usize, u32)>,
    /// In which term each voter has last acknowledged entries, and up to where.
    acknowledged: BTreeMap<usize, (Term, Epoch)>,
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

    /// A voter says something: within one term its log never gets shorter than it has said, whatever crashes.
    pub(super) fn says(&mut self, node: usize, said: &ConfigLogMessage) -> Judgement {
        let known = self.acknowledged.entry(node).or_default();
        let (term, has) = match *said {
            ConfigLogMessage::Appended { term, is_fitting: true, up_to } => {
                *known = (*known).max((term, up_to));
                return Ok(());
            }
            ConfigLogMessage::Appended { term, is_fitting: false, up_to } => (term, up_to),
            ConfigLogMessage::RequestVote { term, last, .. } => (Term(term.0.saturating_sub(1)), last.epoch),
            _ => return Ok(()),
        };
        if term != known.0 || has >= known.1 {
            return Ok(());
        }
        let (node, had) = (node_name(node), known.1);
        broken(
            Property::OneOrder,
            format!("{node} acknowledged entries up to {had} in term {term}, and has them up to {has}"),
        )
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

/// What stands behind a decided entry was written by its leader or a later one (log matching: Raft paper, section 5.3).
pub(super) fn follows(node: usize, read: EntryId, last: EntryId) -> Judgement {
    if last.term >= read.term {
        return Ok(());
    }
    let [read, last] = [read, last].map(|EntryId { term, epoch }| format!("{epoch} of term {term}"));
    broken(Property::OneOrder, format!("{} has read {read}, and its log goes on to {last}", node_name(node)))
}

/// A vote and an acknowledged entry are on the disk before anybody hears of them.
pub(super) fn unkept(node: usize, what: &str) -> Judgement {
    broken(Property::OneOrder, format!("{} has told of {what}, and its disk does not hold that", node_name(node)))
}
