//! The last phase: members fail for good, one after another, and the others must serve as the cluster has claimed.
//!
//! Each member is first asked whether it can stop. If it says so, it fails in its planned way, and every key must be
//! written. Otherwise it stops all the same, and the keys that the status then calls writable must be written. A
//! node with a bad disk must also stop being ready, and all others must learn of it.
//!
//! A write is repeated through one healthy coordinator until the liveness deadline, so this needs no bound on delays.

use super::replicas::{SMALL_RECORD_BYTES, has_room_for_sibling};
use crate::exemption::Exemption;
use crate::history::Ending;
use crate::oracle::outcomes::election::ELECTION_BOUND_TIMEOUTS;
use crate::oracle::{Observation, Property, node_id_at};
use crate::world::clients::Clients;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use crate::world::service::ConfigService;
use quorate_core::Node;
use quorate_core::cluster::availability::{failures_without, keyspace_health};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Versions;
use quorate_traces::{DiskFate, Level, OutageKind, OutagePlan};
use serde::{Deserialize, Serialize};

/// The most keys that are written during one outage.
const KEYS_MAX: usize = 6;
/// The most bytes of a hint, or of a value of this phase, without the key.
const HINT_BYTES_MAX: usize = 80;

/// A time that no run reaches.
const FOREVER: u64 = 1 << 50;

/// An outage in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outage {
    plan: OutagePlan,
    /// The outages that follow it.
    later: Vec<OutagePlan>,
    /// Whether the member has said that it is safe to stop.
    is_safe: bool,
    /// The members that have not failed.
    healthy: Vec<usize>,
    /// The keys that are still to be written, each with its last attempt.
    writes: Vec<(usize, Option<u32>)>,
    retry_at: u64,
    deadline: u64,
}

impl Outage {
    /// Begins the plan's first outage, if all members are intact.
    pub(super) fn first(cx: &mut Context, hosts: &mut Hosts, service: &ConfigService) -> Option<Self> {
        let members: Vec<usize> = service.cluster.members().map(|member| index(member.id)).collect();
        if cx.oracles.has_undetected_rollback()
            || !members.iter().all(|&node| hosts.is_intact_member(node))
            || !service.is_done(hosts)
        {
            return None;
        }
        let plans = cx.plan.outages.clone();
        Self::begin(cx, hosts, &plans, members)
    }

    fn begin(cx: &mut Context, hosts: &mut Hosts, plans: &[OutagePlan], mut healthy: Vec<usize>) -> Option<Self> {
        let (&(mut plan), later) = plans.split_first()?;
        let (subject, election) = (index(plan.n), ELECTION_BOUND_TIMEOUTS * cx.plan.shape.timeouts.election);
        let deadline = (cx.now + election).saturating_add(cx.plan.shape.phases.live_within?);
        if !healthy.contains(&subject) || healthy.len() == 1 {
            return None;
        }
        healthy.retain(|&node| node != subject);

        let node = node_at(hosts, subject)?;
        let cluster = node.cluster()?;
        let is_safe =
            failures_without(cluster, plan.n, |member| hosts.is_member(index(member)), &node.write_limits()).is_empty();
        if !is_safe {
            plan.kind = OutageKind::Stop;
        }
        match plan.kind {
            OutageKind::Stop => hosts.crash(cx, subject, DiskFate::KeepUnsynced, FOREVER),
            OutageKind::FailedDisk => {
                hosts.all[subject].down_after_stop = FOREVER;
                hosts.stop_writing(cx, subject);
            }
            OutageKind::HungDisk => hosts.all[subject].disk_hung_until = FOREVER,
        }

        let writes =
            (0..cx.keys.len()).step_by(cx.keys.len().div_ceil(KEYS_MAX).max(1)).map(|key| (key, None)).collect();
        Some(Self { plan, later: later.to_vec(), is_safe, healthy, writes, retry_at: cx.now, deadline })
    }

    /// Repeats the failed writes. Returns the outage that is then in progress.
    pub(super) fn advance(
        mut self,
        cx: &mut Context,
        clients: &mut Clients,
        hosts: &mut Hosts,
        service: &ConfigService,
    ) -> Option<Self> {
        self.writes.retain(|(_, attempt)| attempt.and_then(|op| clients.ending(op)) != Some(Ending::Ok));
        if cx.now >= self.retry_at {
            self.write(cx, clients, hosts, service);
        }

        // No node can know of a hung disk that has had nothing to write.
        let subject = hosts.all[index(self.plan.n)].running();
        let is_unnoticed = subject.is_some_and(|running| !running.has_disk_failed && running.keys_waiting.is_empty());
        let unaware = self.unaware_member(hosts).filter(|_| subject.is_some() && !is_unnoticed);
        let (property, problem) = match (self.writes.first(), unaware) {
            (Some(&(key, _)), _) => {
                let claim = if self.is_safe { "it was safe to stop" } else { "the status calls the key writable" };
                (
                    self.property(),
                    format!(
                        "{} cannot write {}, although {claim}",
                        node_id_at(self.coordinator(key)),
                        cx.keys[key].name
                    ),
                )
            }
            (None, Some(node)) => (Property::DiskReadiness, format!("{} still counts on that disk", node_id_at(node))),
            (None, None) if is_unnoticed || !self.is_safe => return None,
            (None, None) => return Self::begin(cx, hosts, &self.later, self.healthy),
        };
        cx.mark_checked(property);
        if cx.now >= self.deadline {
            cx.observe(Observation::TimedOut { property, reason: format!("after {}, {problem}", self.plan) });
            return None;
        }
        Some(self)
    }

    fn write(&mut self, cx: &mut Context, clients: &mut Clients, hosts: &Hosts, service: &ConfigService) {
        self.retry_at = cx.now + cx.plan.shape.timeouts.election;
        for (key, attempt) in std::mem::take(&mut self.writes) {
            if attempt.is_some_and(|op| clients.ending(op).is_none()) {
                self.writes.push((key, attempt));
            } else if !(attempt.is_some()
                && self.may_exceed_hint_quota(cx, hosts, service, key)
                && cx.is_exempt(Exemption::HintQuota))
                && has_room_for_sibling(cx, hosts, service, key)
                && (self.is_safe || self.is_called_writable(cx, hosts, key))
            {
                let (via, value) =
                    (node_id_at(self.coordinator(key)), format!("out {}", clients.count()).into_bytes().into());
                self.writes.push((key, Some(clients.add_op(cx, hosts, key as u32, via, Level::Keyspace, Some(value)))));
                cx.mark_checked(Property::TrueStatus);
            }
        }
    }

    /// Returns whether a write needs a fallback replica, and a member may have no room for its hint.
    fn may_exceed_hint_quota(&self, cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
        let (info, quota) = (&cx.keys[key], cx.plan.shape.timeouts.hint_bytes_max as usize);
        let replicas = service.available_replica_count(&info.key, |replica| self.healthy.contains(&replica));
        let mut used = self.healthy.iter().filter_map(|&member| Some(node_at(hosts, member)?.hint_usage().0));

        let record_bytes = if info.versions == Versions::Replica { SMALL_RECORD_BYTES } else { 0 };
        let needed = record_bytes + usize::from(info.keyspace.n + 1) * (HINT_BYTES_MAX + info.key.bytes().len());
        // The hints for one replica may take half of the quota.
        let is_full = |used: usize| used + needed > quota / 2;
        let is_too_large = needed > cx.plan.shape.disk.batch_bytes_max as usize / 4;
        info.keyspace.sloppy && replicas < info.keyspace.w.into() && (is_too_large || used.any(is_full))
    }

    fn property(&self) -> Property {
        if self.is_safe { Property::SafeStop } else { Property::TrueStatus }
    }

    fn coordinator(&self, key: usize) -> usize {
        self.healthy[key % self.healthy.len()]
    }

    /// Returns whether the status of a key's coordinator says that every key of its keyspace can be written.
    fn is_called_writable(&self, cx: &Context, hosts: &Hosts, key: usize) -> bool {
        let Some((node, cluster)) =
            node_at(hosts, self.coordinator(key)).and_then(|node| Some((node, node.cluster()?)))
        else {
            return false;
        };
        let prefix = cx.keys[key].keyspace.prefix.escape_ascii().to_string();
        let rated = keyspace_health(cluster, |member| hosts.is_member(index(member)), &node.write_limits());
        rated.iter().any(|keyspace| keyspace.prefix == prefix && keyspace.availability.unwritable == 0)
    }

    /// Returns a running member that does not know the subject's disk to be faulty. That may be the subject.
    fn unaware_member(&self, hosts: &Hosts) -> Option<usize> {
        let mut members = self.healthy.iter().copied().chain([index(self.plan.n)]);
        members.find(|&member| node_at(hosts, member).is_some_and(|node| !node.write_limits().is_degraded(self.plan.n)))
    }
}

fn node_at(hosts: &Hosts, node: usize) -> Option<&Node> {
    hosts.all[node].running().map(|running| &running.node)
}

fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}
