//! Exclusion oracle: a chain member blames another only if it can tell, and keeps probing one that does not answer.

use super::Check;

use crate::oracle::property::Property::JustifiedExclusion;

use quorate_core::cluster::{Change, PartitionChange, Step};

use quorate_core::io::message::{Body, ChainMessage, ConfigLogMessage};
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A node whose timer is this many election timeouts late was paused.
const PAUSE_TIMEOUTS: u64 = 1;

/// Follows one process. Times are in microseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ExclusionOracle {
    received_at: u64,
    /// The time of the last step, and the timer that was due next.
    last_step: (u64, Option<u64>),
    resumed_at: Option<u64>,
    /// The number of consecutive unanswered probes of each peer, and the time of the last.
    probes: BTreeMap<NodeId, (u32, u64)>,
}

impl ExclusionOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        let (now, timeout) = (check.now(), check.view.config.election_timeout.as_micros());
        let deadline = check.view.node.next_deadline().map(|at| at.as_micros());
        let (stepped_at, due) = std::mem::replace(&mut self.last_step, (now, deadline));
        if due.is_some_and(|due| now >= due.max(stepped_at) + PAUSE_TIMEOUTS * timeout) {
            self.resumed_at = Some(now);
        }
        // A node whose timers are this late forgets all silence, even if it has handled other inputs meanwhile.
        if now >= due.unwrap_or(now).min(stepped_at) + timeout / 2 || check.is_reconfigured() {
            self.probes.clear();
        }
        if let Some((from, body)) = check.received() {
            self.received_at = now;
            if matches!(body, Body::Chain(message) if message.proves_sender_receives()) {
                self.probes.remove(&from);
            }
        }
        check.sent().for_each(|(to, body)| self.on_sent(check, to, body));
        if check.has_run_timers() {
            for (peer, (_, at)) in self.probes.iter().filter(|(_, (count, _))| *count > 1) {
                check.require(JustifiedExclusion, None, now < at + timeout, || {
                    format!("has stopped probing {peer}, which has not answered")
                });
            }
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, body: &Body) {
        match body {
            Body::Chain(ChainMessage::Confirm { of, round: 0 }) => {
                let serving = check.cluster.replicas(of.group, of.partition).chain().serving;
                // The same message also serves a request, and asks another region for its progress.
                let is_probe = check.view.node.in_flight() == 0 && !check.cluster.has_regions();
                let is_counted = is_probe && serving.contains(&check.id) && serving.contains(&to);
                let (count, at) = self.probes.entry(to).or_default();
                (*count, *at) = (*count + u32::from(is_counted && *at < check.now()), check.now());
            }
            // A proposal that follows any other input is a peer's or an operator's.
            Body::ConfigLog(ConfigLogMessage::Propose { change: Change::Partitions(steps), .. })
                if check.has_run_timers() =>
            {
                steps.iter().for_each(|step| self.check_proposal(check, step));
            }
            _ => {}
        }
    }

    fn check_proposal(&self, check: &Check<'_>, change: &PartitionChange) {
        let Step::Out { node } = change.step else { return };
        // A pause looks like silence, but does not make one member slower than the others.
        if node == check.id || !check.cluster.is_chain(change.group) || check.avoids(node) {
            return;
        }
        let half_timeout = check.view.config.election_timeout.as_micros().div_ceil(2);
        check.require(JustifiedExclusion, None, check.now() <= self.received_at + half_timeout, || {
            format!("receives nothing from any node, but blames {node}")
        });
        let was_paused = self.resumed_at.is_some_and(|at| check.now() < at + half_timeout);
        check.require(JustifiedExclusion, None, !was_paused, || format!("was paused itself, but blames {node}"));
    }
}
