//! Checks that a voter that has acknowledged a leader's heartbeat grants no vote for one election timeout, even if it
//! restarts meanwhile.
//!
//! Read leases depend on this. Two leaders granting leases at once would take a partition, a restart, an election and a
//! read within one lease period; the early vote that makes it possible is far easier to catch.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::io::message::ConfigLogMessage;
use quorate_core::types::id::Term;
use quorate_core::types::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct VoteDelayOracle {
    /// The election timeout, in microseconds.
    election_timeout: u64,
    /// When each machine last acknowledged a leader, by its own monotonic clock, which survives process restarts.
    last_ack: BTreeMap<usize, Instant>,
    /// The terms of elections started by a leadership transfer. The old leader has stopped granting leases.
    transfer_terms: BTreeSet<Term>,
}

impl VoteDelayOracle {
    pub(in crate::oracle) fn new(election: u64) -> Self {
        Self { election_timeout: election, ..Self::default() }
    }

    /// Checks a voter's message. `heartbeat` identifies the heartbeat that it has just received, if any.
    pub(in crate::oracle) fn check_message(
        &mut self,
        node: usize,
        at: Instant,
        heartbeat: Option<Instant>,
        message: &ConfigLogMessage,
    ) -> CheckResult {
        match *message {
            // An acknowledgement that waited for the disk refers to an earlier heartbeat, and is ignored.
            ConfigLogMessage::Heard { sent, .. } if heartbeat == Some(sent) => drop(self.last_ack.insert(node, at)),
            ConfigLogMessage::RequestVote { term, is_called: true, .. } => drop(self.transfer_terms.insert(term)),
            ConfigLogMessage::Vote { asked, is_given: true, .. } if !self.transfer_terms.contains(&asked) => {
                let waited = self.last_ack.get(&node).map(|acked_at| at.since(*acked_at).as_micros());
                if let Some(waited) = waited.filter(|waited| *waited < self.election_timeout) {
                    let (node, election) = (node_id_at(node), self.election_timeout);
                    let description = format!(
                        "{node} granted a vote {waited} µs after acknowledging a leader, which relies on a wait \
                             of {election} µs"
                    );
                    return fail_check(Property::VotesWait, description);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
