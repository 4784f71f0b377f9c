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
use serde_json::Value;
use tokio::task::spawn_local;

use super::super::availability::Losses;
use super::super::cluster::Cluster;
use super::super::proxy::Flow;
use super::impact::Cost;
use super::{Chaos, Kind, Undo};
use crate::cli::http;
use quorate_server::client::{Connection, Reply};

/// Time within which a running node is expected to reply.
const PATIENCE: Duration = Duration::from_secs(1);
const ASK_AGAIN: Duration = Duration::from_millis(5);
/// Minimum duration of a kill. By then, every request in flight to the killed node has failed.
const LASTS: Duration = Duration::from_secs(3);
/// Minimum duration of a pause or partition. It is longer because peers can detect these only by timeouts.
const SILENCE_LASTS: Duration = Duration::from_secs(5);
/// A cluster that commits no configuration change for this long is reported as stalled.
const DECIDES_WITHIN: Duration = Duration::from_secs(30);

/// The fault currently being measured.
pub(super) struct Turn {
    kind: Kind,
    began: Instant,
    decided: Rc<Cell<Option<Duration>>>,
}

impl Chaos<'_> {
    /// Injects the least-used fault kind, provided that no fault is active and the cluster is healthy.
    pub(super) async fn take_turn(&mut self) -> anyhow::Result<()> {
        if self.turn.is_some() || !self.undo.is_empty() {
            return Ok(());
        }
        let Some((leader, epoch)) = whole(self.cluster).await else { return Ok(()) };
        let kind =
            self.kinds.iter().min_by_key(|kind| self.done.count(*kind)).expect("at least one fault kind is enabled");
        let victim = match kind.to_leader() {
            Some(_) => leader,
            None => self.victim_but(leader),
        };
        self.witness.begin(victim);
        let began = Instant::now();
        let undo = self.strike_one(kind, victim).await?;
        self.undo_in(DECIDES_WITHIN, undo);
        self.done.counts[kind as usize] += 1;
        let decided = Rc::default();
        self.turn = Some(Turn { kind, began, decided: Rc::clone(&decided) });
        let others = self.cluster.nodes.iter().enumerate().filter(|(node, _)| *node != victim);
        let asked: Vec<_> = others.map(|(_, node)| Box::pin(next_change(node.client.clone(), epoch))).collect();
        spawn_local(async move {
            let asked = tokio::time::timeout(DECIDES_WITHIN, select_all(asked)).await;
            decided.set(asked.ok().map(|_| began.elapsed()));
        });
        Ok(())
    }

    /// Returns the next victim that is not the leader.
    fn victim_but(&mut self, leader: usize) -> usize {
        loop {
            let victim = self.victim();
            if victim != leader {
                return victim;
            }
        }
    }

    async fn strike_one(&mut self, kind: Kind, victim: usize) -> anyhow::Result<Undo> {
        let name = self.cluster.nodes[victim].name.clone();
        let whom = if kind.to_leader().is_some() { format!("{name} (the leader)") } else { name };
        Ok(match kind.to_leader().unwrap_or(kind) {
            Kind::Kill => {
                self.cluster.nodes[victim].kill().await?;
                (self.said)(&format!("kill -9 {whom}"));
                Undo::Start(victim)
            }
            Kind::Pause => {
                self.cluster.nodes[victim].stop()?;
                (self.said)(&format!("stop {whom}"));
                Undo::Continue(victim)
            }
            _ => {
                let is_deaf = self.rng.random_range(0..2) == 0;
                for other in (0..self.cluster.nodes.len()).filter(|other| *other != victim) {
                    let (from, to) = if is_deaf { (other, victim) } else { (victim, other) };
                    self.cluster.links.set(from, to, Flow::Stalled);
                }
                (self.said)(&format!("block all traffic {} {whom}", if is_deaf { "to" } else { "from" }));
                Undo::Heal
            }
        })
    }

    /// Ends the current fault once its minimum duration has passed and a change has been committed or has timed out.
    pub(super) fn end_turn(&mut self) {
        let Some(Turn { kind, began, decided }) = &self.turn else { return };
        let (kind, lasted, decided) = (*kind, began.elapsed(), decided.get());
        let lasts = if kind.to_leader().unwrap_or(kind) == Kind::Kill { LASTS } else { SILENCE_LASTS };
        if lasted < lasts || decided.is_none() && lasted < DECIDES_WITHIN {
            return;
        }
        self.turn = None;
        let noticed = self.witness.end();
        match decided {
            Some(decided) => {
                let silence = |losses: Losses| losses.silence.as_millis();
                let (after, chains, others) = (decided.as_millis(), silence(noticed.chains), silence(noticed.others));
                (self.said)(&format!(
                    "configuration change committed after {after} ms; longest write stall on other nodes: {others} \
                     ms, for chain keys {chains} ms"
                ));
                self.done.costs.push(Cost { kind, decided, noticed });
            }
            None => {
                let seconds = DECIDES_WITHIN.as_secs();
                self.done.findings.push(format!(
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
async fn whole(cluster: &Cluster) -> Option<(usize, u64)> {
    let asked = cluster.nodes.iter().map(|node| http::get(&node.admin, "/v1/status", None, PATIENCE));
    let mut said = BTreeSet::new();
    for answer in join_all(asked).await {
        said.insert(seen(&serde_json::from_slice(&answer.ok()?.body).ok()?)?);
    }
    let (leader, epoch) = said.pop_first().filter(|_| said.is_empty())?;
    Some((cluster.nodes.iter().position(|node| node.name == leader)?, epoch))
}

/// Returns the leader's name and the epoch from one node's status report, if the node is ready and reports all members
/// as up.
fn seen(report: &Value) -> Option<(String, u64)> {
    let members = report["members"].as_array()?;
    let node = members.iter().map(|member| &member["node"]).find(|node| node.is_object())?;
    let is_whole = node["state"] == "ready" && members.iter().all(|member| member["state"] == "up");
    let leader = node["leader"].as_str().filter(|_| is_whole)?;
    Some((leader.to_owned(), report["epoch"].as_u64()?))
}

/// Asks a node repeatedly for a no-op configuration change until it reports an epoch greater than `known`.
async fn next_change(address: String, known: u64) {
    let mut connection = None;
    loop {
        if connection.is_none() {
            connection = Connection::open(&address, PATIENCE).await.ok();
        }
        if let Some(open) = &mut connection {
            match open.call(&[b"Q.EPOCH", b"NEXT"], PATIENCE).await {
                Ok(Reply::Integer(epoch)) if u64::try_from(epoch).is_ok_and(|epoch| epoch > known) => return,
                Ok(_) => {}
                Err(_) => connection = None,
            }
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_cluster_is_whole_when_a_node_sees_all_others_and_who_leads() {
        let report = |state: &str, other: &str, leader: Option<&str>| {
            let node = json!({ "state": state, "leader": leader });
            let members = json!([{ "state": other, "node": null }, { "state": "up", "node": node }]);
            seen(&json!({ "epoch": 7, "members": members }))
        };
        assert_eq!(report("ready", "up", Some("n1")), Some(("n1".to_owned(), 7)));
        assert_eq!(report("ready", "down", Some("n1")), None);
        assert_eq!(report("starting", "up", Some("n1")), None);
        assert_eq!(report("ready", "up", None), None);
    }
}
