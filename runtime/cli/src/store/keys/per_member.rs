//! The listing of a cluster at version 1, which has no quorum scan.
//!
//! Every member scans its own replicas and the results are merged, so a key that one replica has missed comes from
//! another. A write is on at least W replicas, so the listing is complete as long as fewer than W members fail. It can
//! also miss keys if partitions move during the scan, so a change of epoch fails the command too.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::replies::{Member, Overview, call, incomplete, page, unexpected};
use crate::shared::exit::{Exit, Failure};
use crate::store::kv::NodeArgs;

/// The scan of one member.
struct Scan {
    name: String,
    node: NodeArgs,
    /// The position to continue from; `None` once the scan is complete.
    cursor: Option<u64>,
    /// False for release 0.1.0, whose `SCAN` is always local.
    has_local_option: bool,
}

/// The members that could not be scanned, and how many such members the listing tolerates.
struct Skipped {
    reasons: Vec<String>,
    tolerated: usize,
}

/// Calls `emit` once for each key.
pub(super) fn list(
    given: &NodeArgs,
    overview: &Overview,
    pattern: &str,
    emit: &mut impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut skipped = Skipped { reasons: Vec::new(), tolerated: overview.write_quorum_min.saturating_sub(1) };
    let scan = |Member { name, address }: &Member| Scan {
        name: name.clone(),
        node: given.at(address),
        cursor: Some(0),
        has_local_option: true,
    };
    let mut scans: Vec<Scan> = overview.members.iter().map(scan).collect();
    // The scans advance through the partitions together, so a key needs to be remembered only until all scans have
    // passed its partition.
    let (mut seen, mut passed) = (HashMap::<Vec<u8>, u64>::new(), 0);
    while let Some((cursor, at)) = scans.iter().enumerate().filter_map(|(at, scan)| Some((scan.cursor?, at))).min() {
        if partition(cursor) > passed {
            passed = partition(cursor);
            seen.retain(|_, last_partition| *last_partition >= passed);
        }
        match scans[at].next_page(cursor, pattern) {
            Ok(keys) => {
                let last_partition = scans[at].cursor.map_or(u64::MAX, partition);
                for key in keys {
                    if let Entry::Vacant(unseen) = seen.entry(key) {
                        emit(unseen.key())?;
                        unseen.insert(last_partition);
                    }
                }
            }
            Err(failure) => skipped.add(&scans.remove(at).name, failure)?,
        }
    }
    for Scan { name, node, .. } in &scans {
        match call(node, &["Q.EPOCH"]) {
            Ok(now) if now == overview.epoch => {}
            Ok(_) => return Err(incomplete("the cluster's configuration changed during the listing")),
            Err(failure) => skipped.add(name, failure)?,
        }
    }
    Ok(())
}

impl Scan {
    fn next_page(&mut self, cursor: u64, pattern: &str) -> Result<Vec<Vec<u8>>, Failure> {
        let text = cursor.to_string();
        let mut command = vec!["SCAN", &text, "MATCH", pattern, "COUNT", "1000"];
        command.extend(self.has_local_option.then_some("LOCAL"));
        let reply = match call(&self.node, &command) {
            Err(failure) if self.has_local_option && failure.error.to_string().contains("syntax error") => {
                self.has_local_option = false;
                return self.next_page(cursor, pattern);
            }
            reply => reply?,
        };
        let (next, keys) = page(reply, "SCAN")?;
        let next: u64 = next.parse().map_err(|_| unexpected("SCAN"))?;
        self.cursor = (next != 0).then_some(next);
        Ok(keys)
    }
}

impl Skipped {
    fn add(&mut self, member: &str, failure: Failure) -> Result<(), Failure> {
        if failure.exit == Exit::Permission {
            return Err(failure);
        }
        self.reasons.push(format!("{member}: {}", failure.error));
        if self.reasons.len() > self.tolerated { Err(incomplete(&self.reasons.join("; "))) } else { Ok(()) }
    }
}

/// Returns the high half of a cursor: the position of a partition in the scan order that all members share.
fn partition(cursor: u64) -> u64 {
    cursor >> 32
}
