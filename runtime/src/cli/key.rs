//! `quorate key explain`: shows a key's replicas and the version that each one holds.
//!
//! One node reports the key's placement (`Q.EXPLAIN`). Each replica then reports its local copy (`Q.HELD`), regardless
//! of the key's consistency level, and each possible hint holder reports the replicas for which it has a hint
//! (`Q.MISSED`). None of this modifies data, so a stale replica stays stale until it is repaired.
//!
//! For a chain, the command shows each replica's role instead: a replica either has every acknowledged write or is out
//! of the chain.

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_console::format::{lasted, show};
use quorate_core::types::version::Version;
use serde_json::{Value, json};

use super::error_reply::exit_of;
use super::kv::Nodes;
use crate::cli::console::{Console, Format, ResultFile};
use crate::cli::exit::{Ended, Exit, Failure};
use quorate_server::client::{Reply, pairs, word};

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
#[derive(Args, Debug)]
struct Explain {
    key: String,
    #[command(flatten)]
    nodes: Nodes,
    #[command(flatten)]
    file: ResultFile,
}

/// A replica of the key, and what it reports.
struct Home {
    name: String,
    region: String,
    address: String,
    is_up: bool,
    /// The replica's role, if the key is in a chain.
    role: Option<String>,
    held: Option<Result<Held, String>>,
    /// The members that hold a hint for this replica.
    kept_by: Vec<String>,
}

/// A replica's local copy of the key.
struct Held {
    version: Version,
    values: i64,
    bytes: i64,
    /// The time since it was written.
    age: Option<Duration>,
}

impl Held {
    fn read(reply: Reply) -> Result<Self, String> {
        if let Reply::Error(words) = reply {
            return Err(words);
        }
        let fields = pairs(reply);
        let told = |name: &str| fields.iter().find(|(field, _)| field == name).map(|(_, value)| value);
        let number = |name: &str| if let Some(Reply::Integer(number)) = told(name) { Some(*number) } else { None };
        let version = told("version").and_then(word).and_then(|version| version.parse().ok());
        let version = version.ok_or("its reply contains no version")?;
        let age = number("age_ms").map(|millis| Duration::from_millis(millis.unsigned_abs()));
        let [values, bytes] = ["values", "bytes"].map(|name| number(name).unwrap_or(0));
        Ok(Self { version, values, bytes, age })
    }
}

impl Key {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        match &self.action {
            Action::Explain(explain) => explain.run(console),
        }
    }
}

impl Explain {
    fn run(&self, console: &Console) -> Ended {
        let reply = self.nodes.call(&[b"Q.EXPLAIN", self.key.as_bytes()])?;
        let fields = match reply {
            Reply::Error(words) => {
                return Err(Failure { exit: exit_of(&words), error: anyhow::anyhow!(words) });
            }
            reply => pairs(reply),
        };
        let told = |name: &str| fields.iter().find(|(field, _)| field == name).map(|(_, value)| value);
        let keyspace = told("keyspace").and_then(word).unwrap_or_default();
        let number = |name: &str| if let Some(Reply::Integer(number)) = told(name) { *number } else { 0 };
        let nodes = |name| if let Some(Reply::Array(nodes)) = told(name) { nodes.clone() } else { Vec::new() };
        let mut homes: Vec<Home> = nodes("homes").into_iter().map(|home| self.home(home)).collect();
        for keeper in nodes("homes").into_iter().chain(nodes("stand-ins")) {
            self.say_for_whom(keeper, &mut homes);
        }
        let place = [number("slot"), number("partition"), number("epoch")];
        let text = match console.format {
            Format::Text => text(&self.key, &keyspace, place, &homes),
            Format::Json | Format::Jsonl => format!("{}\n", document(&self.key, &keyspace, place, &homes)),
        };
        console.print(&self.file, &text)?;
        let behind = homes.iter().filter(|home| is_behind(home, newest(&homes))).map(|home| &home.name[..]);
        let behind: Vec<&str> = behind.collect();
        if !behind.is_empty() {
            let names = behind.join(" and ");
            console.note(format!("{names} will be updated by repair"));
        }
        Ok(Exit::Ok)
    }

    fn home(&self, told: Reply) -> Home {
        let fields = pairs(told);
        let text = |name: &str| {
            fields.iter().find(|(field, _)| field == name).and_then(|(_, value)| word(value)).unwrap_or_default()
        };
        let (address, is_up) = (text("address"), text("state") == "up");
        let role = Some(text("role")).filter(|role| !role.is_empty());
        let ask = || self.nodes.at(&address).call(&[b"Q.HELD", self.key.as_bytes()]);
        let held =
            (is_up && role.is_none()).then(|| ask().map_err(|failure| failure.error.to_string()).and_then(Held::read));
        Home { name: text("name"), region: text("region"), address, is_up, role, held, kept_by: Vec::new() }
    }

    /// Asks a member for which replicas it holds a hint for the key, and records the result. A member that does not
    /// answer is skipped.
    fn say_for_whom(&self, keeper: Reply, homes: &mut [Home]) {
        let fields = pairs(keeper);
        let text = |name: &str| fields.iter().find(|(field, _)| field == name).and_then(|(_, value)| word(value));
        let (Some(name), Some(address), Some("up")) = (text("name"), text("address"), text("state").as_deref()) else {
            return;
        };
        let Ok(Reply::Array(missed)) = self.nodes.at(&address).call(&[b"Q.MISSED", self.key.as_bytes()]) else {
            return;
        };
        let missed: Vec<String> = missed.iter().filter_map(word).collect();
        homes.iter_mut().filter(|home| missed.contains(&home.name)).for_each(|home| home.kept_by.push(name.clone()));
    }
}

/// Describes a replica's copy, relative to the newest copy on any replica.
fn state(home: &Home, newest: Option<&Held>) -> String {
    let held = match &home.held {
        None if home.is_up => return in_chain(home.role.as_deref()).to_owned(),
        None => return "unreachable".to_owned(),
        Some(Err(words)) => return words.clone(),
        Some(Ok(held)) => held,
    };
    let what = match held.values {
        0 => "no value".to_owned(),
        1 => format!("1 value, {} bytes", held.bytes),
        values => format!("{values} values, {} bytes", held.bytes),
    };
    let written = held.age.map_or(String::new(), |age| format!(", written {} ago", lasted(age)));
    let lag = newest.and_then(|newest| held.age?.checked_sub(newest.age?));
    match lag {
        _ if !is_behind(home, newest) => format!("{what}{written}, current"),
        Some(lag) => format!("{what}{written}, behind by {}", show(lag)),
        None => format!("{what}{written}, behind"),
    }
}

/// Describes a chain role.
fn in_chain(role: Option<&str>) -> &'static str {
    match role {
        Some("head") => "head of the chain: has all acknowledged writes, and orders new ones",
        Some("serves") => "serving in the chain: has all acknowledged writes",
        Some("joins") => "rejoining the chain: catching up",
        _ => "out of the chain: waiting to rejoin",
    }
}

fn is_behind(home: &Home, newest: Option<&Held>) -> bool {
    matches!((&home.held, newest), (Some(Ok(held)), Some(newest)) if held.version < newest.version)
}

fn newest(homes: &[Home]) -> Option<&Held> {
    homes.iter().filter_map(|home| home.held.as_ref()?.as_ref().ok()).max_by_key(|held| held.version)
}

/// Returns the version that a replica holds, if any.
fn held_version(home: &Home) -> Option<Version> {
    home.held.as_ref()?.as_ref().ok().map(|held| held.version).filter(|version| !version.is_absent())
}

fn text(key: &str, keyspace: &str, [slot, partition, epoch]: [i64; 3], homes: &[Home]) -> String {
    let mut text = format!("{key}  keyspace {keyspace}; slot {slot}, partition {partition}, epoch {epoch}\n");
    let width = homes.iter().map(|home| home.name.len()).max().unwrap_or(0);
    for home in homes {
        let Home { name, region, address, .. } = home;
        let version = held_version(home).map_or(String::new(), |version| format!("  {version}"));
        let kept = match &home.kept_by[..] {
            [] => String::new(),
            keepers => format!("  hints held by: {}", keepers.join(", ")),
        };
        text += &format!("{name:<width$}  {region}  {address}  {}{version}{kept}\n", state(home, newest(homes)));
    }
    text
}

fn document(key: &str, keyspace: &str, [slot, partition, epoch]: [i64; 3], homes: &[Home]) -> Value {
    let home = |home: &Home| {
        let version = held_version(home).map(|version| version.to_string());
        json!({
            "name": home.name, "region": home.region, "address": home.address, "up": home.is_up, "version": version,
            "role": home.role, "state": state(home, newest(homes)), "missed_kept_by": home.kept_by,
        })
    };
    json!({
        "schema": "quorate.key/1", "key": key, "keyspace": keyspace, "slot": slot, "partition": partition,
        "epoch": epoch, "homes": homes.iter().map(home).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_holds_something_older_is_behind() {
        let home = |name: &str, held: Option<Result<Held, String>>| Home {
            name: name.to_owned(),
            region: "eu".to_owned(),
            address: format!("{name}:1"),
            is_up: held.is_some(),
            role: None,
            held,
            kept_by: Vec::new(),
        };
        let held = |version: &str, values: i64, seconds: u64| {
            let (version, age) = (version.parse().unwrap(), Some(Duration::from_secs(seconds)));
            Some(Ok(Held { version, values, bytes: 5 * values, age }))
        };
        let nothing = Held { version: Version::ABSENT, values: 0, bytes: 0, age: None };
        let mut homes = [
            home("n1", held("18.n1.i9.4", 1, 3)),
            home("n2", held("17.n2.i9.4", 2, 11)),
            home("n3", Some(Ok(nothing))),
            home("n4", Some(Err("CLUSTERDOWN".to_owned()))),
            home("n5", None),
        ];
        homes[4].kept_by = vec!["n1".to_owned(), "n2".to_owned()];
        let member = |role: &str| Home { is_up: true, role: Some(role.to_owned()), ..home("n6", None) };
        assert!(
            text("cas:k", "cas:", [1, 2, 3], &[member("out")]).ends_with("n6:1  out of the chain: waiting to rejoin\n")
        );
        let said = text("k", "lin:", [1, 2, 3], &homes);
        assert_eq!(
            said.lines().skip(1).collect::<Vec<_>>(),
            [
                "n1  eu  n1:1  1 value, 5 bytes, written 3 s ago, current  18.n1.i9.4",
                "n2  eu  n2:1  2 values, 10 bytes, written 11 s ago, behind by 8.0 s  17.n2.i9.4",
                "n3  eu  n3:1  no value, behind",
                "n4  eu  n4:1  CLUSTERDOWN",
                "n5  eu  n5:1  unreachable  hints held by: n1, n2",
            ]
        );
    }
}
