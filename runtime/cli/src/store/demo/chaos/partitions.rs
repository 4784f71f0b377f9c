//! Network partition faults: chooses which links are blocked, how, and for how long.

use std::time::Duration;

use rand::RngExt;

use super::super::proxy::Flow;
use super::super::regions::node_names;
use super::{Chaos, Undo};

impl Chaos<'_> {
    pub(super) fn partition(&mut self) {
        let nodes = self.cluster.nodes.len();
        let isolated = self.rng.random_range(0..nodes);
        let flow = self.random_flow();
        let others: Vec<usize> = (0..nodes).filter(|node| *node != isolated).collect();
        let description = match self.rng.random_range(0..if nodes > 3 { 6 } else { 4 }) {
            4.. => {
                // Split into two groups of at least two nodes each.
                let first = self.rng.random_range(0..nodes);
                let size = self.rng.random_range(2..=nodes - 2);
                let (left, right): (Vec<_>, Vec<_>) = (0..nodes).partition(|node| (node + first) % nodes < size);
                self.cluster.links.cut(&left, &right, flow);
                format!("{} from {}", node_names(&left), node_names(&right))
            }
            0 => {
                let other = others[self.rng.random_range(0..others.len())];
                self.cluster.links.cut(&[isolated], &[other], flow);
                format!("n{}|n{}", isolated + 1, other + 1)
            }
            1 => {
                others.iter().for_each(|other| self.cluster.links.set(isolated, *other, flow));
                format!("all traffic from n{}", isolated + 1)
            }
            2 => {
                others.iter().for_each(|other| self.cluster.links.set(*other, isolated, flow));
                format!("all traffic to n{}", isolated + 1)
            }
            _ => {
                self.cluster.links.cut(&[isolated], &others, flow);
                format!("n{} from all others", isolated + 1)
            }
        };
        let time = self.random_duration(100, 3_000);
        self.schedule_heal(&description, flow, time);
    }

    pub(super) fn random_flow(&mut self) -> Flow {
        if self.rng.random_range(0..3) == 0 { Flow::Severed } else { Flow::Stalled }
    }

    pub(super) fn schedule_heal(&mut self, description: &str, flow: Flow, time: Duration) {
        (self.log_event)(&format!("partition: block {description} ({flow:?}) for {} ms", time.as_millis()));
        self.undo_in(time, Undo::Heal);
    }
}
