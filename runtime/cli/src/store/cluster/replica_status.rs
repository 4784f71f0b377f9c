//! Extracts replication state from node reports: pending hints, and the results of anti-entropy.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_server::internal::status::{MemberStatus, NodeDetails};

use crate::shared::console::Console;
use crate::shared::exit::Exit;
use crate::store::error_reply::printable;

/// Maximum number of members or pairs listed by name.
const LISTED_MAX: usize = 3;

/// The hints held for one member that has missed writes.
#[derive(Debug, PartialEq)]
pub(super) struct HintBacklog<'a> {
    pub(super) target: &'a str,
    /// The number of affected partitions, according to the hint holder with the most.
    pub(super) partitions: u64,
    pub(super) holders: Vec<&'a str>,
}

impl HintBacklog<'_> {
    /// Describes the backlog in one sentence.
    pub(super) fn describe(&self) -> String {
        let Self { target, partitions, holders } = self;
        format!("{target} has missed writes in {partitions} partitions; hints held by {}", holders.join(", "))
    }
}

/// Returns the headline for the case that some members did not respond and all others are equal.
pub(super) fn equal_except_unresponsive(unresponsive: &[String]) -> String {
    format!(
        "EQUAL BUT FOR {}  which did not respond; all other members have identical data",
        abbreviate_list(unresponsive)
    )
}

fn responding_members(members: &[MemberStatus]) -> impl Iterator<Item = (&str, &NodeDetails)> {
    members.iter().filter_map(|member| Some((member.name.as_str(), member.node.as_ref()?)))
}

pub(super) fn hint_backlogs(members: &[MemberStatus]) -> Vec<HintBacklog<'_>> {
    let mut backlogs: BTreeMap<&str, HintBacklog<'_>> = BTreeMap::new();
    for (name, node) in responding_members(members) {
        for (target, &partitions) in &node.hinted_partitions {
            let backlog = backlogs.entry(target).or_insert(HintBacklog { target, partitions: 0, holders: Vec::new() });
            backlog.holders.push(name);
            backlog.partitions = backlog.partitions.max(partitions);
        }
    }
    backlogs.into_values().collect()
}

/// Returns each pair of responding members, with the time since they were found equal, or `None` if their last
/// comparison did not find them equal.
pub(super) fn pairs(members: &[MemberStatus]) -> Vec<([&str; 2], Option<Duration>)> {
    let responding: Vec<_> = responding_members(members).collect();
    let pairs = responding
        .iter()
        .enumerate()
        .flat_map(|(at, one)| responding[at + 1..].iter().map(move |other| (*one, *other)));
    pairs
        .map(|((one, one_node), (other, other_node))| {
            let ago = [one_node.equal_us.get(other), other_node.equal_us.get(one)].into_iter().flatten().min();
            ([one, other], ago.copied().map(Duration::from_micros))
        })
        .collect()
}

/// Returns the longest time since any pair was found equal, and the pairs that were not.
pub(super) fn comparison_summary(members: &[MemberStatus]) -> (Option<Duration>, Vec<String>) {
    let (mut oldest, mut differ) = (None, Vec::new());
    for ([one, other], ago) in pairs(members) {
        match ago {
            Some(ago) => oldest = oldest.max(Some(ago)),
            None => differ.push(format!("{one} and {other}")),
        }
    }
    (oldest, differ)
}

/// Lists the first few names, and says if there are more.
pub(super) fn abbreviate_list(names: &[String]) -> String {
    let more = if names.len() > LISTED_MAX { " and others" } else { "" };
    format!("{}{more}", names.iter().take(LISTED_MAX).cloned().collect::<Vec<_>>().join(", "))
}

/// Returns the members that did not respond, which are therefore in no pair.
pub(super) fn unresponsive_members(members: &[MemberStatus]) -> Vec<String> {
    let unresponsive = members.iter().filter(|member| member.node.is_none());
    unresponsive.map(|member| member.name.clone()).collect()
}

/// Warns if some members did not respond, so that the output lacks their `items`. Returns the exit code.
pub(super) fn check_all_responded(console: &Console, members: &[MemberStatus], items: &str) -> Exit {
    let unresponsive = unresponsive_members(members);
    if unresponsive.is_empty() {
        return Exit::Ok;
    }
    let names = printable(&abbreviate_list(&unresponsive));
    let text = format!("the output lacks the {items} of {names}, which did not respond; see: quorate cluster status");
    console.print_diagnostic("warning", text);
    Exit::Temporary
}

/// Returns the total bytes sent for anti-entropy, and the total number of keys repaired.
pub(super) fn repair_totals(members: &[MemberStatus]) -> [u64; 2] {
    let nodes = || responding_members(members).map(|(_, node)| node);
    [nodes().map(|node| node.repair_bytes).sum(), nodes().map(|node| node.repair_keys).sum()]
}
