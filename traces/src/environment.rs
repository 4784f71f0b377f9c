//! The parts of a plan that describe a real cluster or an experiment.

use serde::{Deserialize, Serialize};

/// The failure domains of the machines. Without it, machines are assigned to regions and racks in turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LayoutPlan {
    /// The names of the regions. Faults and keyspaces refer to a region by its position here.
    pub regions: Vec<String>,
    /// One entry per machine, in order of node ID.
    pub members: Vec<MemberPlan>,
    /// Pairs of regions whose extra latency is below the network's `region_penalty`, each with that latency.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub penalties: Vec<(u32, u32, u64)>,
}

/// One member of a [`LayoutPlan`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberPlan {
    /// Its name in the real cluster.
    pub name: String,
    /// The position of its region.
    pub region: u32,
    /// Its zone.
    pub zone: String,
    /// Its rack.
    pub rack: String,
}

/// The settings of a run that is measured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExperimentPlan {
    /// The extra delays of messages until the faults heal.
    pub delays: MessageDelays,
    /// How long a client pauses after each operation. The clients take these values in turn.
    pub think_times: Vec<u64>,
    /// The time for which a client repeats a request on other nodes. Without it, a client asks only its own node, once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover_time: Option<u64>,
    /// Whether the hardware may be too slow for the workload or the timeouts. A bound on performance then does not end the
    /// run, and the final checks get fast disks and a long timeout.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allows_overload: bool,
}

/// The extra delay of each class of messages between a coordinator and a replica. Each message draws its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MessageDelays {
    /// Write requests.
    pub write: Quantiles,
    /// Their acknowledgements.
    pub ack: Quantiles,
    /// Read requests.
    pub read: Quantiles,
    /// Their responses.
    pub response: Quantiles,
}

/// A distribution of delays: probabilities in parts per million, in increasing order, each with its quantile. Values in
/// between are interpolated. An empty list means no delay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quantiles(pub Vec<(u32, u32)>);

impl Quantiles {
    /// Returns the delay that `per_million` of all delays are below.
    pub fn at(&self, per_million: u32) -> u64 {
        let (below, above) = self.0.split_at(self.0.partition_point(|&(share, _)| share <= per_million));
        match (below.last(), above.first()) {
            (Some(&(from, low)), Some(&(to, high))) if (from..to).contains(&per_million) => {
                u64::from(low)
                    + u64::from(high.saturating_sub(low)) * u64::from(per_million - from) / u64::from(to - from)
            }
            (Some(&(_, delay)), _) | (None, Some(&(_, delay))) => delay.into(),
            (None, None) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated_and_clamped() {
        let quantiles = Quantiles(vec![(100, 10), (300, 30), (900, 630)]);
        assert_eq!([0, 100, 200, 600, 999_999].map(|share| quantiles.at(share)), [10, 10, 20, 330, 630]);
        assert_eq!(Quantiles::default().at(5), 0);
    }
}
