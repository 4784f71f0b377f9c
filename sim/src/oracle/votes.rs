//! Checks that a voter that has acknowledged a leader's heartbeat grants no vote for one election timeout, even if it
//! restarts meanwhile.
//!
//! Read leases depend on this. Two leaders granting leases at once would take a partition, a restart, an election and a
//! read within one lease period; the early vote that makes it possible is far easier to catch.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::io::message::ConfigLogMessage;
use quorate_core::types::id::Term;
use quorate_core::types::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Votes {
    /// The election timeout, in microseconds.
    election: u64,
    /// When each machine last acknowledged a leader, by its own monotonic clock, which survives process restarts.
    answered: BTreeMap<usize, Instant>,
    /// The terms of elections started by a leadership transfer. The old leader has stopped granting leases.
    called: BTreeSet<Term>,
}

impl Votes {
    pub(super) fn new(election: u64) -> Self {
        Self { election, ..Self::default() }
    }

    /// Checks a voter's message. `heartbeat` identifies the heartbeat that it has just received, if any.
    pub(super) fn says(
        &mut self,
        node: usize,
        at: Instant,
        beat: Option<Instant>,
        said: &ConfigLogMessage,
    ) -> Judgement {
        match *said {
            // An acknowledgement that waited for the disk refers to an earlier heartbeat, and is ignored.
            ConfigLogMessage::Heard { sent, .. } if beat == Some(sent) => drop(self.answered.insert(node, at)),
            ConfigLogMessage::RequestVote { term, is_called: true, .. } => drop(self.called.insert(term)),
            ConfigLogMessage::Vote { asked, is_given: true, .. } if !self.called.contains(&asked) => {
                let waited = self.answered.get(&node).map(|answered| at.since(*answered).as_micros());
                if let Some(waited) = waited.filter(|waited| *waited < self.election) {
                    let (node, election) = (node_name(node), self.election);
                    let words = format!(
                        "{node} granted a vote {waited} µs after acknowledging a leader, which relies on a wait \
                             of {election} µs"
                    );
                    return broken(Property::VotesWait, words);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
