//! Generates `docs/operations/configuration.md` from the table of keys, and checks that the page is up to date.

use super::keys::{KEYSPACE_KEYS, MEMBER_KEYS};
use super::{KeyspaceEntry, Sections};

const INTRODUCTION: &str = r#"# Configuration

A node takes each value from the first of these sources that sets it:

1. a flag: `--set timeouts.request=5s`
2. the environment: `QUORATE_TIMEOUTS_REQUEST=5s`
3. the TOML file named by `--config`, or else `./quorate.toml`: `request = "5s"` under `[timeouts]`
4. the default

An unknown key is an error, except in the [link variables](containers.md#environment-and-volumes) of Kubernetes and Docker.
A relative path in the file is relative to the file's directory. `quorate serve --print-config`
shows each value and its source. SIGHUP [reloads some keys](deployment.md#systemd); the others need a restart.

Durations, sizes and shares are a number and a unit, such as `250ms`, `1.5s` or `25%`. Quote them in the file.

| type | units |
|---|---|
| duration | `us`, `ms`, `s`, `m`, `h` |
| size | none or `B`; `KiB`, `MiB`, `GiB`, `TiB`; `kB`, `MB`, `GB`, `TB` |
| share | `%` |
"#;

const TABLE_HEADER: &str = "| key | default | description |\n|---|---|---|\n";

/// Key, default and description.
type Row = (&'static str, &'static str, &'static str);

const MEMBER_ROWS: &[Row] = &[
    ("id", "required", "Unique number, starting at 1."),
    ("name", "`n1` for id 1", "Unique name: at most 64 letters, digits, `-`, `_` or `.`."),
    ("peer", "required", "The `host:port` advertised to other members."),
    ("client", "required", "The `host:port` advertised to clients."),
    ("admin", "none", "The `host:port` at which tools query the member's health."),
    ("region", "`\"default\"`", "Largest failure domain. Latency within a region is assumed to be low."),
    ("zone", "`\"default\"`", "Failure domain within a region."),
    ("rack", "its own", "Failure domain within a zone. Replicas are spread across domains as far as possible."),
];

const KEYSPACE_ROWS: &[Row] = &[
    ("prefix", "`\"\"`", "Key prefix. The longest matching prefix wins."),
    (
        "mode",
        "`\"lww\"`",
        "`lww`, `register`, `siblings` or `chain`; see [Consistency](../applications/consistency.md).",
    ),
    ("n", "`cluster.rf`", "Number of replicas; at most `cluster.rf`."),
    ("r", "majority", "Read quorum size. Always a majority for `register` and `chain`."),
    ("w", "majority", "Write quorum size. Always a majority for `register` and `chain`."),
    ("sloppy", "`false`", "Whether to use fallback replicas while too few are reachable; `lww` and `siblings` only."),
    ("regions", "all", "Replicas per region, such as `{ eu = 2, us = 1 }`. Their sum is `n`."),
    ("level", "none", "`local_one`, `local_quorum` or `each_quorum`, instead of `r` and `w`."),
];

fn page() -> String {
    let defaults = Sections::default();
    let mut page = INTRODUCTION.to_owned();
    for keys in Sections::KEYS.chunk_by(|one, other| one.0 == other.0) {
        page += &format!("\n## `[{}]`\n\n{TABLE_HEADER}", keys[0].0);
        for (section, key, description) in keys {
            let default = defaults.show(section, key).expect("the key is in the table");
            page += &row(key, &format!("`{default}`"), description);
        }
    }
    let default_keyspaces = KeyspaceEntry::defaults().map(|entry| format!("`{:?}` ({})", entry.prefix, entry.mode));
    let keyspaces = format!(
        "Set only in the file. The entries describe the bootstrap and must stay as they were; later \
         [changes](changes.md#online-changes) are in the Raft log. Without entries, a new cluster gets {}.",
        default_keyspaces.join(", ")
    );
    let members = "One entry per initial member. Set only in the file, and the same on all of them, except for \
         [addresses](deployment.md#changing-an-address).";
    for (name, summary, rows) in [("member", members, MEMBER_ROWS), ("keyspace", keyspaces.as_str(), KEYSPACE_ROWS)] {
        page += &format!("\n## `[[{name}]]`\n\n{summary}\n\n{TABLE_HEADER}");
        page.extend(rows.iter().map(|(key, default, description)| row(key, default, description)));
    }
    page
}

fn row(key: &str, default: &str, description: &str) -> String {
    format!("| `{key}` | {default} | {} |\n", description.replace('|', "\\|"))
}

#[test]
fn every_member_and_keyspace_key_is_described() {
    for (rows, keys) in [(MEMBER_ROWS, MEMBER_KEYS), (KEYSPACE_ROWS, KEYSPACE_KEYS)] {
        assert_eq!(rows.iter().map(|(key, ..)| *key).collect::<Vec<_>>(), keys);
    }
}

/// To regenerate the page, run `QUORATE_WRITE_DOCS=1 cargo test -p quorate-server --lib page_matches_table`.
#[test]
fn configuration_page_matches_table() {
    let page = page();
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/configuration.md");
    if std::env::var_os("QUORATE_WRITE_DOCS").is_some() {
        std::fs::write(&path, &page).expect("configuration.md is writable");
    }
    let on_disk = std::fs::read_to_string(&path).expect("configuration.md exists");
    assert!(on_disk == page, "configuration.md is out of date; regenerate it with QUORATE_WRITE_DOCS=1");
}
