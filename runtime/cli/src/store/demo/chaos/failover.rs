//! Sequential fault injection: measures the impact of losing the Raft leader, compared with losing another node.
//!
//! Each fault is injected into a healthy cluster. It stays active until the cluster has committed a configuration
//! change again and clients have had time to notice the fault. The change is a no-op, which the remaining members are
//! asked for repeatedly, the way an operator would retry.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::future::{join_all, select_all};
use rand::RngExt;
use tokio::task::spawn_local;

use super::super::availability::KeyImpact;
use super::super::cluster::Cluster;
use super::super::proxy::Flow;
use super::super::transport::Endpoint;
use super::impact::FaultCost;
use super::{Chaos, Kind, Undo};
use crate::store::http;
use quorate_server::client::Reply;
use quorate_server::internal::status::{MemberStatus, StatusDocument};
use quorate_server::observe::metrics::NodeState;

/// Time within which a running node is expected to reply.
const TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// Minimum duration of a kill. By then, every request in flight to the killed node has failed.
const KILL_DURATION_MIN: Duration = Duration::from_secs(3);
/// Minimum duration of a pause or partition. It is longer because peers can detect these only by timeouts.
const SILENT_FAULT_DURATION_MIN: Duration = Duration::from_secs(5);
/// A cluster that commits no configuration change for this long is reported as stalled.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The fault currently being measured.
pub(super) struct MeasuredFault {
    kind: Kind,
    started_at: Instant,
    commit_latency: Rc<Cell<Option<Duration>>>,
}

impl Chaos<'_> {
    /// Injects the least-used fault kind, provided that no fault is active and the cluster is healthy.
    pub(super) async fn start_measured_fault(&mut self) -> anyhow::Result<()> {
        if self.current_fault.is_some() || !self.undo.is_empty() {
            return Ok(());
        }
        let Some((leader, epoch)) = agreed_leader_and_epoch(self.cluster).await else { return Ok(()) };
        let kind =
            self.kinds.iter().min_by_key(|kind| self.results.count(*kind)).expect("at least one fault kind is enabled");
        let victim = match kind.leader_fault() {
            Some(_) => leader,
            None => self.victim_other_than(leader),
        };
        self.monitor.begin(victim);
        let began = Instant::now();
        let undo = self.inject_on_node(kind, victim).await?;
        self.undo_in(COMMIT_TIMEOUT, undo);
        self.results.counts[kind as usize] += 1;
        let decided = Rc::default();
        self.current_fault = Some(MeasuredFault { kind, started_at: began, commit_latency: Rc::clone(&decided) });
        let others = self.cluster.nodes.iter().enumerate().filter(|(node, _)| *node != victim);
        let requests: Vec<_> =
            others.map(|(_, node)| Box::pin(await_next_epoch(node.endpoint.clone(), epoch))).collect();
        spawn_local(async move {
            let requests = tokio::time::timeout(COMMIT_TIMEOUT, select_all(requests)).await;
            decided.set(requests.ok().map(|_| began.elapsed()));
        });
        Ok(())
    }

    /// Returns the next victim that is not the leader.
    fn victim_other_than(&mut self, leader: usize) -> usize {
        loop {
            let victim = self.pick_victim();
            if victim != leader {
                return victim;
            }
        }
    }

    async fn inject_on_node(&mut self, kind: Kind, victim: usize) -> anyhow::Result<Undo> {
        let name = self.cluster.nodes[victim].name.clone();
        let target = if kind.leader_fault().is_some() { format!("{name} (the leader)") } else { name };
        Ok(match kind.leader_fault().unwrap_or(kind) {
            Kind::Kill => {
                self.cluster.nodes[victim].kill().await?;
                (self.log_event)(&format!("kill -9 {target}"));
                Undo::Restart(victim)
            }
            Kind::Pause => {
                self.cluster.nodes[victim].pause()?;
                (self.log_event)(&format!("stop {target}"));
                Undo::Resume(victim)
            }
            _ => {
                let blocks_inbound = self.rng.random_range(0..2) == 0;
                for other in (0..self.cluster.nodes.len()).filter(|other| *other != victim) {
                    let (from, to) = if blocks_inbound { (other, victim) } else { (victim, other) };
                    self.cluster.links.set(from, to, Flow::Stalled);
                }
                (self.log_event)(&format!("block all traffic {} {target}", if blocks_inbound { "to" } else { "from" }));
                Undo::Heal
            }
        })
    }

    /// Ends the current fault once its minimum duration has passed and a change has been committed or has timed out.
    pub(super) fn finish_measured_fault(&mut self) {
        let Some(MeasuredFault { kind, started_at: began, commit_latency: decided }) = &self.current_fault else {
            return;
        };
        let (kind, elapsed, decided) = (*kind, began.elapsed(), decided.get());
        let duration_min = if kind.leader_fault().unwrap_or(kind) == Kind::Kill {
            KILL_DURATION_MIN
        } else {
            SILENT_FAULT_DURATION_MIN
        };
        if elapsed < duration_min || decided.is_none() && elapsed < COMMIT_TIMEOUT {
            return;
        }
        self.current_fault = None;
        let noticed = self.monitor.end();
        match decided {
            Some(decided) => {
                let silence = |losses: KeyImpact| losses.write_gap.as_millis();
                let (after, chains, others) = (decided.as_millis(), silence(noticed.chains), silence(noticed.others));
                (self.log_event)(&format!(
                    "configuration change committed after {after} ms; longest write stall on other nodes: {others} \
                     ms, for chain keys {chains} ms"
                ));
                self.results.costs.push(FaultCost { kind, commit_latency: decided, impact: noticed });
            }
            None => {
                let seconds = COMMIT_TIMEOUT.as_secs();
                self.results.findings.push(format!(
                    "the cluster committed no configuration change for {seconds} s (fault: {})",
                    kind.name()
                ));
            }
        }
        self.undo.iter_mut().for_each(|(due, _)| *due = Instant::now());
    }
}

/// Returns the leader's index and the epoch, if every node reports all members as up and all nodes agree on both
/// values.
async fn agreed_leader_and_epoch(cluster: &Cluster) -> Option<(usize, u64)> {
    let requests = cluster
        .nodes
        .iter()
        .map(|node| http::get(&node.endpoint.access, &node.endpoint.admin, "/v1/status", None, TIMEOUT));
    let mut views = BTreeSet::new();
    for answer in join_all(requests).await {
        views.insert(leader_and_epoch_if_healthy(&serde_json::from_slice(&answer.ok()?.body).ok()?)?);
    }
    let (leader, epoch) = views.pop_first().filter(|_| views.is_empty())?;
    Some((cluster.nodes.iter().position(|node| node.name == leader)?, epoch))
}

/// Returns the leader's name and the epoch from one node's status report, if the node is ready and reports all members
/// as up.
fn leader_and_epoch_if_healthy(report: &StatusDocument) -> Option<(String, u64)> {
    let node = report.own_details()?;
    let is_healthy = node.node_state() == Some(NodeState::Ready) && report.members.iter().all(MemberStatus::is_up);
    Some((node.leader.clone().filter(|_| is_healthy)?, report.epoch))
}

/// Asks a node repeatedly for a no-op configuration change until it reports an epoch greater than `known`.
async fn await_next_epoch(endpoint: Endpoint, known: u64) {
    let mut connection = None;
    loop {
        if connection.is_none() {
            connection = endpoint.access.open(&endpoint.client, TIMEOUT).await.ok();
        }
        if let Some(open) = &mut connection {
            match open.call(&[b"Q.EPOCH", b"NEXT"], TIMEOUT).await {
                Ok(Reply::Integer(epoch)) if u64::try_from(epoch).is_ok_and(|epoch| epoch > known) => return,
                Ok(_) => {}
                Err(_) => connection = None,
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn status_is_healthy_only_if_ready_with_leader_and_all_members_up() {
        let report = |state: &str, other: &str, leader: Option<&str>| {
            let node = json!({ "state": state, "leader": leader });
            let members = json!([{ "state": other, "node": null }, { "state": "up", "node": node }]);
            let members = serde_json::from_value(members).unwrap();
            leader_and_epoch_if_healthy(&StatusDocument { epoch: 7, members, ..StatusDocument::default() })
        };
        assert_eq!(report("ready", "up", Some("n1")), Some(("n1".to_owned(), 7)));
        assert_eq!(report("ready", "down", Some("n1")), None);
        assert_eq!(report("starting", "up", Some("n1")), None);
        assert_eq!(report("ready", "up", None), None);
    }
}
