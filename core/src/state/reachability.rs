//! Which members are there, as far as is known: a view that steers and never counts.
//!
//! A request that so many homes must answer is not sent while too many of them are known to be silent: it is refused at
//! once, and definitely. Every now and then one is sent all the same, since what is known may be old.
//!
//! The transport tells who has fallen silent and who is back, and every message is word of its sender. Whoever is not
//! known to be silent is taken to be there. No quorum, no acknowledgement and no version ever depends on this: a wrong
//! view costs a refusal that says truly that nothing was done, or a wait that ends by the clock.
//!
//! State: the members that are silent or down, and when each partition was last asked in spite of it. While everybody is there
//! all are empty. And when anybody was last heard.

use crate::cluster::quorum::{Tally, Verdict};
use crate::types::id::{GroupId, NodeId, PartitionId};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// So often one request for a partition is sent although its homes are silent: a human waits for less than notices, and
/// a hundred partitions cost a thousand messages a second at most.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Liveness {
    silent: BTreeSet<NodeId>,
    /// Members that did not answer a request in time, and of which nothing was heard since: they may be cut off, and the transport
    /// takes seconds to find out.
    late: BTreeSet<NodeId>,
    /// Members that the others have given up: they may be connected, and answer nobody.
    down: BTreeSet<NodeId>,
    /// When a request was last sent to a partition whose homes are silent.
    probed: BTreeMap<(GroupId, PartitionId), Instant>,
    last_word: Instant,
}

impl Liveness {
    /// The transport has lost sight of a member.
    pub(crate) fn lost(&mut self, member: NodeId) {
        self.silent.insert(member);
    }

    /// A member was asked for something and has not answered in time.
    pub(crate) fn late(&mut self, member: NodeId) {
        self.late.insert(member);
    }

    /// A member has said something.
    pub(crate) fn spoke(&mut self, member: NodeId, now: Instant) {
        self.last_word = now;
        self.heard(member);
    }

    /// When any other member was last heard: who hears nobody cannot tell who is there.
    pub(crate) fn last_word(&self) -> Instant {
        self.last_word
    }

    /// There is word of a member.
    pub(crate) fn heard(&mut self, member: NodeId) {
        if !self.late.is_empty() {
            self.late.remove(&member);
        }
        if !self.silent.is_empty() && self.silent.remove(&member) {
            // What could not be reached may be now.
            self.probed.clear();
        }
    }

    /// The members have found out that one of them is down, or there again.
    pub(crate) fn found(&mut self, member: NodeId, is_down: bool) {
        if is_down {
            self.lost(member);
            self.down.insert(member);
        } else {
            self.heard(member);
            self.down.remove(&member);
        }
    }

    /// Whether a member does its work, as far as all of them know: whoever is given something to keep should.
    pub(crate) fn does_its_work(&self, member: NodeId) -> bool {
        self.reachable(member) && !self.down.contains(&member)
    }

    /// How much speaks against a member being there: whoever must choose one takes the one with the least.
    pub(crate) fn doubt(&self, member: NodeId) -> u8 {
        if !self.reachable(member) { 2 } else { u8::from(self.late.contains(&member)) }
    }

    /// Whether a member is taken to be there.
    pub(crate) fn reachable(&self, member: NodeId) -> bool {
        !self.silent.contains(&member)
    }

    /// Whether a request that waits for these homes of a partition is worth sending; if not, how many of them could answer and
    /// how many must. Once in a while it is worth it all the same.
    pub(crate) fn worth_asking(
        &mut self,
        place: (GroupId, PartitionId),
        tally: impl FnOnce() -> Tally,
        now: Instant,
    ) -> Result<(), (u8, u8)> {
        if self.silent.is_empty() {
            return Ok(());
        }
        let mut tally = tally();
        let there: Vec<NodeId> = tally.missing().filter(|&node| self.reachable(node)).collect();
        if there.into_iter().fold(tally.verdict(), |_, home| tally.ack(home)) == Verdict::Reached {
            return Ok(());
        }
        match self.probed.get(&place) {
            Some(&last) if now < last + PROBE_INTERVAL => Err(tally.progress()),
            Some(_) | None => {
                self.probed.insert(place, now);
                Ok(())
            }
        }
    }
}
