//! The part of `can-stop` that needs the reports of several members.

use super::host::failures_without_host;
use super::survey::{Link, Survey};
use crate::cluster::ClusterState;
use crate::cluster::availability::WriteLimits;
use crate::types::id::NodeId;
use alloc::format;
use alloc::string::String;

/// Describes what would fail without the `stopping` members, for a member that does not reach all others. The node that
/// is asked to stop cannot see a cut link between two of its peers. The first of `reports` is its own.
pub fn failures_across_cut_links(
    state: &ClusterState,
    stopping: &[NodeId],
    reports: &[Survey],
    chain_members_min: u8,
) -> Option<String> {
    let (asked, others) = reports.split_first()?;
    let is_up = |report: &Survey, id| report.member_with_id(id).is_some_and(|member| member.link == Link::Up);
    let limits = WriteLimits { chain_members_min, ..WriteLimits::default() };

    others.iter().find_map(|report| {
        let remains = |id| is_up(asked, id) && !stopping.contains(&id);
        report.member(&report.seen_by).filter(|member| member.is_serving() && remains(member.id))?;
        let cut = report.members.iter().find(|member| remains(member.id) && member.link != Link::Up)?;
        let failures = failures_without_host(state, stopping, |id| remains(id) && is_up(report, id), &limits);
        let name = &report.seen_by;
        (!failures.is_empty())
            .then(|| format!("{name} does not reach {}; on {name}, {}", cut.name, failures.join("; ")))
    })
}
