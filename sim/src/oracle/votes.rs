//! D5: a voter that has answered a leader gives no vote for an election's time, be it started again meanwhile.
//!
//! Leases stand on it. That two leaders give them at once takes a cut, a restart, an election and a read within one lease; the vote
//! that makes it possible shows far sooner.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::io::message::ConfigLogMessage;
use quorate_core::types::id::Term;
use quorate_core::types::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Votes {
    /// In microseconds.
    election: u64,
    /// When each machine last answered a leader, by its own monotonic clock, which outlives its processes.
    answered: BTreeMap<usize, Instant>,
    /// Elections that a leader has asked for itself: it gives no lease any more.
    called: BTreeSet<Term>,
}

impl Votes {
    pub(super) fn new(election: u64) -> Self {
        Self { election, ..Self::default() }
    }

    /// A voter says something; `beat` names the heartbeat that it has just heard, if it has.
    pub(super) fn says(
        &mut self,
        node: usize,
        at: Instant,
        beat: Option<Instant>,
        said: &ConfigLogMessage,
    ) -> Judgement {
        match *said {
            // An answer that has waited for the disk is about an earlier moment.
            ConfigLogMessage::Heard { sent, .. } if beat == Some(sent) => drop(self.answered.insert(node, at)),
            ConfigLogMessage::RequestVote { term, is_called: true, .. } => drop(self.called.insert(term)),
            ConfigLogMessage::Vote { asked, is_given: true, .. } if !self.called.contains(&asked) => {
                let waited = self.answered.get(&node).map(|answered| at.since(*answered).as_micros());
                if let Some(waited) = waited.filter(|waited| *waited < self.election) {
                    let (node, election) = (node_name(node), self.election);
                    let words =
                        format!("{node} votes {waited} µs after it answered a leader, who counts on {election}");
                    return broken(Property::VotesWait, words);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
