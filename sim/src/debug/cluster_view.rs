//! The debugger's view of the cluster: the status of each node and the links that are blocked.

use super::session::Session;
use crate::world::Event;
use quorate_core::IdentityStatus;
use quorate_core::types::id::NodeId;

use crate::keys::KeyInfo;

/// The number of keys in the summary of a node.
const KEYS_LISTED_MAX: usize = 10;

impl Session {
    /// Returns a node's status in one word. It is `member` while the node runs as a full member.
    pub fn node_status(&self, node: NodeId) -> &'static str {
        let Some(host) = self.world.hosts.all.get((node.0 as usize).wrapping_sub(1)) else { return "absent" };
        match host.running().map(|running| running.node.standing()) {
            None if !host.is_created => "absent",
            None => "down",
            Some(_) if host.paused_until.is_some() => "paused",
            Some(IdentityStatus::Starting) => "starting",
            Some(IdentityStatus::Bootstrapping) => "founding",
            Some(IdentityStatus::Returning) => "returning",
            Some(IdentityStatus::Joining) => "joining",
            Some(IdentityStatus::Finalizing) => "finalizing",
            Some(IdentityStatus::Member) => "member",
            Some(IdentityStatus::Blank(_)) => "blank",
        }
    }

    /// Returns the directed links on which no messages pass.
    pub fn blocked_links(&self) -> Vec<(NodeId, NodeId)> {
        let network = &self.world.hosts.network;
        let nodes = || 0..self.nodes();
        let links = nodes().flat_map(|from| nodes().map(move |to| (from, to)));
        let is_blocked =
            |(from, to): &(u32, u32)| network.impairments.blocking_fault(network.link(*from, *to)).is_some();
        links.filter(is_blocked).map(|(from, to)| (NodeId(from + 1), NodeId(to + 1))).collect()
    }

    /// Returns whether the next event may change the result of [`Self::blocked_links`], which is expensive to compute for a
    /// large cluster.
    pub fn is_fault_next(&self) -> bool {
        let next = self.world.cx.queue.peek();
        next.is_some_and(|(_, event)| {
            matches!(event, Event::FaultBegins { .. } | Event::FaultEnds { .. } | Event::Flap { .. } | Event::Heal)
        })
    }
}

/// Describes a node in a few lines: its status, its Raft state, its backlogs and its replicas of the plan's keys.
pub fn summarize_node(session: &Session, id: NodeId) -> String {
    let status = format!("status      {}\n", session.node_status(id));
    let host = session.world.hosts.all.get((id.0 as usize).wrapping_sub(1));
    let Some(node) = host.and_then(|host| host.running()).map(|running| &running.node) else { return status };
    let (Some(cluster), Some(sender), (term, leader)) = (node.cluster(), node.sender(), node.leader()) else {
        return status;
    };
    let list = |items: Vec<String>| if items.is_empty() { "none".to_owned() } else { items.join(", ") };
    let hints = node.hints().into_iter().map(|(target, partitions)| format!("{partitions} partitions for {target}"));
    let mut lines = vec![
        format!("identity    boot {}, log position {}", sender.boot.0, sender.position.0),
        format!(
            "cluster     epoch {}, version {}, {} members",
            cluster.epoch().0,
            cluster.version(),
            cluster.members_len()
        ),
        format!("raft        term {}, leader {}", term.0, list(leader.iter().map(NodeId::to_string).collect())),
        format!("requests    {} in flight", node.in_flight()),
        format!("hints       {}", list(hints.collect())),
        format!(
            "partitions  {} rebuilding, {} damaged",
            node.rebuilding_partitions(),
            node.damaged_partitions().count()
        ),
    ];
    let keys = &session.world.cx.keys;
    let record = |info: &KeyInfo| host?.tree().record(&info.row());
    let held: Vec<_> = keys.iter().filter_map(|info| Some((&info.name, record(info)?.summary().newest()))).collect();
    lines.extend(
        held.iter().take(KEYS_LISTED_MAX).map(|(name, version)| format!("key         {name:.40} at {version}")),
    );
    lines.extend(
        (held.len() > KEYS_LISTED_MAX).then(|| format!("            and {} more keys", held.len() - KEYS_LISTED_MAX)),
    );
    status + &lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_traces::PlanTrace;
    use std::path::Path;

    fn session(name: &str) -> Session {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../traces/corpus");
        let trace = PlanTrace::load(&folder.join(format!("{name}.trace.jsonl"))).expect("the trace is in the corpus");
        Session::new(&trace.plan).expect("the plan is valid")
    }

    #[test]
    fn messages_are_lost_only_on_blocked_links() {
        let (mut session, mut lost, mut answered) = (session("read-writes-back"), 0, 0);
        while let Some(report) = session.step_with_report() {
            for action in &report.deeds {
                answered += u32::from(action.op.is_some() && action.words.starts_with("answers"));
                if let Some(message) = action.message.as_ref().filter(|_| action.is_lost) {
                    assert!(session.blocked_links().contains(&(message.from, message.to)), "{message}");
                    lost += 1;
                }
            }
        }
        assert!(
            lost > 0 && session.blocked_links().is_empty(),
            "messages are lost during the run, and all links are healed at its end"
        );
        assert_eq!(answered as usize, session.report().history.len(), "each operation is answered once");
    }

    #[test]
    fn power_loss_takes_all_nodes_down_temporarily() {
        let mut session = session("dots-outlive-a-power-loss");
        let statuses = |session: &Session| [1, 2, 3].map(|node| session.node_status(NodeId(node)));
        let mut seen = vec![statuses(&session)];
        while session.step() {
            let now = statuses(&session);
            if seen.last() != Some(&now) {
                seen.push(now);
            }
        }
        let down = seen.iter().position(|all| *all == ["down"; 3]).expect("all nodes are down at once");
        assert!(seen[..down].contains(&["member"; 3]) && seen.last() == Some(&["member"; 3]), "{seen:?}");
        assert_eq!(session.node_status(NodeId(4)), "absent");
    }
}
