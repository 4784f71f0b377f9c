//! The glossary of terms used in the output, for `quorate help terms` and `quorate help TERM`.

use std::fmt::Write;

use quorate_checker::Anomaly;
use quorate_sim::Property;

/// General terms. Properties and anomalies are added from the simulator and the checker.
const TERMS: &[(&str, &str)] = &[
    (
        "anti-entropy",
        "Background repair: replicas compare their Merkle trees and send each other the keys that differ.",
    ),
    ("boot", "One process start of a node. Peers accept messages only from the boot that completed the handshake."),
    ("bootstrap", "The first start of a cluster, for which every configured member must connect once."),
    (
        "chain",
        "The replicas of a key in a fixed order (chain replication). The head orders writes, each replica forwards \
         them, and a write is acknowledged once the tail has it.",
    ),
    (
        "checker",
        "The library behind `quorate check`. It decides whether a history is linearizable, or meets a weaker \
         consistency level.",
    ),
    (
        "context",
        "The causal context: the versions of a key that a client has read. It comes with every reply, and a write \
         that passes it back replaces exactly those versions.",
    ),
    (
        "coordinator",
        "The node that receives a client's request, sends it to the key's replicas and replies. Every node can \
         coordinate every key.",
    ),
    (
        "coverage-point",
        "A named condition in the code, such as a rare branch. A sweep counts how often each one is reached.",
    ),
    (
        "delta-atomicity",
        "A measure of staleness: how far reads would have to be moved back in time to make every key linearizable \
         (Golab, Li, Shah, PODC 2011).",
    ),
    (
        "deny-list",
        "The file of revoked certificates (`tls.deny_file`). A node refuses them although a trusted CA signed them.",
    ),
    ("digest", "A hash of everything that happened in a simulated run. Runs with equal digests are identical."),
    ("dot", "The unique identifier of a write, assigned by its coordinator."),
    (
        "epoch",
        "A version number that increases with each change to the cluster's members or to a partition's replica set.",
    ),
    (
        "fallback-replica",
        "A node that accepts a write in place of an unreachable replica and later replays it to that replica.",
    ),
    (
        "fenced",
        "The state of a node that serves no requests, because it was removed or replaced, or because its disk has \
         lost acknowledged data. Status reports spell it `blank`.",
    ),
    (
        "hint",
        "Data stored for a replica that was unreachable (hinted handoff): the key of a missed write, or the write \
         itself if a fallback replica accepted it.",
    ),
    (
        "hinted-handoff",
        "Replaying missed writes to a replica when it becomes reachable again, from the hints that other nodes \
         stored.",
    ),
    (
        "history",
        "The record of client operations that the checker reads: each request, its reply, and the times of both.",
    ),
    ("hlc", "Hybrid logical clock: a clock that stays near the wall clock and never goes back. It timestamps writes."),
    (
        "incarnation",
        "A node's identity from an empty disk onward. A node that loses its disk returns as a new incarnation.",
    ),
    (
        "indeterminate",
        "The outcome of a write that too few replicas acknowledged in time: it may have been applied, or may still \
         be.",
    ),
    ("keyspace", "The keys with a given prefix, which share one mode: lww, siblings, register or chain."),
    (
        "lease",
        "The period in which a chain replica may serve reads on its own. It is not removed from the chain before its \
         lease expires.",
    ),
    (
        "linearizable",
        "Behaving like a single copy on which each operation takes effect at one instant between its request and its \
         reply.",
    ),
    ("lww", "Last writer wins: of two writes to a key, the one with the later timestamp is kept. Not linearizable."),
    (
        "merkle-tree",
        "A tree of hashes over a partition's keys. Replicas compare trees to find the keys that differ without \
         listing them all.",
    ),
    ("mutant", "A deliberate bug, applied to a copy of the source to test that the oracles detect it."),
    ("near-linear", "Checked directly, without a search, in little more time than it takes to sort the operations."),
    ("oracle", "The part of the simulator that checks a property during or after a run."),
    (
        "partition",
        "A share of the keys that is placed on replicas as a unit. As a fault, a network partition: some nodes cannot \
         reach others.",
    ),
    ("property", "A guarantee that the oracles check in simulated runs; `quorate help terms` lists them all."),
    ("quorum", "A set of replicas large enough that any two such sets overlap."),
    (
        "raft",
        "The consensus protocol that orders changes of membership and placement. Quorum reads and writes need no \
         leader.",
    ),
    ("read-repair", "Sending the newest version of a key to the replicas that a read found to be stale."),
    (
        "rebuild",
        "Copying a partition to a new or replaced replica, which counts toward quorums only once it is in sync.",
    ),
    ("register", "A key with linearizable reads and writes. Every operation contacts a majority of its replicas."),
    ("replica", "One of the nodes that store a key. Some JSON fields and metrics call it `home`."),
    (
        "scenario",
        "A named family of simulated runs, which determines their clusters, workloads and faults; see `quorate sim \
         list`.",
    ),
    (
        "search",
        "Checked by trying orders of the operations, because the replies do not identify the write that they \
         observed.",
    ),
    ("seed", "The number from which a simulated run is generated. The same seed gives the same run."),
    ("shrink", "Removing operations and faults from a failing run for as long as it still violates the same property."),
    (
        "sibling",
        "One of several concurrently written values of a key. All are kept until a client that has read them writes \
         the key.",
    ),
    ("sloppy-quorum", "A quorum in which fallback replicas may take the place of unreachable replicas."),
    ("snapshot", "A file with the state of a simulated run at one event, from which the run can continue."),
    ("sweep", "Simulating a range of seeds and checking each run."),
    ("swim", "The gossip protocol that detects failed members. It guides routing and never affects quorums."),
    ("tombstone", "A marker that replaces a deleted key, so that an older value cannot reappear."),
    (
        "trace",
        "A file that fixes the operations and faults of a run, with no randomness left, so that it can always be \
         replayed.",
    ),
    ("ttl", "Time to live: the period after which a value expires."),
    (
        "voter",
        "A member that replicates the Raft log and votes in elections. Membership changes need a majority of the \
         voters.",
    ),
    (
        "wal",
        "Write-ahead log: the files to which a node appends and syncs each write before it acknowledges the write.",
    ),
];

/// Other names for general terms: synonyms, and names that appear in released output.
const ALIASES: &[(&str, &str)] = &[
    ("abd", "register"),
    ("blank", "fenced"),
    ("causal-context", "context"),
    ("chain-replication", "chain"),
    ("fencing", "fenced"),
    ("founding", "bootstrap"),
    ("gossip", "swim"),
    ("home", "replica"),
    ("hybrid-logical-clock", "hlc"),
    ("last-writer-wins", "lww"),
    ("life", "incarnation"),
    ("linearizability", "linearizable"),
    ("merkle", "merkle-tree"),
    ("network-partition", "partition"),
    ("refill", "rebuild"),
    ("repair", "anti-entropy"),
    ("write-ahead-log", "wal"),
];

/// A heading, and its terms with their definitions.
type Group = (&'static str, Vec<(&'static str, &'static str)>);

fn groups() -> [Group; 3] {
    // Skip properties that are already general terms, such as `linearizable`.
    let is_new = |(name, _): &(&str, &str)| TERMS.iter().all(|(term, _)| term != name);
    let properties = Property::ALL.iter().map(|property| (property.name(), property.meaning())).filter(is_new);
    let anomalies = Anomaly::ALL.iter().map(|anomaly| (anomaly.name(), anomaly.meaning()));
    [
        ("General terms", TERMS.to_vec()),
        ("Properties checked in simulated runs", properties.collect()),
        ("Anomalies found in histories", anomalies.collect()),
    ]
}

/// Returns the definition of a term, if it exists. Accepts aliases, plurals, any case, and spaces in place of hyphens.
pub(crate) fn explain(name: &str) -> Option<String> {
    let name = name.to_lowercase().replace([' ', '_'], "-");
    let (term, meaning) = find(&name).or_else(|| find(name.strip_suffix('s')?))?;
    Some(format!("{term}: {meaning}\n"))
}

fn find(name: &str) -> Option<(&'static str, &'static str)> {
    let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, term)| term);
    definitions().find(|(term, _)| *term == name)
}

/// Yields the terms of the glossary.
fn definitions() -> impl Iterator<Item = (&'static str, &'static str)> {
    groups().into_iter().flat_map(|(_, terms)| terms)
}

/// Returns the whole glossary.
pub(crate) fn all() -> String {
    let mut text = String::new();
    for (heading, terms) in groups() {
        writeln!(text, "{}{heading}:\n", if text.is_empty() { "" } else { "\n" })
            .expect("writing to a String cannot fail");
        for (term, meaning) in terms {
            writeln!(text, "  {term:<21} {meaning}").expect("writing to a String cannot fail");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    #[test]
    fn every_term_is_defined_once() {
        let mut known = std::collections::BTreeSet::new();
        for (term, meaning) in definitions() {
            assert!(known.insert(term), "{term} is defined twice");
            assert!(meaning.ends_with('.') && !meaning.starts_with(' '), "{term}: the definition must be a sentence");
        }
        assert!(explain("overlap").is_some() && explain("converges").is_some() && explain("gremlin").is_none());
        for (alias, term) in ALIASES {
            assert!(!known.contains(alias), "the alias {alias} hides a term");
            assert!(known.contains(term), "the alias {alias} refers to the undefined term {term}");
        }
    }

    #[test]
    fn other_spellings_resolve_to_the_standard_term() {
        for (name, term) in [
            ("home", "replica"),
            ("repair", "anti-entropy"),
            ("siblings", "sibling"),
            ("sloppy quorum", "sloppy-quorum"),
            ("Merkle trees", "merkle-tree"),
            ("TTL", "ttl"),
        ] {
            assert!(explain(name).is_some_and(|text| text.starts_with(&format!("{term}: "))), "{name}");
        }
    }

    /// Returns the id of each mutant, such as `C01`, with the names in its `Oracle:` header.
    fn read_mutants() -> Vec<(String, Vec<String>)> {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sim/mutants");
        let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let read = |path: PathBuf| {
            let text = std::fs::read_to_string(path).unwrap();
            let (id, _) = text.split_once(':').expect("a mutant starts with its id");
            let oracles = text.lines().find_map(|line| line.strip_prefix("Oracle: "))?;
            Some((id.to_owned(), oracles.split(", ").map(str::to_owned).collect()))
        };
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "mutant")).filter_map(read).collect()
    }

    /// `QUORATE_WRITE_DOCS=1 cargo test -p quorate-cli terms` regenerates `docs/simulator/properties.md`.
    #[test]
    fn generated_docs_are_up_to_date() {
        let mut text = String::from(
            "# Properties\n\n\
             Oracles check these properties in [simulated runs](simulation.md); `quorate help PROPERTY` prints a \
             definition. The last\n\
             column gives up to three [mutants](../contributors/mutation-testing.md) in `sim/mutants` whose `Oracle:` header names the \
             property.\n\n\
             | property | meaning | mutants |\n\
             |---|---|---|\n",
        );
        let mut mutants = read_mutants();
        // Prefer the mutants that are most specific to a property.
        mutants.sort_by_key(|(id, oracles)| (oracles.len(), id.clone()));
        for (id, oracles) in &mutants {
            let is_known =
                |name: &String| ["*", "nondeterminism"].contains(&&**name) || Property::from_name(name).is_some();
            assert!(oracles.iter().all(is_known), "the `Oracle:` header of {id} names an unknown property");
        }
        for &property in Property::ALL {
            let name = property.name();
            let examples = mutants.iter().filter(|(_, oracles)| oracles.iter().any(|oracle| oracle == name));
            let examples: Vec<&str> = examples.take(3).map(|(id, _)| id.as_str()).collect();
            writeln!(text, "| {name} | {} | {} |", property.meaning(), examples.join(", ")).unwrap();
        }
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/simulator/properties.md");
        // The sections after the table are not generated.
        let current = std::fs::read_to_string(&page).expect("the page exists");
        text.push_str(current.find("\n## Protocol steps").map_or("", |at| &current[at..]));
        if std::env::var_os("QUORATE_WRITE_DOCS").is_some() {
            std::fs::write(&page, &text).expect("the page is writable");
        }
        let committed = std::fs::read_to_string(&page).expect("the page exists");
        assert!(
            committed == text,
            "properties.md is out of date; run the test with QUORATE_WRITE_DOCS=1 to regenerate it"
        );
    }
}
