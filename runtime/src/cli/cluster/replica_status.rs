//! Extracts replication state from node reports: pending hints, and the results of anti-entropy.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

/// Maximum number of members or pairs listed by name.
const LISTED_MAX: usize = 3;

/// Returns a string field of a report, or an empty string.
pub(super) fn str_field<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

/// Returns a numeric field of a report, or 0.
pub(super) fn u64_field(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap_or_default()
}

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

fn responding_members(members: &[Value]) -> impl Iterator<Item = &Value> {
    members.iter().filter(|member| member["node"].is_object())
}

pub(super) fn hint_backlogs(members: &[Value]) -> Vec<HintBacklog<'_>> {
    let mut backlogs: BTreeMap<&str, HintBacklog<'_>> = BTreeMap::new();
    for member in responding_members(members) {
        for (target, partitions) in member["node"]["kept_for"].as_object().into_iter().flatten() {
            let backlog = backlogs.entry(target).or_insert(HintBacklog { target, partitions: 0, holders: Vec::new() });
            backlog.holders.push(str_field(member, "name"));
            backlog.partitions = backlog.partitions.max(partitions.as_u64().unwrap_or_default());
        }
    }
    backlogs.into_values().collect()
}

/// Returns each pair of responding members, with the time since they were found equal, or `None` if their last
/// comparison did not find them equal.
pub(super) fn pairs(members: &[Value]) -> Vec<([&str; 2], Option<Duration>)> {
    let responding: Vec<&Value> = responding_members(members).collect();
    let pairs = responding
        .iter()
        .enumerate()
        .flat_map(|(at, one)| responding[at + 1..].iter().map(move |other| (*one, *other)));
    let equal_since = |by: &Value, with: &Value| by["node"]["equal_us"][str_field(with, "name")].as_u64();
    pairs
        .map(|(one, other)| {
            let ago = [equal_since(one, other), equal_since(other, one)].into_iter().flatten().min();
            ([str_field(one, "name"), str_field(other, "name")], ago.map(Duration::from_micros))
        })
        .collect()
}

/// Returns the longest time since any pair was found equal, and the pairs that were not.
pub(super) fn comparison_summary(members: &[Value]) -> (Option<Duration>, Vec<String>) {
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
pub(super) fn unresponsive_members(members: &[Value]) -> Vec<String> {
    let unresponsive = members.iter().filter(|member| !member["node"].is_object());
    unresponsive.map(|member| str_field(member, "name").to_owned()).collect()
}

/// Returns the total bytes sent for anti-entropy, and the total number of keys repaired.
pub(super) fn repair_totals(members: &[Value]) -> [u64; 2] {
    ["repair_bytes", "repair_keys"]
        .map(|key| responding_members(members).map(|member| u64_field(&member["node"], key)).sum())
}
