//! The failure domains of a run's machines: assigned in turn, or listed in the plan.

use quorate_core::types::config::Member;
use quorate_core::types::id::NodeId;
use quorate_traces::{Cluster, LayoutPlan, MemberPlan, Plan};

use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Machines are identified by their zero-based index.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Layout {
    regions: u32,
    racks: u32,
    #[serde(with = "crate::as_json")]
    plan: Arc<Option<LayoutPlan>>,
}

impl Layout {
    /// Checks that [`Self::of`] can be used for a plan.
    pub(crate) fn check(plan: &Plan) -> Result<(), String> {
        let cluster = &plan.shape.cluster;
        let Some(LayoutPlan { regions, members, .. }) = &plan.layout else { return Ok(()) };
        let rules = [
            (regions.len() == cluster.regions as usize, "layout.regions must have one name per region"),
            (members.len() >= cluster.machines() as usize, "layout.members must have an entry for each node"),
            (members.iter().all(|it| it.region < cluster.regions), "a member's region is not in layout.regions"),
            (plan.operator.is_empty(), "a plan with a layout cannot have operator steps"),
        ];
        rules.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, problem)| Err((*problem).to_owned()))
    }

    pub(crate) fn of(plan: &Plan) -> Self {
        Self::new(&plan.shape.cluster, plan.layout.clone())
    }

    pub(crate) fn new(cluster: &Cluster, layout: Option<LayoutPlan>) -> Self {
        Self { plan: Arc::new(layout), ..Self::in_turn(cluster.racks, cluster.regions) }
    }

    pub(crate) fn in_turn(racks: u32, regions: u32) -> Self {
        Self { regions, racks, plan: Arc::default() }
    }

    /// Returns whether the plan lists the machines.
    pub(crate) fn is_listed(&self) -> bool {
        self.plan.is_some()
    }

    fn listed(&self, node: u32) -> Option<&MemberPlan> {
        Option::as_ref(&self.plan).map(|plan| &plan.members[node as usize])
    }

    pub(crate) fn regions(&self) -> u32 {
        self.regions.max(1)
    }

    pub(crate) fn region(&self, node: u32) -> u32 {
        self.listed(node).map_or(node % self.regions(), |member| member.region)
    }

    pub(crate) fn region_name(&self, region: u32) -> String {
        let name = Option::as_ref(&self.plan).and_then(|plan| plan.regions.get(region as usize));
        name.cloned().unwrap_or_else(|| region.to_string())
    }

    /// Returns the number of a machine's rack. A listed rack has the index of its first machine.
    pub(crate) fn rack(&self, node: u32) -> u32 {
        let domain = |node| self.listed(node).map(|it| (it.region, &it.zone, &it.rack));
        match *self.plan {
            Some(_) => (0..node).find(|&other| domain(other) == domain(node)).unwrap_or(node),
            None => node % self.racks.max(1),
        }
    }

    /// Returns a number for each of a machine's region, zone and rack, which the machines of that domain share.
    pub(crate) fn domains(&self, node: usize) -> [u32; 3] {
        let node = node as u32;
        let zone_of = |node| (self.region(node), self.listed(node).map(|it| &it.zone));
        let zone = (0..node).find(|&other| zone_of(other) == zone_of(node)).unwrap_or(node);
        [self.region(node), zone, self.rack(node) * self.regions() + self.region(node)]
    }

    /// Returns a machine of `set` in whose place one of `others` would share its domains with fewer of the rest.
    pub(crate) fn crowded(&self, set: &[usize], others: &[usize], keeps_regions: bool) -> Option<usize> {
        let taken: Vec<[u32; 3]> = set.iter().map(|&node| self.domains(node)).collect();
        let company = |own: [u32; 3], without: usize| {
            [0, 1, 2].map(|level| (0..set.len()).filter(|&at| at != without && taken[at][level] == own[level]).count())
        };
        others.iter().filter(|other| !set.contains(other)).find_map(|&other| {
            let spare = self.domains(other);
            let mut allowed = (0..set.len()).filter(|&at| !keeps_regions || taken[at][0] == spare[0]);
            allowed.find(|&at| company(spare, at) < company(taken[at], at)).map(|at| set[at])
        })
    }

    /// Returns whether a domain would get a majority of `set` that it lacks, if `to` took the place of `from`.
    pub(crate) fn gains_majority(&self, set: &[usize], from: usize, to: usize) -> bool {
        let paths: Vec<[u32; 3]> = set.iter().map(|&node| self.domains(node)).collect();
        gains_majority(&paths, &self.domains(from), &self.domains(to))
    }

    /// Returns the extra latency between the regions of two machines, which is at most `penalty_max`.
    pub(crate) fn region_penalty(&self, from: u32, to: u32, penalty_max: u64) -> u64 {
        let regions = (self.region(from), self.region(to));
        if regions.0 == regions.1 {
            return 0;
        }
        let pairs = self.plan.iter().flat_map(|plan| &plan.penalties);
        pairs.filter(|&&(a, b, _)| regions == (a, b) || regions == (b, a)).fold(penalty_max, |min, it| min.min(it.2))
    }

    /// Returns the member record of a machine.
    pub(crate) fn member(&self, node: u32) -> Member {
        let region = self.region(node);
        let (zone, rack) = match self.listed(node) {
            Some(member) => (member.zone.clone(), member.rack.clone()),
            None => (format!("z{region}"), format!("r{}", self.rack(node))),
        };
        Member { id: NodeId(node + 1), region: self.region_name(region), zone, rack }
    }
}

/// Like [`Layout::gains_majority`], given the region, zone and rack of each machine.
pub(crate) fn gains_majority<T: PartialEq>(set: &[[T; 3]], from: &[T; 3], to: &[T; 3]) -> bool {
    let gains = |depth: usize| {
        let before = set.iter().filter(|path| path[..depth] == to[..depth]).count();
        let after = before + usize::from(from[..depth] != to[..depth]);
        2 * before <= set.len() && 2 * after > set.len()
    };
    set.len() > 1 && (1..=3).any(gains)
}
