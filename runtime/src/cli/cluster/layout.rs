//! The lines of `quorate cluster status` about keyspaces, weights and versions.

use std::collections::BTreeMap;

use serde_json::Value;

use super::replica_status::{str_field, u64_field};
use super::survey::read_version;

/// Describes the layout in a merged status report.
pub(super) fn lines(status: &Value, members: &[Value]) -> Vec<String> {
    let keyspaces: Vec<String> = status["keyspaces"].as_array().into_iter().flatten().map(keyspace).collect();
    let mut lines = vec![format!("keyspaces  {}", keyspaces.join(", "))];
    if let pending @ Value::Object(_) = &status["pending_keyspace"] {
        let prefix = str_field(pending, "prefix");
        // A shell interprets escapes only in `$'...'`.
        let dollar = if prefix.contains('\\') { "$" } else { "" };
        let awaited: Vec<&str> =
            pending["waits_for"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        lines.push(format!(
            "adding     {}: waits for {}; to stop: quorate cluster keyspace cancel {dollar}'{prefix}'",
            keyspace(pending),
            if awaited.is_empty() { "the leader".to_owned() } else { awaited.join(", ") },
        ));
    }
    if members.iter().any(|member| member["weight"] != members[0]["weight"]) {
        let weight = |member| format!("{}={}", str_field(member, "name"), u64_field(member, "weight"));
        lines.push(format!("weights    {}", members.iter().map(weight).collect::<Vec<_>>().join(", ")));
    }
    lines.push(format!("versions   cluster version {}; {}", read_version(&status["cluster_version"]), builds(members)));
    lines
}

fn keyspace(entry: &Value) -> String {
    let [n, r, w] = ["n", "r", "w"].map(|key| u64_field(entry, key));
    let regions = entry["regions"].as_object().into_iter().flatten();
    let regions: String = regions.map(|(region, replicas)| format!(" {region}={replicas}")).collect();
    let levels = entry["level"].as_str().map_or_else(|| format!("r={r} w={w}"), str::to_owned);
    let sloppy = if entry["sloppy"] == true { " sloppy" } else { "" };
    format!("\"{}\" {} n={n}{regions} {levels}{sloppy}", str_field(entry, "prefix"), str_field(entry, "mode"))
}

/// Lists the members by the release that they run.
fn builds(members: &[Value]) -> String {
    let mut builds: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for member in members {
        let build = match &member["node"] {
            Value::Null => "unknown".to_owned(),
            node => {
                let [supported, disk] = ["supported_version", "disk_version"].map(|key| read_version(&node[key]));
                format!("{} (supports {supported}, disk {disk})", str_field(node, "version"))
            }
        };
        builds.entry(build).or_default().push(str_field(member, "name"));
    }
    builds.iter().map(|(build, names)| format!("{build} on {}", names.join(", "))).collect::<Vec<_>>().join("; ")
}
