//! Extracts replication state from node reports: pending hints, and the results of anti-entropy.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

/// Maximum number of members or pairs listed by name.
const NAMED: usize = 3;

/// Returns a string field of a report, or an empty string.
pub(super) fn word<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

/// Returns a numeric field of a report, or 0.
pub(super) fn number(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap_or_default()
}

/// The hints held for one member that has missed writes.
#[derive(Debug, PartialEq)]
pub(super) struct Kept<'a> {
    pub(super) lacking: &'a str,
    /// The number of affected partitions, according to the hint holder with the most.
    pub(super) partitions: u64,
    pub(super) keepers: Vec<&'a str>,
}

impl Kept<'_> {
    /// Describes the backlog in one sentence.
    pub(super) fn words(&self) -> String {
        let Self { lacking, partitions, keepers } = self;
        format!("{lacking} has missed writes in {partitions} partitions; hints held by {}", keepers.join(", "))
    }
}

/// Returns the headline for the case that some members did not respond and all others are equal.
pub(super) fn equal_but_for(silent: &[String]) -> String {
    format!("EQUAL BUT FOR {}  which did not respond; all other members have identical data", some(silent))
}

fn known(members: &[Value]) -> impl Iterator<Item = &Value> {
    members.iter().filter(|member| member["node"].is_object())
}

pub(super) fn kept(members: &[Value]) -> Vec<Kept<'_>> {
    let mut kept: BTreeMap<&str, Kept<'_>> = BTreeMap::new();
    for member in known(members) {
        for (lacking, partitions) in member["node"]["kept_for"].as_object().into_iter().flatten() {
            let of = kept.entry(lacking).or_insert(Kept { lacking, partitions: 0, keepers: Vec::new() });
            of.keepers.push(word(member, "name"));
            of.partitions = of.partitions.max(partitions.as_u64().unwrap_or_default());
        }
    }
    kept.into_values().collect()
}

/// Returns each pair of responding members, with the time since they were found equal, or `None` if their last
/// comparison did not find them equal.
pub(super) fn pairs(members: &[Value]) -> Vec<([&str; 2], Option<Duration>)> {
    let told: Vec<&Value> = known(members).collect();
    let pairs = told.iter().enumerate().flat_map(|(at, one)| told[at + 1..].iter().map(move |other| (*one, *other)));
    let found = |by: &Value, with: &Value| by["node"]["equal_us"][word(with, "name")].as_u64();
    pairs
        .map(|(one, other)| {
            let ago = [found(one, other), found(other, one)].into_iter().flatten().min();
            ([word(one, "name"), word(other, "name")], ago.map(Duration::from_micros))
        })
        .collect()
}

/// Returns the longest time since any pair was found equal, and the pairs that were not.
pub(super) fn compared(members: &[Value]) -> (Option<Duration>, Vec<String>) {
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
pub(super) fn some(names: &[String]) -> String {
    let more = if names.len() > NAMED { " and others" } else { "" };
    format!("{}{more}", names.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", "))
}

/// Returns the members that did not respond, which are therefore in no pair.
pub(super) fn silent(members: &[Value]) -> Vec<String> {
    let silent = members.iter().filter(|member| !member["node"].is_object());
    silent.map(|member| word(member, "name").to_owned()).collect()
}

/// Returns the total bytes sent for anti-entropy, and the total number of keys repaired.
pub(super) fn repaired(members: &[Value]) -> [u64; 2] {
    ["repair_bytes", "repair_keys"].map(|key| known(members).map(|member| number(&member["node"], key)).sum())
}
