//! The debugger's view of the cluster: the status of each node and the links that are blocked.

use super::session::Session;
use crate::world::Event;
use quorate_core::Standing;
use quorate_core::types::id::NodeId;

impl Session {
    /// Returns a node's status in one word. It is `member` while the node runs as a full member.
    pub fn condition(&self, node: NodeId) -> &'static str {
        let Some(host) = self.world.hosts.all.get((node.0 as usize).wrapping_sub(1)) else { return "absent" };
        match host.running().map(|running| running.node.standing()) {
            None if !host.is_created => "absent",
            None => "down",
            Some(_) if host.paused_until.is_some() => "paused",
            Some(Standing::Starting) => "starting",
            Some(Standing::Founding) => "founding",
            Some(Standing::Returning) => "returning",
            Some(Standing::Joining) => "joining",
            Some(Standing::Member) => "member",
            Some(Standing::Blank(_)) => "blank",
        }
    }

    /// Returns the directed links on which no messages pass.
    pub fn cuts(&self) -> Vec<(NodeId, NodeId)> {
        let network = &self.world.hosts.network;
        let nodes = || 0..self.nodes();
        let links = nodes().flat_map(|from| nodes().map(move |to| (from, to)));
        let is_cut = |(from, to): &(u32, u32)| network.impairments.cut(network.link(*from, *to)).is_some();
        links.filter(is_cut).map(|(from, to)| (NodeId(from + 1), NodeId(to + 1))).collect()
    }

    /// Returns whether the next event may change the result of [`Self::cuts`], which is expensive to compute for a
    /// large cluster.
    pub fn is_fault_next(&self) -> bool {
        let next = self.world.cx.queue.peek();
        next.is_some_and(|(_, event)| {
            matches!(event, Event::Begin { .. } | Event::Finish { .. } | Event::Flap { .. } | Event::Heal)
        })
    }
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
    fn what_is_lost_is_lost_where_nothing_passes() {
        let (mut session, mut lost, mut answered) = (session("read-writes-back"), 0, 0);
        while let Some(told) = session.tell_next() {
            for deed in &told.deeds {
                answered += u32::from(deed.op.is_some() && deed.words.starts_with("answers"));
                if let Some(message) = deed.message.as_ref().filter(|_| deed.is_lost) {
                    assert!(session.cuts().contains(&(message.from, message.to)), "{message}");
                    lost += 1;
                }
            }
        }
        assert!(
            lost > 0 && session.cuts().is_empty(),
            "messages are lost during the run, and all links are healed at its end"
        );
        assert_eq!(answered as usize, session.report().history.len(), "each operation is answered once");
    }

    #[test]
    fn a_power_loss_takes_every_node_down_for_a_while() {
        let mut session = session("dots-outlive-a-power-loss");
        let conditions = |session: &Session| [1, 2, 3].map(|node| session.condition(NodeId(node)));
        let mut seen = vec![conditions(&session)];
        while session.step() {
            let now = conditions(&session);
            if seen.last() != Some(&now) {
                seen.push(now);
            }
        }
        let down = seen.iter().position(|all| *all == ["down"; 3]).expect("all nodes are down at once");
        assert!(seen[..down].contains(&["member"; 3]) && seen.last() == Some(&["member"; 3]), "{seen:?}");
        assert_eq!(session.condition(NodeId(4)), "absent");
    }
}
