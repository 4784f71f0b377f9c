//! Follows each call from its arrival to its answer, and checks that answer against the duty of its coordinator.

use super::ServiceLevelOracle;
use super::conditions::index;
use super::costs::LARGE_BYTES_MIN;
use super::requests::{Assessment, Duty, EXEMPTIONS, Request};
use crate::exemption::{Exemption, ExemptionSet};
use crate::keys::{KeyInfo, Keys};
use crate::oracle::ViolationSink;
use crate::oracle::property::{CheckResult, Excusable, Property, fail_check, node_id_at};
use quorate_core::cluster::ClusterState;
use quorate_core::io::effect::Outcome;
use quorate_core::types::id::{NodeId, PartitionRef};

impl ServiceLevelOracle {
    pub(super) fn on_arrived(&mut self, keys: &Keys, (call, mut request): (usize, Request), cluster: &ClusterState) {
        let bytes = request.bytes;
        if !request.is_read {
            self.progress.on_write(request.at, &keys[request.key], bytes);
        }
        if bytes >= LARGE_BYTES_MIN {
            let largest = self.large_keys.entry(request.key).or_default();
            *largest = bytes.max(*largest);
        }
        let largest = self.large_keys.get(&request.key).copied();
        self.costs.on_request(&self.conditions, &request, &keys[request.key], largest.is_some());
        if let Some(bytes) = largest {
            self.link_busy_until = self.link_busy_until.max(request.at) + self.conditions.transfer_time(bytes);
            request.transfer_time = self.link_busy_until - request.at;
        }
        // The updates of a chain are sent in order, so a small one waits for a large one too.
        if keys[request.key].is_chained() {
            request.transfer_time = self.link_busy_until.saturating_sub(request.at);

            let PartitionRef { group, id } = keys[request.key].partition;
            let has_full_member =
                cluster.replicas(group, id).chain().all().any(|node| self.conditions.is_full(index(node)));
            request.meets_full_member = has_full_member && !request.is_read && !request.is_delete;
        }
        self.open.insert(call, (request, self.duty(keys, &request, cluster, ExemptionSet::default())));
    }

    /// Returns whether the request had a deadline.
    pub(super) fn on_answered(
        &mut self,
        keys: &Keys,
        (at, call): (u64, usize),
        outcome: &Outcome,
        cluster: &ClusterState,
        found: &mut ViolationSink,
    ) -> bool {
        let Some((request, duty)) = self.open.remove(&call) else { return false };
        // The replicas, and the nodes that the request needs, may have changed since it arrived.
        let current = self.duty(keys, &request, cluster, ExemptionSet::default());
        if current.is_none()
            && is_failure(outcome)
            && let Some(exemption) = self.excuse(keys, &request, cluster)
        {
            found.record(
                request.key,
                request.op,
                check_outcome(at, &request, Duty::Serve, outcome).excused_by(exemption, true),
            );
        }

        let Some(duty) = duty.filter(|_| duty == current) else { return false };
        found.checked.insert(match duty {
            Duty::Serve => Property::StableService,
            Duty::RefuseAtOnce => Property::FailFast,
            Duty::RefuseLevel => Property::ConfirmedReplicas,
        });
        let has_lost_head = request.head.is_some() && request.head != head_of(cluster, &keys[request.key]);
        let is_exclusion_slow = 2 * self.conditions.timeouts.election > self.conditions.timeouts.request;
        let mut result = check_outcome(at, &request, duty, outcome)
            .excused_by(Exemption::FullChainMember, request.meets_full_member && is_exclusion_slow)
            .excused_by(
                Exemption::ChangedHead,
                has_lost_head && at < request.at + self.conditions.timeouts.request / 2,
            );
        if self.is_fault_free {
            found.checked.insert(Property::LocalLatency);
            result = result.and_then(|()| {
                self.costs.check_latency(&self.conditions, cluster, (&request, &keys[request.key]), at - request.at)
            });
        } else if let Some(limit) = self.latency_limit(keys, &request, cluster).filter(|_| duty == Duty::Serve) {
            found.checked.insert(Property::FaultLatency);
            result = result.and_then(|()| check_latency(at, &request, limit));
        }
        found.record(request.key, request.op, result);
        duty != Duty::RefuseLevel
    }

    /// Returns an exemption without which a request would have to succeed, or the first of two that lift its duty together.
    fn excuse(&self, keys: &Keys, request: &Request, cluster: &ClusterState) -> Option<Exemption> {
        let lifts_duty = |without| self.duty(keys, request, cluster, without) == Some(Duty::Serve);
        let only = |exemption: &Exemption| ExemptionSet::default().with(*exemption);
        let has_partner = |first: &Exemption| EXEMPTIONS.iter().any(|second| lifts_duty(only(first).with(*second)));

        EXEMPTIONS
            .iter()
            .find(|it| lifts_duty(only(it)))
            .or_else(|| EXEMPTIONS.iter().rfind(|it| has_partner(it)))
            .copied()
    }

    /// Returns the time that a request may take, if fast nodes alone can serve it.
    fn latency_limit(&self, keys: &Keys, request: &Request, cluster: &ClusterState) -> Option<u64> {
        let prompt = Assessment { is_prompt: true, ..self.assess(keys, request, cluster) };
        // Nodes exchange a new configuration first, and a transfer may share the link.
        let is_changing = request.at < self.conditions.replicas_since + self.conditions.timeouts.request;
        let queueing = self.conditions.transfer_time(self.progress.bytes);
        (!is_changing && !request.meets_full_member && prompt.duty() == Some(Duty::Serve))
            .then(|| prompt.prompt_time() + queueing)
    }

    /// Returns the duty on which the coordinator's configuration and the latest one agree.
    fn duty(&self, keys: &Keys, request: &Request, cluster: &ClusterState, without: ExemptionSet) -> Option<Duty> {
        let own = Assessment { without, ..self.assess(keys, request, cluster) };
        let latest = self.latest.as_ref().filter(|latest| latest.epoch() != cluster.epoch());
        own.duty().filter(|&duty| latest.is_none_or(|cluster| Assessment { cluster, ..own }.duty() == Some(duty)))
    }

    fn assess<'a>(&'a self, keys: &'a Keys, request: &'a Request, cluster: &'a ClusterState) -> Assessment<'a> {
        let info = &keys[request.key];
        let epoch = |cluster: &ClusterState| cluster.replicas(info.partition.group, info.partition.id).epoch;
        Assessment {
            conditions: &self.conditions,
            clocks: &self.clocks,
            cluster,
            request,
            info,
            is_current: self.latest.as_ref().is_none_or(|latest| epoch(latest) == epoch(cluster)),
            without: ExemptionSet::default(),
            is_prompt: false,
        }
    }
}

pub(super) fn head_of(cluster: &ClusterState, info: &KeyInfo) -> Option<NodeId> {
    info.is_chained().then(|| cluster.replicas(info.partition.group, info.partition.id).chain().head())?
}

fn is_failure(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Unknown | Outcome::Unavailable(_) | Outcome::Overloaded { .. })
}

fn check_outcome(at: u64, request: &Request, duty: Duty, outcome: &Outcome) -> CheckResult {
    let Request { via, need, is_read, .. } = *request;
    let what = format!("{} answers a {} that needs {need:?}", node_id_at(via), if is_read { "read" } else { "write" });
    let is_success = matches!(outcome, Outcome::Values(_) | Outcome::Missing | Outcome::Stored);
    match duty {
        Duty::Serve if is_failure(outcome) => {
            fail_check(Property::StableService, format!("{what} with {outcome:?}, although all that it needs is up"))
        }
        Duty::RefuseAtOnce if at > request.at => {
            let message =
                format!("{what} only after {} µs, although its replicas have long been down", at - request.at);
            fail_check(Property::FailFast, message)
        }
        Duty::RefuseLevel if is_success => fail_check(
            Property::ConfirmedReplicas,
            format!("{what}, although too few of its replicas are full members"),
        ),
        Duty::Serve | Duty::RefuseAtOnce | Duty::RefuseLevel => Ok(()),
    }
}

fn check_latency(at: u64, request: &Request, limit: u64) -> CheckResult {
    let (via, elapsed) = (node_id_at(request.via), at - request.at);
    if elapsed <= limit {
        return Ok(());
    }
    let message = format!("{via} took {elapsed} µs for a request that fast nodes can serve in {limit} µs");
    fail_check(Property::FaultLatency, message)
}
