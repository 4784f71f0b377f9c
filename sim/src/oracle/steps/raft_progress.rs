//! Raft progress oracle: a node applies the committed entries that it learns of, and a leader chooses voters that can
//! vote. Later traffic usually makes up for a broken rule, and in a quiet cluster nothing would.

use super::topics::{CONFIGURATION, CONNECTION, IDENTITY, MEMBER_STATE, RAFT, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{PeerCatchUp, VoterChange};
use quorate_core::Input;
use quorate_core::cluster::{Change, Entry, Voter};
use quorate_core::io::effect::{MembershipNotice, Notice};
use quorate_core::io::message::{Body, ConfigLogMessage, IdentityMessage};
use quorate_core::types::id::{Epoch, NodeId, Owner, Term};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RaftProgressOracle {
    /// The applied epoch before the current step.
    epoch: Epoch,
    /// Whether a change of the configuration is being stored, behind which the next one waits.
    is_applying: bool,
    /// The highest epoch that the node has received a snapshot of.
    snapshot: Epoch,
    /// The peers that it has accepted in its current history.
    accepted: BTreeSet<NodeId>,
    /// The highest entry that each voter has acknowledged, and when.
    acknowledged: BTreeMap<NodeId, (Epoch, u64)>,
    /// The peers that it has ever had a reason to doubt.
    doubted: BTreeSet<NodeId>,
}

impl Subscriber for RaftProgressOracle {
    const TOPICS: Topics = CONFIGURATION | CONNECTION | IDENTITY | MEMBER_STATE | RAFT;

    fn needs_step(&self, check: &Check<'_>) -> bool {
        self.epoch != check.cluster.epoch()
    }
}

impl RaftProgressOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        let epoch = check.cluster.epoch();
        if super::recovery::is_other_history(std::mem::replace(&mut self.epoch, epoch), epoch) {
            self.accepted.clear();
            let is_introduction = |(_, body)| matches!(body, &Body::Identity(IdentityMessage::Introduce { .. }));
            let must_introduce = check.is_serving() && check.cluster.members_len() > 1;
            check.require_always(PeerCatchUp, !must_introduce || check.sent().any(is_introduction), || {
                "does not introduce itself again after a forced recovery".to_owned()
            });
        }
        if let Some(Input::PeerLost { peer }) = check.input {
            self.doubted.insert(*peer);
        }
        for notice in check.notices() {
            if let Notice::Membership(MembershipNotice::Suspected { node } | MembershipNotice::Down { node }) = notice {
                self.doubted.insert(*node);
            }
        }
        self.is_applying = self.is_applying && !check.is_reconfigured()
            || check.storage_ops().any(|(owner, _)| owner == Owner::Configuration);
        if let Some((from, Body::ConfigLog(message))) = check.received() {
            self.on_message(check, from, message);
        }
        check.sent().for_each(|(to, body)| self.on_sent(check, to, body));
        for (index, entry) in check.new_entries() {
            if let Change::Voters(voters) = &entry.change
                && index == epoch.next()
            {
                self.check_voters(check, voters);
            }
        }
    }

    fn on_message(&mut self, check: &Check<'_>, from: NodeId, message: &ConfigLogMessage) {
        let is_steady = !check.has_forced_recovery && self.snapshot <= self.epoch && check.is_serving();
        match message {
            ConfigLogMessage::State { read, .. } => self.snapshot = self.snapshot.max(read.epoch),
            ConfigLogMessage::Appended { is_fitting: true, up_to, .. } => {
                let highest = self.acknowledged.get(&from).map_or(*up_to, |(earlier, _)| *earlier.max(up_to));
                self.acknowledged.insert(from, (highest, check.now()));
            }
            ConfigLogMessage::Heartbeat { term, committed, .. } if is_steady => {
                self.check_commit(check, *term, *committed)
            }
            ConfigLogMessage::Entries { after, entries } if is_steady && check.cluster.is_member(from) => {
                let is_readable = |entry: &Entry| entry.change.min_version() <= check.view.node.disk_version();
                if *after <= self.epoch && entries.iter().all(is_readable) {
                    let end = Epoch(after.0 + entries.len() as u64);
                    check.require(
                        PeerCatchUp,
                        None,
                        check.view.node.last_entry().is_some_and(|it| it.epoch >= end),
                        || format!("ignores the committed entries up to {end} from {from}"),
                    );
                }
            }
            _ => {}
        }
    }

    /// Checks that a follower that acknowledges a heartbeat applies what is committed. If its log ends in the leader's
    /// term, all of it matches the leader's.
    fn check_commit(&self, check: &Check<'_>, term: Term, committed: Epoch) {
        let is_acknowledged =
            check.sent().any(|(_, body)| matches!(body, Body::ConfigLog(ConfigLogMessage::Heard { .. })));
        let node = check.view.node;
        if let Some(last) =
            node.last_entry().filter(|last| is_acknowledged && last.term == term && node.leader().0 == term)
        {
            let due = committed.min(last.epoch);
            check.require(PeerCatchUp, None, due <= self.epoch || self.is_applying, || {
                format!("does not apply entry {due}, which it has and which is committed")
            });
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, body: &Body) {
        match body {
            Body::Identity(IdentityMessage::Known { .. }) => drop(self.accepted.insert(to)),
            Body::ConfigLog(ConfigLogMessage::Propose { change: Change::Remove { node }, .. })
                if check.has_run_timers() =>
            {
                check.require_always(
                    VoterChange,
                    check.cluster.voters().iter().all(|voter| voter.node != *node),
                    || {
                        "asks to be removed while it is a voter, which would still count toward every majority"
                            .to_owned()
                    },
                );
            }
            // Only an unforwarded proposal is answered with entries.
            Body::ConfigLog(ConfigLogMessage::Propose { is_passed_on: true, .. }) if check.has_run_timers() => {
                let pending = check.view.node.pending_voters();
                let is_listed = check.cluster.voters().iter().any(|voter| voter.node == check.id);
                check.require(PeerCatchUp, None, is_listed || pending.contains(&check.id), || {
                    "is no voter, but does not ask for the entries that follow from its proposal".to_owned()
                });
            }
            _ => {}
        }
    }

    fn check_voters(&self, check: &Check<'_>, new: &[Voter]) {
        let (cluster, old) = (check.cluster, check.cluster.voters());
        for added in new.iter().filter(|voter| !old.contains(voter) && voter.node != check.id) {
            check.require_always(VoterChange, self.accepted.contains(&added.node), || {
                format!("adds the voter {}, which has not introduced itself", added.node)
            });
            let members = || cluster.members().map(|member| member.id).filter(|id| !cluster.is_lost(*id));
            let known = members().filter(|id| *id == check.id || self.accepted.contains(id)).count();
            check.require_always(VoterChange, old.len() > 1 || 2 * known > members().count(), || {
                "adds a second voter, although a restarted one would need a majority of the members".to_owned()
            });
        }
        let is_current = |node: NodeId| self.acknowledged.get(&node).is_some_and(|(index, _)| *index >= self.epoch);
        let is_healthy = |voter: &&Voter| {
            let timeout = check.view.config.election_timeout.as_micros();
            let is_recent = self.acknowledged.get(&voter.node).is_some_and(|(_, at)| check.now() < at + timeout);
            is_recent
                && is_current(voter.node)
                && !self.doubted.contains(&voter.node)
                && cluster.as_voter(voter.node) == Some(**voter)
        };
        if let Some(removed) = old.iter().filter(|voter| !new.contains(voter)).find(is_healthy) {
            let current = new.iter().filter(|voter| voter.node == check.id || is_current(voter.node)).count();
            check.require_always(VoterChange, 2 * current > new.len(), || {
                format!("removes the voter {}, although only {current} of the others have its last entry", removed.node)
            });
        }
    }
}
