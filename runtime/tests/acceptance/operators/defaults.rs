//! Tests that no file which Quorate writes or ships is safer, or less safe, than the built-in defaults.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use quorate_server::config::Config;
use tempfile::TempDir;

use crate::support::binary::run_line;
use crate::support::files::paths_under;

/// The prefixes of the keys that say who a node is, where it runs and which credentials it has.
const DEPLOYMENT: [&str; 12] = [
    "node.",
    "listen.",
    "auth.",
    "tls.",
    "cluster.name",
    "cluster.bootstrap",
    "cluster.seeds",
    "cluster.dns_name",
    "cluster.initial_members",
    "cluster.secret_file",
    "cluster.peer_auth",
    "cluster.partitions",
];

fn values(config: &Config) -> BTreeMap<String, toml::Value> {
    let file: toml::Table = config.print().parse().unwrap();
    let sections = file.iter().filter_map(|(name, section)| Some((name, section.as_table()?)));
    let keys = sections.flat_map(|(name, keys)| keys.iter().map(move |(key, value)| (name, key, value)));
    keys.map(|(name, key, value)| (format!("{name}.{key}"), value.clone())).collect()
}

/// Returns the other keys to which a file gives another value than the default.
fn changed_keys(text: &str) -> Vec<String> {
    let load = |text| Config::load(Some(("quorate.toml", text)), [], &[]).unwrap();
    // Only a printed file that names the replica count shows it.
    let example = Config::example();
    let defaults = values(&load(&example));

    let changed = values(&load(text)).into_iter().filter(|(key, value)| defaults.get(key) != Some(value));
    changed.map(|(key, _)| key).filter(|key| !DEPLOYMENT.iter().any(|prefix| key.starts_with(prefix))).collect()
}

/// Like [`changed_keys`], for the configurations of all nodes below a folder.
pub(super) fn changed_keys_under(folder: &Path) -> Vec<String> {
    let is_config = |path: &Path| path.extension().is_some_and(|it| it == "toml") && !path.ends_with("users.toml");
    let files: Vec<_> = paths_under(folder).into_iter().filter(|path| is_config(path)).collect();
    assert!(!files.is_empty());

    let mut keys: Vec<_> = files.iter().flat_map(|path| changed_keys(&fs::read_to_string(path).unwrap())).collect();
    keys.sort();
    keys.dedup();
    keys
}

#[test]
fn config_new_changes_no_default() {
    for flags in [
        "--members a=127.0.0.1",
        "--members a=127.0.0.1,b=127.0.0.2",
        "--members a=10.0.0.1,b=10.0.0.2,c=10.0.0.3 --tls",
        "--members a=10.0.0.1,b=10.0.0.2,c=10.0.0.3 --members-per-host 2",
    ] {
        let folder = TempDir::new().unwrap();
        let (code, output) = run_line(folder.path(), &format!("config new {flags} --out conf"));
        assert_eq!(code, 0, "{output}");
        assert_eq!(changed_keys_under(folder.path()), [""; 0], "{flags}");
    }
}

#[test]
fn manifests_change_only_who_readmits_a_lost_disk() {
    let manifest = include_str!("../../../deploy/kubernetes.yml");
    let (_, rest) = manifest.split_once("quorate.toml: |\n").unwrap();
    let (kubernetes, _) = rest.split_once("\n---").unwrap();

    for text in [kubernetes, include_str!("../../../deploy/quorate.toml")] {
        assert_eq!(changed_keys(text), ["cluster.replace_after"]);
    }
}
