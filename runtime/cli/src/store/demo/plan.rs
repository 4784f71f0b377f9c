//! Derives the cluster layout, the faults and the protocols from the flags, and rejects those that do not fit together.

use std::time::Duration;

use super::Demo;
use super::chaos::{Kind, Kinds, find_libfaketime};
use super::cluster::Layout;
use super::keyspaces::Keyspaces;
use super::transport::Protocol;
use crate::shared::console::Console;
use crate::shared::exit::Failure;
use crate::shared::units::format_duration;

/// The default number of replicas in a region that has as many nodes.
const REPLICAS_PER_REGION: usize = 3;
/// The default round trip between regions, about that between Europe and North America.
const DELAY_DEFAULT: Duration = Duration::from_millis(80);
/// The longest round trip for which the server's default timeouts are designed.
const DELAY_SUPPORTED_MAX: Duration = Duration::from_millis(300);
/// The longest round trip that the demo accepts. An election then still fits in the default election timeout.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// What a demo runs.
pub(super) struct Plan {
    pub(super) layout: Layout,
    pub(super) kinds: Kinds,
    pub(super) protocols: Vec<Protocol>,
}

impl Demo {
    pub(super) fn plan(&self, console: &Console) -> Result<Plan, Failure> {
        let regions = self.regions.assign(self.nodes.map(usize::from)).map_err(Failure::usage)?;
        let nodes: usize = regions.iter().map(|region| region.nodes.len()).sum();
        let delay = self.region_delay(console, regions.len())?;
        let kinds = self.fault_kinds(console, nodes, regions.len())?;
        let default_replicas: Vec<(String, usize)> =
            regions.iter().map(|region| (region.name.clone(), region.nodes.len().min(REPLICAS_PER_REGION))).collect();
        let chosen_rf = if self.scenario.is_some() { Some(nodes) } else { self.rf.map(usize::from) };
        let rf = chosen_rf.unwrap_or(default_replicas.iter().map(|(_, count)| count).sum()).min(nodes);
        let quorum = if self.scenario.is_some() { 1 } else { rf / 2 + 1 };
        let has_regions = regions.len() > 1;
        let layout = Layout {
            nodes,
            delay,
            rf,
            replicas_per_region: if has_regions && chosen_rf.is_none() { default_replicas } else { Vec::new() },
            r: quorum,
            w: quorum,
            // With fewer replicas than regions, some region has no replica of a key.
            keyspaces: Keyspaces { default_mode: self.default_mode, has_local: has_regions && rf >= regions.len() },
            regions,
            non_atomic_multi: self.non_atomic_multi,
            clock: find_libfaketime().filter(|_| self.chaos && kinds.has(Kind::Clock)),
            tls: self.tls,
        };
        Ok(Plan { layout, kinds, protocols: self.protocols()? })
    }

    /// Returns the round trip between regions.
    fn region_delay(&self, console: &Console, regions: usize) -> Result<Duration, Failure> {
        let Some(delay) = self.delay else { return Ok(if regions > 1 { DELAY_DEFAULT } else { Duration::ZERO }) };
        if regions == 1 {
            return Err(Failure::usage("--delay applies between regions, and there is only one; add --regions 3"));
        }
        if delay > DELAY_MAX {
            let [delay, limit] = [delay, DELAY_MAX].map(format_duration);
            return Err(Failure::usage(format!("--delay is {delay}, but the round trip can be at most {limit}")));
        }
        if delay > DELAY_SUPPORTED_MAX {
            let limit = format_duration(DELAY_SUPPORTED_MAX);
            let warning = format!("the default timeouts cover round trips up to {limit}; requests may time out");
            console.print_diagnostic("warning", warning);
        }
        Ok(delay)
    }

    /// Returns the selected kinds of faults that this machine supports.
    fn fault_kinds(&self, console: &Console, nodes: usize, regions: usize) -> Result<Kinds, Failure> {
        let mut kinds = self.faults.clone();
        let unavailable = if self.chaos { kinds.remove_unsupported() } else { Vec::new() };
        for (kind, reason) in unavailable {
            console.note(format!("skipping {} ({reason})", kind.plural_label()));
        }
        if kinds.is_sequential() && (!self.chaos || nodes < 3) {
            return Err(Failure::usage(
                "leader faults need --chaos and enough nodes to elect another leader: -n 3 or more",
            ));
        }
        if let Some(needed) = kinds.iter().map(Kind::regions_min).min().filter(|needed| *needed > regions) {
            let amount = if needed == 2 { "one region" } else { "two regions" };
            return Err(Failure::usage(format!("{kinds} faults need more than {amount}: --regions {needed} or more")));
        }
        if self.kills.is_some_and(|kills| kills > 0) && !kinds.is_sequential() && !kinds.has(Kind::Kill) {
            console.print_diagnostic(
                "warning",
                "--kills is never reached, because --faults has no kill; stop with Ctrl-C",
            );
        }
        if self.chaos && self.rate == 0 {
            console.print_diagnostic("warning", "--rate 0 does not stop the load; using 1 operation per second");
        }
        Ok(kinds)
    }

    /// Returns the protocols of the load, each once.
    fn protocols(&self) -> Result<Vec<Protocol>, Failure> {
        let is_selected = |protocol: &Protocol| match self.protocols[..] {
            [] => *protocol == Protocol::Resp || (self.tls && self.scenario.is_none()),
            _ => self.protocols.contains(protocol),
        };
        let protocols: Vec<Protocol> = Protocol::ALL.into_iter().filter(is_selected).collect();
        if protocols.len() > self.clients as usize {
            return Err(Failure::usage(format!(
                "{0} protocols need at least {0} clients; raise --clients, or choose fewer with --protocols",
                protocols.len()
            )));
        }
        Ok(protocols)
    }
}
