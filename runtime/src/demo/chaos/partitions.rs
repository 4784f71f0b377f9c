//! Network partition faults: chooses which links are blocked, how, and for how long.

use rand::RngExt;

use super::super::proxy::Flow;
use super::{Chaos, Kind, Undo, names};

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
                format!("{} from {}", names(&left), names(&right))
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
        self.schedule_heal(&description, flow, 100);
    }

    /// Isolates the regions in turn, each for long enough to observe its availability after it has detected the
    /// partition.
    pub(super) fn isolate_region(&mut self) {
        let region = self.results.count(Kind::Region) as usize % self.cluster.regions.len();
        let inside = self.cluster.regions[region].clone();
        let outside: Vec<usize> = (0..self.cluster.nodes.len()).filter(|node| !inside.contains(node)).collect();
        let flow = self.random_flow();
        self.cluster.links.cut(&inside, &outside, flow);
        self.schedule_heal(&format!("region{} ({}) from all others", region + 1, names(&inside)), flow, 2_000);
    }

    fn random_flow(&mut self) -> Flow {
        if self.rng.random_range(0..3) == 0 { Flow::Severed } else { Flow::Stalled }
    }

    fn schedule_heal(&mut self, description: &str, flow: Flow, after_ms_min: u64) {
        let time = self.random_duration(after_ms_min, 3_000);
        (self.log_event)(&format!("partition: block {description} ({flow:?}) for {} ms", time.as_millis()));
        self.undo_in(time, Undo::Heal);
    }
}
