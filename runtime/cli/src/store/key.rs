//! `quorate key explain`: shows a key's replicas and the version that each one holds.
//!
//! One node reports the key's placement (`Q.EXPLAIN`). Each replica then reports its local copy (`Q.HELD`), regardless
//! of the key's consistency level, and each possible hint holder reports the replicas for which it has a hint
//! (`Q.MISSED`). None of this modifies data, so a stale replica stays stale until it is repaired.
//!
//! For a chain, the command shows each replica's role instead: a replica either has every acknowledged write or is out
//! of the chain.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_console::format::{format_duration, format_elapsed};
use quorate_core::types::version::Version;
use serde_json::{Value, json};

use super::error_reply::{printable, reply_failure};
use super::keys;
use super::kv::NodeArgs;
use super::same_cluster::identity_in;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit};
use quorate_server::client::{Reply, map_entries, reply_text};

/// Inspect individual keys
#[derive(Args, Debug)]
pub(crate) struct Key {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Explain(Explain),
}

/// Show a key's replicas and what each of them holds
///
/// Exits with 75 if a replica, or a member that may hold a hint for the key, does not answer.
#[derive(Args, Debug)]
struct Explain {
    key: String,
    #[command(flatten)]
    nodes: NodeArgs,
    #[command(flatten)]
    file: ResultFile,
}

/// A replica of the key, and what it reports.
struct ReplicaReport {
    name: String,
    region: String,
    address: String,
    is_up: bool,
    /// The replica's role, if the key is in a chain.
    role: Option<String>,
    copy: Option<Result<LocalCopy, String>>,
    /// The members that hold a hint for this replica.
    hint_holders: Vec<String>,
}

/// A replica's local copy of the key.
struct LocalCopy {
    version: Version,
    values: i64,
    bytes: i64,
    /// The time since it was written.
    age: Option<Duration>,
}

impl LocalCopy {
    fn read(reply: Reply) -> Result<Self, String> {
        if let Reply::Error(message) = reply {
            return Err(printable(&message));
        }
        let fields = map_entries(reply);
        let lookup = |name: &str| fields.iter().find(|(field, _)| field == name).map(|(_, value)| value);
        let number = |name: &str| if let Some(Reply::Integer(number)) = lookup(name) { Some(*number) } else { None };
        let version = lookup("version").and_then(reply_text).and_then(|version| version.parse().ok());
        let version = version.ok_or("its reply contains no version")?;
        let age = number("age_ms").map(|millis| Duration::from_millis(millis.unsigned_abs()));
        let [values, bytes] = ["values", "bytes"].map(|name| number(name).unwrap_or(0));
        Ok(Self { version, values, bytes, age })
    }
}

impl Key {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        match &self.action {
            Action::Explain(explain) => explain.run(console),
        }
    }
}

impl Explain {
    fn run(&self, console: &Console) -> CommandResult {
        let members = self.nodes.within(identity_in(self.nodes.call(&[b"Q.CLUSTER"])?));
        let reply = members.call(&[b"Q.EXPLAIN", self.key.as_bytes()])?;
        let fields = match reply {
            Reply::Error(message) => return Err(reply_failure(&message)),
            reply => map_entries(reply),
        };
        let lookup = |name: &str| fields.iter().find(|(field, _)| field == name).map(|(_, value)| value);
        let keyspace = lookup("keyspace").and_then(reply_text).unwrap_or_default();
        let number = |name: &str| if let Some(Reply::Integer(number)) = lookup(name) { *number } else { 0 };
        let nodes = |name| if let Some(Reply::Array(nodes)) = lookup(name) { nodes.clone() } else { Vec::new() };
        let mut replicas: Vec<ReplicaReport> =
            nodes("homes").into_iter().map(|replica| self.query_replica(&members, replica)).collect();
        let unread = replicas.iter().filter(|replica| matches!(replica.copy, Some(Err(_))));
        let mut silent: BTreeSet<String> = unread.map(|replica| replica.name.clone()).collect();
        for holder in nodes("homes").into_iter().chain(nodes("stand-ins")) {
            silent.extend(self.collect_hints(&members, holder, &mut replicas).err());
        }
        let placement = [number("slot"), number("partition"), number("epoch")];
        let text = match console.format {
            Format::Text => text(&self.key, &keyspace, placement, &replicas),
            Format::Json | Format::Jsonl => format!("{}\n", document(&self.key, &keyspace, placement, &replicas)),
        };
        console.print(&self.file, &text)?;
        let behind =
            replicas.iter().filter(|replica| is_behind(replica, newest(&replicas))).map(|replica| &replica.name[..]);
        let behind: Vec<&str> = behind.collect();
        if !behind.is_empty() {
            let names = behind.join(" and ");
            console.note(format!("{names} will be updated by repair"));
        }
        if silent.is_empty() {
            return Ok(Exit::Ok);
        }
        let names = printable(&Vec::from_iter(silent).join(", "));
        console.print_diagnostic("warning", format!("no answer from {names}, so a version or a hint may be missing"));
        Ok(Exit::Temporary)
    }

    fn query_replica(&self, members: &NodeArgs, entry: Reply) -> ReplicaReport {
        let fields = map_entries(entry);
        let text = |name: &str| {
            fields.iter().find(|(field, _)| field == name).and_then(|(_, value)| reply_text(value)).unwrap_or_default()
        };
        let (address, is_up) = (text("address"), text("state") == "up");
        let role = Some(text("role")).filter(|role| !role.is_empty());
        let ask = || members.at(&address).call(&[b"Q.HELD", self.key.as_bytes()]);
        let copy = (is_up && role.is_none())
            .then(|| ask().map_err(|failure| failure.error.to_string()).and_then(LocalCopy::read));
        ReplicaReport {
            name: text("name"),
            region: text("region"),
            address,
            is_up,
            role,
            copy,
            hint_holders: Vec::new(),
        }
    }

    /// Asks a member for which replicas it holds a hint for the key, and records the result. The error is the name of a
    /// member that does not answer.
    fn collect_hints(&self, members: &NodeArgs, holder: Reply, replicas: &mut [ReplicaReport]) -> Result<(), String> {
        let fields = map_entries(holder);
        let text = |name: &str| fields.iter().find(|(field, _)| field == name).and_then(|(_, value)| reply_text(value));
        let name = text("name").unwrap_or_default();
        let (Some(address), Some("up")) = (text("address"), text("state").as_deref()) else { return Err(name) };
        let Ok(Reply::Array(missed)) = members.at(&address).call(&[b"Q.MISSED", self.key.as_bytes()]) else {
            return Err(name);
        };
        let missed: Vec<String> = missed.iter().filter_map(reply_text).collect();
        replicas
            .iter_mut()
            .filter(|replica| missed.contains(&replica.name))
            .for_each(|replica| replica.hint_holders.push(name.clone()));
        Ok(())
    }
}

/// Describes a replica's copy, relative to the newest copy on any replica.
fn state(replica: &ReplicaReport, newest: Option<&LocalCopy>) -> String {
    let copy = match &replica.copy {
        None if replica.is_up => return describe_chain_role(replica.role.as_deref()).to_owned(),
        None => return "unreachable".to_owned(),
        Some(Err(message)) => return message.clone(),
        Some(Ok(copy)) => copy,
    };
    let contents = match copy.values {
        0 => "no value".to_owned(),
        1 => format!("1 value, {} bytes", copy.bytes),
        values => format!("{values} values, {} bytes", copy.bytes),
    };
    let written = copy.age.map_or_default(|age| format!(", written {} ago", format_elapsed(age)));
    let lag = newest.and_then(|newest| copy.age?.checked_sub(newest.age?));
    match lag {
        _ if !is_behind(replica, newest) => format!("{contents}{written}, current"),
        Some(lag) => format!("{contents}{written}, behind by {}", format_duration(lag)),
        None => format!("{contents}{written}, behind"),
    }
}

/// Describes a chain role.
fn describe_chain_role(role: Option<&str>) -> &'static str {
    match role {
        Some("head") => "head of the chain: has all acknowledged writes, and orders new ones",
        Some("serves") => "serving in the chain: has all acknowledged writes",
        Some("joins") => "rejoining the chain: catching up",
        _ => "out of the chain: waiting to rejoin",
    }
}

fn is_behind(replica: &ReplicaReport, newest: Option<&LocalCopy>) -> bool {
    matches!((&replica.copy, newest), (Some(Ok(copy)), Some(newest)) if copy.version < newest.version)
}

fn newest(replicas: &[ReplicaReport]) -> Option<&LocalCopy> {
    replicas.iter().filter_map(|replica| replica.copy.as_ref()?.as_ref().ok()).max_by_key(|copy| copy.version)
}

/// Returns the version that a replica holds, if any.
fn local_version(replica: &ReplicaReport) -> Option<Version> {
    replica.copy.as_ref()?.as_ref().ok().map(|copy| copy.version).filter(|version| !version.is_absent())
}

fn text(key: &str, keyspace: &str, [slot, partition, epoch]: [i64; 3], replicas: &[ReplicaReport]) -> String {
    let key = keys::line(key.as_bytes());
    let mut lines = vec![format!("{key}  keyspace {keyspace}; slot {slot}, partition {partition}, epoch {epoch}")];
    let width = replicas.iter().map(|replica| replica.name.len()).max().unwrap_or(0);
    for replica in replicas {
        let ReplicaReport { name, region, address, .. } = replica;
        let version = local_version(replica).map_or_default(|version| format!("  {version}"));
        let hints = match &replica.hint_holders[..] {
            [] => String::new(),
            holders => format!("  hints held by: {}", holders.join(", ")),
        };
        lines
            .push(format!("{name:<width$}  {region}  {address}  {}{version}{hints}", state(replica, newest(replicas))));
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn document(key: &str, keyspace: &str, [slot, partition, epoch]: [i64; 3], replicas: &[ReplicaReport]) -> Value {
    let replica = |replica: &ReplicaReport| {
        let version = local_version(replica).map(|version| version.to_string());
        // Programs compare this value, so it keeps the spelling of `quorate.key/1`.
        let state = if replica.is_up { state(replica, newest(replicas)) } else { "away".to_owned() };
        json!({
            "name": replica.name, "region": replica.region, "address": replica.address, "up": replica.is_up, "version": version,
            "role": replica.role, "state": state, "missed_kept_by": replica.hint_holders,
        })
    };
    json!({
        "schema": "quorate.key/1", "key": key, "keyspace": keyspace, "slot": slot, "partition": partition,
        "epoch": epoch, "homes": replicas.iter().map(replica).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_with_older_version_is_reported_as_behind() {
        let replica = |name: &str, copy: Option<Result<LocalCopy, String>>| ReplicaReport {
            name: name.to_owned(),
            region: "eu".to_owned(),
            address: format!("{name}:1"),
            is_up: copy.is_some(),
            role: None,
            copy,
            hint_holders: Vec::new(),
        };
        let copy = |version: &str, values: i64, seconds: u64| {
            let (version, age) = (version.parse().unwrap(), Some(Duration::from_secs(seconds)));
            Some(Ok(LocalCopy { version, values, bytes: 5 * values, age }))
        };
        let absent = LocalCopy { version: Version::ABSENT, values: 0, bytes: 0, age: None };
        let mut replicas = [
            replica("n1", copy("18.n1.i9.4", 1, 3)),
            replica("n2", copy("17.n2.i9.4", 2, 11)),
            replica("n3", Some(Ok(absent))),
            replica("n4", Some(Err("CLUSTERDOWN".to_owned()))),
            replica("n5", None),
        ];
        replicas[4].hint_holders = vec!["n1".to_owned(), "n2".to_owned()];
        let member = |role: &str| ReplicaReport { is_up: true, role: Some(role.to_owned()), ..replica("n6", None) };
        assert!(
            text("cas:k", "cas:", [1, 2, 3], &[member("out")]).ends_with("n6:1  out of the chain: waiting to rejoin\n")
        );
        let output = text("k", "lin:", [1, 2, 3], &replicas);
        assert_eq!(
            output.lines().skip(1).collect::<Vec<_>>(),
            [
                "n1  eu  n1:1  1 value, 5 bytes, written 3 s ago, current  18.n1.i9.4",
                "n2  eu  n2:1  2 values, 10 bytes, written 11 s ago, behind by 8.0 s  17.n2.i9.4",
                "n3  eu  n3:1  no value, behind",
                "n4  eu  n4:1  CLUSTERDOWN",
                "n5  eu  n5:1  unreachable  hints held by: n1, n2",
            ]
        );
        assert_eq!(document("k", "lin:", [1, 2, 3], &replicas)["homes"][4]["state"], "away");
    }

    #[test]
    fn control_characters_in_the_key_and_in_replies_are_escaped() {
        let output = text("k\x1b[31m\nmore", "\x1b", [1, 2, 3], &[]);
        assert_eq!(output, "\"k\\u001b[31m\\nmore\"  keyspace \\u{1b}; slot 1, partition 2, epoch 3\n");
    }
}
