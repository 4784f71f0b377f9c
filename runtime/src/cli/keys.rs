//! `quorate keys`: lists the keys of a cluster, one per line.
//!
//! Every member scans its own replicas and the results are merged, so a key that one replica has missed comes from
//! another. A write is on at least W replicas, so the listing is complete as long as fewer than W members fail. It can
//! also miss keys if partitions move during the scan, so a change of epoch fails the command too.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use anyhow::anyhow;
use clap::Args;
use serde_json::json;

use super::error_reply::reply_failure;
use super::kv::NodeArgs;
use crate::cli::console::{Console, Format, ResultFile, ignore_broken_pipe};
use crate::cli::exit::{CommandResult, Exit, Failure};
use quorate_server::client::{Reply, reply_text, text_or_base64};

/// List the keys of the cluster, one per line, in no particular order
///
/// Exits with 75 if keys may be missing from the output: too many members are down or still rebuilding, or the
/// cluster's configuration changed during the listing. A recently deleted key is listed until every replica has the
/// delete.
#[derive(Args, Debug)]
pub(crate) struct Keys {
    /// List only matching keys: `*` matches any text, `?` one character, and `[ab]` one of the listed characters
    #[arg(default_value = "*")]
    pattern: String,
    #[command(flatten)]
    nodes: NodeArgs,
    #[command(flatten)]
    file: ResultFile,
}

/// The scan of one member.
struct Scan {
    name: String,
    node: NodeArgs,
    /// The position to continue from; `None` once the scan is complete.
    cursor: Option<u64>,
}

/// The members that could not be scanned, and how many such members the listing tolerates.
struct Skipped {
    reasons: Vec<String>,
    tolerated: usize,
}

impl Keys {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let mut out = console.result_writer(&self.file)?;
        let mut all = Vec::new();
        self.list(|key| match console.format {
            Format::Text => ignore_broken_pipe(writeln!(out, "{}", line(key))),
            Format::Jsonl => ignore_broken_pipe(writeln!(out, "{}", text_or_base64(key))),
            Format::Json => {
                all.push(text_or_base64(key));
                Ok(())
            }
        })?;
        if console.format == Format::Json {
            ignore_broken_pipe(writeln!(out, "{}", json!({ "schema": "quorate.keys/1", "keys": all })))?;
        }
        ignore_broken_pipe(out.flush())?;
        Ok(Exit::Ok)
    }

    /// Calls `emit` once for each key.
    fn list(&self, mut emit: impl FnMut(&[u8]) -> Result<(), Failure>) -> Result<(), Failure> {
        let overview = call(&self.nodes, &[b"Q.CLUSTER"])?;
        let (Some(Reply::Array(members)), Some(epoch)) = (field(&overview, "members"), field(&overview, "epoch"))
        else {
            return Err(unexpected("Q.CLUSTER"));
        };
        // Release 0.1.0 does not report its write quorum.
        let write_quorum =
            if let Some(Reply::Integer(minimum)) = field(&overview, "write_quorum_min") { *minimum } else { 1 };
        let mut skipped = Skipped { reasons: Vec::new(), tolerated: usize::try_from(write_quorum - 1).unwrap_or(0) };
        let text = |member: &Reply, name: &str| field(member, name).and_then(reply_text).unwrap_or_default();
        let scan = |member| Scan {
            name: text(member, "name"),
            node: self.nodes.at(&text(member, "address")),
            cursor: Some(0),
        };
        let mut scans: Vec<Scan> = members.iter().map(scan).collect();
        // The scans advance through the partitions together, so a key needs to be remembered only until all scans have
        // passed its partition.
        let (mut seen, mut passed) = (HashMap::<Vec<u8>, u64>::new(), 0);
        while let Some((cursor, at)) = scans.iter().enumerate().filter_map(|(at, scan)| Some((scan.cursor?, at))).min()
        {
            if partition(cursor) > passed {
                passed = partition(cursor);
                seen.retain(|_, last_partition| *last_partition >= passed);
            }
            match scans[at].next_page(cursor, &self.pattern) {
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
            match call(node, &[b"Q.EPOCH"]) {
                Ok(now) if now == *epoch => {}
                Ok(_) => return Err(incomplete("the cluster's configuration changed during the listing")),
                Err(failure) => skipped.add(name, failure)?,
            }
        }
        Ok(())
    }
}

impl Scan {
    fn next_page(&mut self, cursor: u64, pattern: &str) -> Result<Vec<Vec<u8>>, Failure> {
        let cursor = cursor.to_string();
        let reply = call(&self.node, &[b"SCAN", cursor.as_bytes(), b"MATCH", pattern.as_bytes(), b"COUNT", b"1000"])?;
        let Reply::Array(page) = reply else { return Err(unexpected("SCAN")) };
        let Ok([next, Reply::Array(keys)]) = <[Reply; 2]>::try_from(page) else { return Err(unexpected("SCAN")) };
        let next: u64 = reply_text(&next).and_then(|next| next.parse().ok()).ok_or_else(|| unexpected("SCAN"))?;
        self.cursor = (next != 0).then_some(next);
        let bytes = |key| if let Reply::BulkString(key) = key { Ok(key) } else { Err(unexpected("SCAN")) };
        keys.into_iter().map(bytes).collect()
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

fn call(node: &NodeArgs, words: &[&[u8]]) -> Result<Reply, Failure> {
    match node.call(words)? {
        Reply::Error(words) => Err(reply_failure(&words)),
        reply => Ok(reply),
    }
}

/// Returns a field of a RESP2 map, which is an array of alternating names and values.
fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    let Reply::Array(items) = map else { return None };
    items.chunks_exact(2).find(|pair| reply_text(&pair[0]).is_some_and(|found| found == name)).map(|pair| &pair[1])
}

/// Formats a key for one output line: verbatim, or JSON-encoded if it contains control characters or is not UTF-8.
fn line(key: &[u8]) -> String {
    let plain = std::str::from_utf8(key).ok().filter(|text| !text.contains(char::is_control));
    plain.map_or_else(|| text_or_base64(key).to_string(), str::to_owned)
}

fn incomplete(reason: &str) -> Failure {
    let error =
        anyhow!("the listing may be incomplete: {reason}\nRun it again when `quorate cluster status` reports OK");
    Failure { exit: Exit::Temporary, error }
}

fn unexpected(command: &str) -> Failure {
    Failure {
        exit: Exit::Unreachable,
        error: anyhow!("unexpected reply to {command}; check that the address is a Quorate node"),
    }
}
