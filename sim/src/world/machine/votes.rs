//! Vote probe: checks that a voter's vote or acknowledgement is on its disk at the moment it is sent.

use crate::world::machine::tree::SimTree;
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::io::storage_op::{Fact, Vote};
use quorate_core::types::id::{Epoch, NodeId, Term};
use quorate_core::types::row::RowValue;
use quorate_core::{Effect, Node};

#[derive(Clone, Copy, Debug)]
pub(in crate::world) enum RaftPromise {
    Vote { term: Term, to: NodeId },
    Entries { up_to: Epoch },
}

impl RaftPromise {
    pub(in crate::world) fn of(effect: &Effect) -> Option<Self> {
        let Effect::Send { to, message } = effect else { return None };
        match message.body {
            Body::ConfigLog(ConfigLogMessage::Vote { asked: term, pre_vote: false, is_given: true, .. }) => {
                Some(Self::Vote { term, to: *to })
            }
            Body::ConfigLog(ConfigLogMessage::Appended { is_fitting: true, up_to, .. }) => {
                Some(Self::Entries { up_to })
            }
            _ => None,
        }
    }

    /// Describes the part of the promise that is not on disk, if any. Only the last log entry can be looked up, and an
    /// entry that is already applied needs no row.
    pub(in crate::world) fn describe_if_not_durable(self, node: &Node, tree: &SimTree) -> Option<String> {
        let stored = |row| match tree.value(&row)? {
            RowValue::Bytes(bytes) => Fact::decode(bytes),
            RowValue::Record(_) => None,
        };
        match self {
            Self::Vote { term, to } => {
                let vote = Fact::Vote(Vote { term, given_to: Some(to) });
                (stored(vote.row()) != Some(vote)).then(|| format!("its vote for {to} in term {term}"))
            }
            Self::Entries { up_to } => {
                let last = node.last_entry().filter(|last| {
                    last.epoch == up_to && node.cluster().is_some_and(|cluster| cluster.epoch() < up_to)
                })?;
                let is_stored = matches!(stored(Fact::entry_row(up_to)), Some(Fact::Entry { entry, .. }) if entry.term == last.term);
                (!is_stored).then(|| format!("entry {up_to} of term {}", last.term))
            }
        }
    }
}
