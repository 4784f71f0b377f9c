//! Checks the keys of each level against the model that the level promises.
//!
//! | level | model |
//! |---|---|
//! | `one` | Every value that was read was written, and the final read is as new as every acknowledged write. |
//! | `local_quorum` | The same. Also, no read is older than a version that an earlier operation in its region returned. |
//! | `quorum`, `each_quorum` | The same across all regions, and a later write wins over an earlier one. |
//! | `chain` | Linearizability. |
//!
//! A write at `one` or `local_quorum` may exist on a single disk. If a disk was corrupted, the final reads of these
//! levels are therefore not checked, nor is the order of local reads in that disk's region.

use std::collections::HashMap;

use quorate_checker::{History, KeyId, Kind, Operation, Outcome, Verdict};

use super::super::FINAL_READER;
use super::super::keyspaces::Keyspaces;
use super::super::regions::Region;
use super::super::verify::{check_linearizable, find_hidden_writes, find_lost_writes, find_stale_reads};
use super::Level;

/// The result of checking one level.
#[derive(Debug)]
pub(super) struct LevelCheck {
    /// A short description of what was checked.
    pub(super) model: &'static str,
    pub(super) verdict: Verdict,
    pub(super) findings: Vec<String>,
}

/// Returns the name of a client in the history, from which the check learns its region.
pub(super) fn client_name(region: &str, number: u64) -> String {
    format!("{region}/{number}")
}

pub(super) fn check_level(
    history: &History,
    level: Level,
    keyspaces: Keyspaces,
    regions: &[Region],
    corrupted_node: Option<usize>,
) -> LevelCheck {
    let (by_key, names) = (history.by_key(), level.keys(keyspaces).collect::<Vec<_>>());
    let is_own = |key: &KeyId| names.iter().any(|name| name == history.key_name(*key));
    let keys: Vec<KeyId> = (0..by_key.keys() as u32).map(KeyId).filter(is_own).collect();
    let mut findings = Vec::new();
    let is_intact = corrupted_node.is_none();
    let model = match level {
        Level::One if is_intact => "no lost write",
        Level::One => "only written values (a disk was corrupted)",
        Level::LocalQuorum if is_intact => "no lost write, no stale read within a region",
        Level::LocalQuorum => "no stale read within a region with intact disks",
        Level::Quorum | Level::EachQuorum => "no lost write, no stale read",
        Level::Chain => {
            let verdict = check_linearizable(history, &keys, &mut findings);
            return LevelCheck { model: "linearizable", verdict, findings };
        }
    };
    let is_global = matches!(level, Level::Quorum | Level::EachQuorum);
    let is_final = |operation: &Operation| history.client_name(operation.client) == FINAL_READER;
    for key in keys {
        let operations: Vec<_> = by_key.of(key).iter().map(|id| history.operation(*id)).collect();
        let name = history.key_name(key);
        findings.extend(find_unwritten_value(&operations, name, history));
        if is_global || is_intact {
            find_lost_writes(&operations, is_final, name, &mut findings);
        }
        if is_global {
            find_stale_reads(&operations, name, history, &mut findings);
            find_hidden_writes(&operations, name, history, &mut findings);
        }
        if level == Level::LocalQuorum {
            for region in
                regions.iter().filter(|region| corrupted_node.is_none_or(|node| !region.nodes.contains(&node)))
            {
                let is_local = |operation: &&Operation| {
                    history.client_name(operation.client).split_once('/').is_some_and(|(own, _)| own == region.name)
                };
                let local: Vec<_> = operations.iter().copied().filter(is_local).collect();
                find_stale_reads(&local, name, history, &mut findings);
            }
        }
    }
    LevelCheck { model, verdict: if findings.is_empty() { Verdict::Ok } else { Verdict::Violation }, findings }
}

/// Finds a read of a value whose write was rejected, or had not begun.
fn find_unwritten_value(operations: &[&Operation], key: &str, history: &History) -> Option<String> {
    let writes = operations.iter().filter(|write| write.kind == Kind::Write && write.outcome != Outcome::Fail);
    let began: HashMap<_, _> = writes.map(|write| (&write.value, write.invoke)).collect();
    let is_written = |read: &Operation| began.get(&read.value).is_some_and(|began| *began <= read.ret);
    let mut reads = operations.iter().filter(|read| read.kind == Kind::Read && read.outcome == Outcome::Ok);
    let read = reads.find(|read| !read.value.is_absent() && !is_written(read))?;
    let (client, ret) = (history.client_name(read.client), history.clock().show(read.ret));
    Some(format!("{key}: {client} read {} at {ret}, which no client had written", read.value))
}

#[cfg(test)]
mod tests {
    use quorate_checker::read_jsonl;
    use quorate_core::types::keyspace::Mode;

    use super::super::super::regions::RegionsFlag;
    use super::*;

    /// Writes `1` and then `2` in region eu, after which `reader` reads `seen` and the final read returns `last`.
    /// Returns the levels whose model this violates.
    fn violated(reader: &str, seen: u32, last: u32, corrupted_node: Option<usize>) -> Vec<&'static str> {
        let keyspaces = Keyspaces { default_mode: Mode::Lww, has_local: true };
        let regions = "eu=1,us=1".parse::<RegionsFlag>().unwrap().assign(None).unwrap();
        let steps = [("eu/1", "put", 1), ("eu/2", "put", 2), (reader, "get", seen), (FINAL_READER, "get", last)];
        let is_violated = |level: &Level| {
            let line = |(at, (client, verb, value)): (usize, (&str, &str, u32))| {
                let operation = serde_json::json!({
                    "p": client, "f": verb, "k": level.key(keyspaces, 0), "v": format!("v{value}"),
                    "inv": 2 * at, "ret": 2 * at + 1, "r": "ok", "ver": format!("{value}0.n1.i1.1"),
                });
                operation.to_string()
            };
            let lines: Vec<String> = steps.into_iter().enumerate().map(line).collect();
            let history = read_jsonl(lines.join("\n").as_bytes()).unwrap();
            check_level(&history, *level, keyspaces, &regions, corrupted_node).verdict != Verdict::Ok
        };
        Level::ALL.into_iter().filter(is_violated).map(Level::name).collect()
    }

    #[test]
    fn stale_read_violates_only_the_levels_that_forbid_it() {
        assert_eq!(violated("us/3", 2, 2, None), [""; 0]);
        assert_eq!(violated("us/3", 1, 2, None), ["quorum", "each_quorum", "chain"]);
        assert_eq!(violated("eu/3", 1, 2, None), ["local_quorum", "quorum", "each_quorum", "chain"]);
    }

    #[test]
    fn lost_write_and_unwritten_value_violate_every_level() {
        assert_eq!(violated("us/3", 2, 1, None), Level::ALL.map(Level::name));
        assert_eq!(violated("us/3", 7, 2, Some(0)), Level::ALL.map(Level::name));
    }

    #[test]
    fn corrupted_disk_excuses_only_writes_that_it_alone_may_have_held() {
        assert_eq!(violated("eu/3", 1, 1, Some(0)), ["quorum", "each_quorum", "chain"]);
        assert_eq!(violated("eu/3", 1, 2, Some(1)), ["local_quorum", "quorum", "each_quorum", "chain"]);
    }
}
