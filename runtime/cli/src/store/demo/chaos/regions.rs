//! Faults between regions: isolates a region, cuts the link between two, and restarts nodes in an isolated one.
//!
//! These faults last long enough for the nodes to detect the partition and elect a leader, so a run has few of them.
//! The kinds and the regions therefore take turns, instead of being chosen at random.

use std::time::{Duration, Instant};

use rand::RngExt;

use super::super::proxy::Flow;
use super::super::regions::{Region, node_names};
use super::{Chaos, Kind, Undo};

const KINDS: [Kind; 3] = [Kind::Region, Kind::RegionRestart, Kind::RegionLink];
/// The time between two of these faults, in which the levels that need several regions can recover.
const PAUSE: Duration = Duration::from_secs(3);

impl Chaos<'_> {
    /// Returns whether a fault between regions is due, and it is the turn of this kind.
    pub(super) fn is_next_region_fault(&self, kind: Kind) -> bool {
        let is_enabled = |kind: &Kind| self.kinds.has(*kind) && kind.regions_min() <= self.cluster.regions.len();
        let next = KINDS.into_iter().filter(is_enabled).min_by_key(|kind| self.results.count(*kind));
        next == Some(kind) && Instant::now() >= self.next_region_fault
    }

    pub(super) fn isolate_region(&mut self) {
        let region = self.next_region(Kind::Region, 0);
        let time = self.random_duration(3_000, 5_000);
        self.isolate_for(&region, time);
    }

    pub(super) fn cut_region_link(&mut self) {
        let (left, right) = (self.next_region(Kind::RegionLink, 0), self.next_region(Kind::RegionLink, 1));
        let (flow, time) = (self.random_flow(), self.random_duration(3_000, 5_000));
        self.cluster.links.cut(&left.nodes, &right.nodes, flow);
        self.schedule_region_heal(&format!("{} from {}", describe(&left), describe(&right)), flow, time);
    }

    /// Isolates a region and kills its nodes: all of them, or in half of the turns only one. They restart early in the
    /// partition.
    pub(super) async fn restart_in_isolated_region(&mut self) -> anyhow::Result<()> {
        let region = self.next_region(Kind::RegionRestart, 0);
        let time = self.random_duration(5_000, 7_000);
        self.isolate_for(&region, time);
        let mut victims: Vec<usize> = region.nodes.iter().copied().filter(|node| self.is_up(*node)).collect();
        // Alternating alone would always give each of two regions the same variant.
        if matches!(self.results.count(Kind::RegionRestart) % 4, 1 | 2) && !victims.is_empty() {
            victims = vec![victims[self.rng.random_range(0..victims.len())]];
        }
        for victim in victims {
            self.cluster.nodes[victim].kill().await?;
            let down = self.random_duration(200, 1_000);
            (self.log_event)(&format!("kill -9 n{}, restart after {} ms", victim + 1, down.as_millis()));
            self.undo_in(down, Undo::Restart(victim));
        }
        Ok(())
    }

    /// Returns the region whose turn it is for this kind, or the one `offset` places after it. Each kind starts with
    /// another region.
    fn next_region(&self, kind: Kind, offset: usize) -> Region {
        let first = KINDS.iter().position(|each| *each == kind).expect("the kind is a fault between regions");
        let regions = &self.cluster.regions;
        regions[(first + self.results.count(kind) as usize + offset) % regions.len()].clone()
    }

    fn isolate_for(&mut self, region: &Region, time: Duration) {
        let flow = self.random_flow();
        self.cluster.links.isolate(&region.nodes, flow);
        self.schedule_region_heal(&format!("{} from all others", describe(region)), flow, time);
    }

    fn schedule_region_heal(&mut self, description: &str, flow: Flow, time: Duration) {
        self.next_region_fault = Instant::now() + time + PAUSE;
        self.schedule_heal(description, flow, time);
    }
}

fn describe(region: &Region) -> String {
    format!("{} ({})", region.name, node_names(&region.nodes))
}
