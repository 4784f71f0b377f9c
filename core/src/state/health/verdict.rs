//! The verdict on who is slow, on which exclusions, readiness, the slot map and the status all rest.
//!
//! Each node *accuses* the members whose disk or link is much slower than others, or whose penalty is too high, and tells
//! all members. A faulty node would accuse healthy ones in the same way, so one accusation proves nothing:
//!
//! 1. A member is *slow* if a majority of the members that are up and hold data accuses it. It may also accuse itself,
//!    because only it sees its disk stall.
//! 2. If half of the members or more would be slow, none is. The cluster cannot do without them.
//! 3. A node that would accuse half of the members accuses no peer. The fault is more likely its own, or its zone's.
//!
//! One bad link between two members convicts neither. Chains treat it like a cut link (`chain/half_failed.rs`).
//!
//! State: the accusations of each member, and the verdict that follows from them.

use super::Health;
use super::faulty_disks::report_lifetime;
use crate::cluster::ClusterState;
use crate::io::message::{Accusation, Slowness};
use crate::types::id::NodeId;
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

type Accusations = BTreeMap<NodeId, Slowness>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Verdict {
    /// The peers behind a slow link, by this node's own measurements, each with the time since which it is.
    pub(super) slow_links: BTreeMap<NodeId, Instant>,
    own: Accusations,
    /// The accusations of each peer that has some, and their time.
    reports: BTreeMap<NodeId, (Accusations, Instant)>,
    slow: Accusations,
}

impl Health {
    pub(crate) fn on_accusations(&mut self, peer: NodeId, accusations: Vec<Accusation>, now: Instant) {
        let reports = &mut self.seen.verdict.reports;
        if accusations.is_empty() {
            reports.remove(&peer);
        } else {
            reports.insert(peer, (accusations.into_iter().collect(), now));
        }
    }

    /// Draws the conclusions from all observations. Returns whether this node accuses other members than before.
    pub(crate) fn update_verdict(&mut self, cluster: &ClusterState, now: Instant) -> bool {
        self.forget_idle_queues(now);
        self.compare_links(cluster, now);
        let lifetime = report_lifetime(self.timeouts.request);
        self.seen.verdict.reports.retain(|_, (_, at)| now < *at + lifetime);

        let up = || cluster.members().map(|member| member.id).filter(|member| self.is_up(*member)).collect();
        let own = self.own_findings(cluster, now);
        let own = if own.is_empty() { own } else { credible(own, self.me, &up()) };
        let reports = self.seen.verdict.reports.iter().map(|(peer, (accusations, _))| (*peer, accusations));
        let reports: BTreeMap<NodeId, &Accusations> = reports.chain([(self.me, &own)]).collect();
        let is_unanimous = reports.values().all(|accusations| accusations.is_empty());
        let slow = if is_unanimous { Accusations::new() } else { convict(&reports, &up(), &holders(cluster)) };

        let verdict = &mut self.seen.verdict;
        let has_changed = !own.keys().eq(verdict.own.keys());
        (verdict.own, verdict.slow) = (own, slow);
        // If all disks hang, no other node would serve the clients better.
        self.seen.is_disk_avoided =
            self.is_own_disk_faulty() && self.is_own_disk_broken() || self.slowness(self.me) == Some(Slowness::Disk);
        has_changed
    }

    /// Returns why a member is slow, if it is by the verdict.
    #[inline]
    pub(crate) fn slowness(&self, member: NodeId) -> Option<Slowness> {
        self.seen.verdict.slow.get(&member).copied()
    }

    pub(crate) fn slow_members(&self) -> impl Iterator<Item = Accusation> {
        self.seen.verdict.slow.iter().map(|(member, slowness)| (*member, *slowness))
    }

    /// Returns this node's own accusation of a member.
    pub(crate) fn accusation(&self, member: NodeId) -> Option<Slowness> {
        self.seen.verdict.own.get(&member).copied()
    }

    /// Returns the accusation of a member by any node, as far as this one knows.
    pub(crate) fn accusation_by(&self, accuser: NodeId, member: NodeId) -> Option<Slowness> {
        if accuser == self.me {
            return self.accusation(member);
        }
        self.seen.verdict.reports.get(&accuser)?.0.get(&member).copied()
    }

    pub(crate) fn accusations(&self) -> Vec<Accusation> {
        self.seen.verdict.own.iter().map(|(member, slowness)| (*member, *slowness)).collect()
    }

    /// Returns whether any member is accused, so that the verdict can change with time alone.
    pub(crate) fn knows_accusations(&self) -> bool {
        !self.seen.verdict.own.is_empty() || !self.seen.verdict.reports.is_empty()
    }

    pub(super) fn forget_accusations_by(&mut self, peer: NodeId) {
        self.seen.verdict.reports.remove(&peer);
    }

    fn own_findings(&self, cluster: &ClusterState, now: Instant) -> Accusations {
        let penalties = self.seen.penalties.accused(self.timeouts.election, now);
        let stalls = penalties.map(|(member, time)| (member, Slowness::Stalls(time)));
        let links = self.seen.verdict.slow_links.keys().map(|peer| (*peer, Slowness::Link));
        let disks =
            self.seen.faulty_disks.members().filter(|member| *member != self.me).map(|peer| (peer, Slowness::Disk));
        stalls.chain(links).chain(disks).filter(|(member, _)| cluster.is_member(*member)).collect()
    }
}

/// Returns the members that hold a replica. A load balancer may not know the others yet, so they cannot outvote these.
fn holders(cluster: &ClusterState) -> BTreeSet<NodeId> {
    let replicas = cluster.each_partition().flat_map(|it| cluster.replicas(it.group, it.id).old_replicas());
    let mut holders = BTreeSet::new();
    for replica in replicas {
        holders.insert(replica.node);
        if holders.len() == cluster.members_len() {
            break;
        }
    }
    holders
}

/// Applies rule 3 to the findings of `me`.
fn credible(mut findings: Accusations, me: NodeId, up: &BTreeSet<NodeId>) -> Accusations {
    if 2 * findings.keys().filter(|member| **member != me && up.contains(member)).count() >= up.len() {
        findings.retain(|member, _| *member == me);
    }
    findings
}

/// Applies rules 1 and 2 to the accusations of each member.
fn convict(reports: &BTreeMap<NodeId, &Accusations>, up: &BTreeSet<NodeId>, holders: &BTreeSet<NodeId>) -> Accusations {
    let accused: BTreeSet<NodeId> = reports.values().flat_map(|accusations| accusations.keys().copied()).collect();
    let verdict = |member: NodeId| {
        let vote = |voter: &NodeId| reports.get(voter)?.get(&member).copied();
        let mut votes: Vec<Option<Slowness>> = up.intersection(holders).filter(|it| **it != member).map(vote).collect();
        votes.push(None);
        // The median is the cause that a majority will still uphold for longest.
        votes.sort_unstable();
        votes[(votes.len() - 1) / 2].max(vote(&member)).map(|slowness| (member, slowness))
    };

    let slow: Accusations = accused.into_iter().filter_map(verdict).collect();
    if 2 * slow.keys().filter(|member| up.contains(member)).count() < up.len() { slow } else { Accusations::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(bits: u32) -> BTreeSet<NodeId> {
        (0..8).filter(|node| bits >> node & 1 == 1).map(NodeId).collect()
    }

    fn accusing(members: BTreeSet<NodeId>) -> Accusations {
        members.into_iter().map(|member| (member, Slowness::Link)).collect()
    }

    fn slow(reports: &[Accusations], up: &BTreeSet<NodeId>, holders: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        convict(&(0..).map(NodeId).zip(reports).collect(), up, holders).into_keys().collect()
    }

    #[test]
    fn verdict_equals_a_count_of_the_votes_in_every_state_of_three_members() {
        for state in 0..1 << 15 {
            let [a, b, c, up, holders] = [0, 3, 6, 9, 12].map(|shift| set(state >> shift & 7));
            let accuses = [a, b, c];
            let is_slow = |member: &NodeId| {
                let voters = (0..3).map(NodeId).filter(|it| it != member && up.contains(it) && holders.contains(it));
                let votes = voters.clone().filter(|voter| accuses[voter.0 as usize].contains(member));
                2 * votes.count() > voters.count() + 1 || accuses[member.0 as usize].contains(member)
            };
            let mut expected: BTreeSet<NodeId> = set(7).into_iter().filter(is_slow).collect();
            if 2 * expected.intersection(&up).count() >= up.len() {
                expected.clear();
            }
            assert_eq!(slow(&accuses.map(accusing), &up, &holders), expected, "{state:b}");
        }
    }

    #[test]
    fn only_the_minority_is_blamed_for_slow_links_between_two_zones() {
        for count in 2..=7 {
            let all = set((1 << count) - 1);
            for zone in (0..1 << count).map(set) {
                let rest = &all - &zone;
                let findings = |node: &NodeId| accusing(if zone.contains(node) { rest.clone() } else { zone.clone() });
                let reports: Vec<Accusations> = all.iter().map(|node| credible(findings(node), *node, &all)).collect();

                let minority =
                    [&zone, &rest].into_iter().find(|side| 2 * side.len() < count).cloned().unwrap_or_default();
                assert_eq!(slow(&reports, &all, &all), minority);
                assert!(reports.iter().flat_map(Accusations::keys).all(|accused| minority.contains(accused)));
            }
        }
    }

    #[test]
    fn member_returns_when_the_majority_has_forgiven_it() {
        let stalls = |seconds| Slowness::Stalls(crate::types::time::Duration::from_secs(seconds));
        let reports = [5, 30, 10, 20].map(|seconds| Accusations::from([(NodeId(4), stalls(seconds))]));
        let verdict = convict(&(0..).map(NodeId).zip(&reports).collect(), &set(31), &set(31));
        assert_eq!(verdict, Accusations::from([(NodeId(4), stalls(10))]));
    }
}
