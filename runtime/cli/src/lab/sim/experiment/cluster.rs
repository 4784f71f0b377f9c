//! The cluster of an experiment and its hardware. The server's own code checks the cluster, so it has the same defaults.

use std::path::Path;

use quorate_server::config::{Config, KeyspaceEntry, MemberEntry, Problems};
use quorate_sim::internal::Hardware;

use super::file::Settings;
use super::values::{count, flag, micros, size, text};
use crate::lab::sim::own_cluster::{self, ClusterModel, NODE_KEYS, NODES_MAX};

/// Builds the cluster from `[cluster]`, `[keyspace.PREFIX]` and the node keys, on top of a node's file if there is one.
pub(super) fn model(settings: &Settings, file: Option<&Path>) -> Result<ClusterModel, String> {
    let mut flags = Vec::new();
    for key in NODE_KEYS {
        flags.extend(settings.get(&key, text)?.map(|value| format!("{}={value}", key.join("."))));
    }
    let locate = |problems: Problems| {
        let lines: Vec<String> = problems.0.iter().map(|problem| with_origin(settings, file, problem)).collect();
        lines.join("\n")
    };
    let mut config =
        file.map_or_else(|| Config::load(None, [], &flags), |file| own_cluster::load(file, &flags)).map_err(locate)?;
    let members = members(settings)?;
    if file.is_none() {
        config.members = members;
    } else if let Some(entry) =
        settings.under(&["cluster"]).find(|it| ["nodes", "regions"].contains(&it.path[1].as_str()))
    {
        return Err(entry.problem("conflicts with --config, which lists the members"));
    } else if config.keyspaces.is_empty() {
        config.keyspaces = KeyspaceEntry::defaults().into();
    }
    for prefix in settings.names(&["keyspace"]) {
        update_keyspace(settings, prefix, &mut config.keyspaces)?;
    }
    ClusterModel::of(&config).map_err(locate)
}

/// Starts a problem with the line of the setting that it names.
fn with_origin(settings: &Settings, file: Option<&Path>, problem: &str) -> String {
    let problem = problem.trim_prefix("--set ");
    let is_named = |path: &[String]| match path {
        [table, prefix, ..] if table == "keyspace" => problem.starts_with(&format!("[[keyspace]] {prefix:?}")),
        _ => problem.contains(&path.join(".")) && !problem.starts_with("[[keyspace]]"),
    };
    let named = || settings.under(&[]).filter(|entry| is_named(&entry.path));
    let names_key =
        |key: &String| problem.contains(&format!(": {key} ")) || problem.ends_with(&format!("remove {key}"));
    let entry = named().filter(|entry| entry.path.last().is_some_and(names_key)).last().or(named().last());
    match (entry, file.map(|file| file.display().to_string())) {
        (Some(entry), _) => format!("{}: {}", entry.origin, problem.replace("[[keyspace]] ", "keyspace.")),
        (None, Some(file)) if !problem.contains(&file) => format!("{file}: {problem}"),
        (None, _) => problem.to_owned(),
    }
}

/// Returns the members of `cluster.nodes` or `cluster.regions`, or three.
fn members(settings: &Settings) -> Result<Vec<MemberEntry>, String> {
    let nodes = settings.get(&["cluster", "nodes"], count(1..=NODES_MAX as u64))?;
    let mut regions = Vec::new();
    for name in settings.names(&["cluster", "regions"]) {
        let path = ["cluster", "regions", name];
        regions
            .extend(std::iter::repeat_n(name, settings.get(&path, count(0..=NODES_MAX as u64))?.unwrap_or(0) as usize));
        if let Some(entry) = settings.entry(&path).filter(|_| regions.len() > NODES_MAX) {
            return Err(entry.problem(format!("makes more than {NODES_MAX} nodes")));
        }
    }
    match settings.entry(&["cluster", "nodes"]) {
        _ if regions.is_empty() => regions = vec![""; nodes.unwrap_or(3) as usize],
        Some(entry) => {
            return Err(entry.problem("conflicts with cluster.regions, which gives the nodes of each region"));
        }
        None => {}
    }
    let member = |(id, region): (u32, &str)| MemberEntry {
        id,
        name: format!("n{id}"),
        // The addresses only have to be valid.
        peer: format!("n{id}:7400"),
        client: format!("n{id}:6379"),
        region: region.to_owned(),
        ..MemberEntry::default()
    };
    Ok((1..).zip(regions).map(member).collect())
}

fn update_keyspace(settings: &Settings, prefix: &str, keyspaces: &mut Vec<KeyspaceEntry>) -> Result<(), String> {
    let known = keyspaces.iter().position(|keyspace| keyspace.prefix == prefix).unwrap_or(keyspaces.len());
    let new = KeyspaceEntry { prefix: prefix.to_owned(), mode: "lww".to_owned(), ..KeyspaceEntry::default() };
    keyspaces.extend((known == keyspaces.len()).then_some(new));
    let (keyspace, path) = (&mut keyspaces[known], |key| ["keyspace", prefix, key]);
    let replicas = |text: &str| count(1..=15)(text).map(|replicas| replicas as u8);
    for (key, value) in [("n", &mut keyspace.n), ("r", &mut keyspace.r), ("w", &mut keyspace.w)] {
        *value = settings.get(&path(key), replicas)?.or(*value);
    }
    keyspace.mode = settings.get(&path("mode"), text)?.unwrap_or(keyspace.mode.clone());
    keyspace.level = settings.get(&path("level"), text)?.or(keyspace.level.take());
    keyspace.sloppy = settings.get(&path("sloppy"), flag)?.or(keyspace.sloppy);
    for region in settings.names(&path("regions")) {
        let count = settings.get(&["keyspace", prefix, "regions", region], replicas)?;
        keyspace.regions.extend(count.map(|count| (region.to_owned(), count)));
    }
    Ok(())
}

/// Reads `[network]` and `machine.sync`.
pub(super) fn hardware(settings: &Settings, regions: &[String]) -> Result<Hardware, String> {
    let round_trip = settings.get(&["network", "round_trip"], micros)?.unwrap_or(200);
    let remote = |text: &str| {
        let time = Some(micros(text)?).filter(|&time| time >= round_trip);
        time.ok_or_else(|| format!("'{text}' is less than network.round_trip"))
    };
    let usual = settings.get(&["network", "region_round_trip"], remote)?.unwrap_or(80_000.max(round_trip));
    let mut region_round_trips = Vec::new();
    for (a, one) in (0..).zip(regions) {
        for (b, other) in (0..a).zip(regions) {
            let forward = ["network", "between", one, other];
            let backward = ["network", "between", other, one];
            let given = settings.get(&forward, remote)?;
            if given.is_some() {
                settings.ignore(&backward, &format!("network.between.{one}.{other} sets the same round trip"));
            }
            region_round_trips.push((a, b, given.or(settings.get(&backward, remote)?).unwrap_or(usual)));
        }
    }
    if regions.len() == 1 {
        for key in ["region_round_trip", "region_bandwidth"] {
            settings.ignore(&["network", key], "the cluster has one region");
        }
    }

    Ok(Hardware {
        round_trip,
        region_round_trips,
        region_bandwidth: settings
            .get(&["network", "region_bandwidth"], size(100_000..=1 << 40))?
            .unwrap_or(12_500_000),
        sync: settings.get(&["machine", "sync"], micros)?.unwrap_or(1_000),
    })
}
