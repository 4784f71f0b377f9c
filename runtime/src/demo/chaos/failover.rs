//! Faults one at a time: what it costs to lose whoever leads the configuration log, and what to lose another.
//!
//! Each strikes a cluster that is whole. It lasts until the cluster has decided on a change again, and until clients have had
//! time to notice. That change alters nothing: the members that are left are asked for it again and again, as an operator would
//! who gets no answer.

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

/// A node that is there answers within this time.
const PATIENCE: Duration = Duration::from_secs(1);
const ASK_AGAIN: Duration = Duration::from_millis(5);
/// A request that was on its way to a lost node has failed after so long.
const LASTS: Duration = Duration::from_secs(3);
/// That a node stands still, or is cut off, shows by its silence alone.
const SILENCE_LASTS: Duration = Duration::from_secs(5);
/// A cluster that decides on nothing for so long has stopped.
const DECIDES_WITHIN: Duration = Duration::from_secs(30);

/// A fault that is being measured.
pub(super) struct Turn {
    kind: Kind,
    began: Instant,
    decided: Rc<Cell<Option<Duration>>>,
}

impl Chaos<'_> {
    /// Strikes if everything is whole: the kind that was struck least.
    pub(super) async fn take_turn(&mut self) -> anyhow::Result<()> {
        if self.turn.is_some() || !self.undo.is_empty() {
            return Ok(());
        }
        let Some((leader, epoch)) = whole(self.cluster).await else { return Ok(()) };
        let kind = self.kinds.iter().min_by_key(|kind| self.done.count(*kind)).expect("there are kinds");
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

    /// The next node that is not the leader.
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
        let whom = if kind.to_leader().is_some() { format!("{name}, which leads") } else { name };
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
                (self.said)(&format!("cut everything {} {whom}", if is_deaf { "to" } else { "from" }));
                Undo::Heal
            }
        })
    }

    /// Ends the fault that is being measured, once there is nothing more to see.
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
                    "a change was decided after {after} ms; elsewhere no write for {others} ms at most, of chains for {chains} ms"
                ));
                self.done.costs.push(Cost { kind, decided, noticed });
            }
            None => {
                let seconds = DECIDES_WITHIN.as_secs();
                self.done.findings.push(format!("the cluster decided on nothing for {seconds} s ({})", kind.name()));
            }
        }
        self.undo.iter_mut().for_each(|(due, _)| *due = Instant::now());
    }
}

/// Who leads, and how many changes there were, if every node sees all others and says the same.
async fn whole(cluster: &Cluster) -> Option<(usize, u64)> {
    let asked = cluster.nodes.iter().map(|node| http::get(&node.admin, "/v1/status", None, PATIENCE));
    let mut said = BTreeSet::new();
    for answer in join_all(asked).await {
        said.insert(seen(&serde_json::from_slice(&answer.ok()?.body).ok()?)?);
    }
    let (leader, epoch) = said.pop_first().filter(|_| said.is_empty())?;
    Some((cluster.nodes.iter().position(|node| node.name == leader)?, epoch))
}

/// The same as one node's report tells it.
fn seen(report: &Value) -> Option<(String, u64)> {
    let members = report["members"].as_array()?;
    let node = members.iter().map(|member| &member["node"]).find(|node| node.is_object())?;
    let is_whole = node["state"] == "ready" && members.iter().all(|member| member["state"] == "up");
    let leader = node["leader"].as_str().filter(|_| is_whole)?;
    Some((leader.to_owned(), report["epoch"].as_u64()?))
}

/// Asks a node for a change that alters nothing, until it knows of one more than there were.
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
