//! What nodes report of their copies: who has missed something, and who was found to hold the same.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

/// Members or pairs of them are named up to here.
const NAMED: usize = 3;

/// A text of a report.
pub(super) fn word<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

/// A number of a report.
pub(super) fn number(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap_or_default()
}

/// What is kept for a member that has missed writes.
#[derive(Debug, PartialEq)]
pub(super) struct Kept<'a> {
    pub(super) lacking: &'a str,
    /// In so many partitions, as the one says that keeps most.
    pub(super) partitions: u64,
    pub(super) keepers: Vec<&'a str>,
}

impl Kept<'_> {
    /// In a sentence.
    pub(super) fn words(&self) -> String {
        let Self { lacking, partitions, keepers } = self;
        format!("{lacking} has missed writes in {partitions} partitions; kept by {}", keepers.join(", "))
    }
}

/// The headline where some members did not tell, and all others are the same.
pub(super) fn equal_but_for(silent: &[String]) -> String {
    format!("EQUAL BUT FOR {}  which did not answer; all others hold the same", some(silent))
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

/// Each pair of members that tell, and how long ago the two were found to hold the same, if they were when compared last.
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

/// How long ago the pair was found the same that was so longest ago, and the pairs that were not.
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

/// The first few, and whether there are more.
pub(super) fn some(names: &[String]) -> String {
    let more = if names.len() > NAMED { " and others" } else { "" };
    format!("{}{more}", names.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", "))
}

/// Members that did not tell, and so are in no pair.
pub(super) fn silent(members: &[Value]) -> Vec<String> {
    let silent = members.iter().filter(|member| !member["node"].is_object());
    silent.map(|member| word(member, "name").to_owned()).collect()
}

/// Bytes that were sent to compare copies so far, and keys that one of two copies lacked.
pub(super) fn repaired(members: &[Value]) -> [u64; 2] {
    ["repair_bytes", "repair_keys"].map(|key| known(members).map(|member| number(&member["node"], key)).sum())
}
