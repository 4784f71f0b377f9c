//! The glossary of terms used in the output, for `quorate help terms` and `quorate help TERM`.

use std::fmt::Write;

use quorate_checker::Anomaly;
use quorate_sim::Property;

/// General terms. Properties and anomalies are added from the simulator and the checker.
const TERMS: &[(&str, &str)] = &[
    ("boot", "One process start of a node. Peers accept messages only from the boot that completed the handshake."),
    (
        "chain",
        "The replicas of a key in a fixed order (chain replication). The head orders writes, each replica forwards \
         them, and a write is acknowledged once the tail has it.",
    ),
    (
        "context",
        "The causal context: the versions of a key that a client has read. It comes with every reply, and a write \
         that passes it back replaces exactly those versions.",
    ),
    (
        "delta-atomicity",
        "A measure of staleness: how far reads would have to be moved back in time to make every key linearizable \
         (Golab, Li, Shah, PODC 2011).",
    ),
    ("digest", "A hash of everything that happened in a simulated run. Runs with equal digests are identical."),
    (
        "epoch",
        "A version number that increases with each change to the cluster's members or to a partition's replica set.",
    ),
    (
        "hint",
        "Data stored for a replica that was unreachable (hinted handoff): the key of a missed write, or the write \
         itself if a fallback replica accepted it.",
    ),
    ("home", "An older name for replica, still used in some JSON fields: one of the nodes that store a key."),
    (
        "incarnation",
        "A node's identity from an empty disk onward. A node that loses its disk returns as a new incarnation.",
    ),
    (
        "indeterminate",
        "The outcome of a write that too few replicas acknowledged in time: it may have been applied, or may still \
         be.",
    ),
    (
        "lease",
        "The period in which a chain replica may serve reads on its own. It is not removed from the chain before \
         its lease expires.",
    ),
    (
        "linearizable",
        "Behaving like a single copy on which each operation takes effect at one instant between its request and \
         its reply.",
    ),
    ("lww", "Last writer wins: of two writes to a key, the one with the later timestamp is kept. Not linearizable."),
    ("near-linear", "Checked directly, without a search, in little more time than it takes to sort the operations."),
    ("quorum", "A set of replicas large enough that any two such sets overlap."),
    ("register", "A key with linearizable reads and writes. Every operation contacts a majority of its replicas."),
    (
        "search",
        "Checked by trying orders of the operations, because the replies do not identify the write that they \
         observed.",
    ),
    ("repair", "Anti-entropy: replicas compare their data and send each other what is missing."),
    ("seed", "The number from which a simulated run is generated. The same seed gives the same run."),
    (
        "siblings",
        "Concurrently written values of one key. All are kept until a client that has read them writes the key.",
    ),
    ("sloppy quorum", "A quorum in which fallback replicas may take the place of unreachable replicas."),
    ("tombstone", "A marker that replaces a deleted key, so that an older value cannot reappear."),
    (
        "trace",
        "A file that fixes the operations and faults of a run, with no randomness left, so that it can always be \
         replayed.",
    ),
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

/// Returns the definition of a term, if it exists.
pub(super) fn explain(name: &str) -> Option<String> {
    let mut terms = groups().into_iter().flat_map(|(_, terms)| terms);
    let (term, meaning) = terms.find(|(term, _)| *term == name)?;
    Some(format!("{term}: {meaning}\n"))
}

/// Returns the whole glossary.
pub(super) fn all() -> String {
    let mut text = String::new();
    for (heading, terms) in groups() {
        writeln!(text, "{}{heading}:\n", if text.is_empty() { "" } else { "\n" })
            .expect("writing to a String cannot fail");
        for (term, meaning) in terms {
            writeln!(text, "  {term:<18} {meaning}").expect("writing to a String cannot fail");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_term_is_defined_once() {
        let mut known = std::collections::BTreeSet::new();
        for (term, meaning) in groups().into_iter().flat_map(|(_, terms)| terms) {
            assert!(known.insert(term), "{term} is defined twice");
            assert!(meaning.ends_with('.') && !meaning.starts_with(' '), "{term}: the definition must be a sentence");
        }
        assert!(explain("overlap").is_some() && explain("converges").is_some() && explain("gremlin").is_none());
    }

    /// Returns the number of each mutant whose `Oracle:` header names this property.
    fn mutants_for(property: Property) -> Vec<String> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sim/mutants");
        let files = std::fs::read_dir(folder)
            .expect("the mutants directory exists")
            .map(|file| file.expect("the directory entry is readable").path());
        let mut patches: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "patch")).collect();
        patches.sort();
        let title = |patch| {
            let text: String = std::fs::read_to_string(patch).expect("the patch is readable text");
            let oracles = text.lines().find_map(|line| line.strip_prefix("Oracle: "))?.to_owned();
            let names_property = oracles.split(", ").any(|oracle| oracle == property.name());
            names_property.then(|| {
                text.lines()
                    .next()
                    .expect("the patch has a title line")
                    .split(':')
                    .next()
                    .expect("the title starts with a number")
                    .to_owned()
            })
        };
        patches.iter().filter_map(title).collect()
    }

    /// `QUORATE_WRITE_DOCS=1 cargo test -p quorate-runtime terms` regenerates both pages.
    #[test]
    fn generated_docs_are_up_to_date() {
        let write = |text: &mut String, line: &str| writeln!(text, "{line}").expect("writing to a String cannot fail");
        let mut glossary = String::from("# Glossary\n\n`quorate help TERM` prints the same definitions.\n");
        for (heading, terms) in groups() {
            write(&mut glossary, &format!("\n## {heading}\n\n| | |\n|---|---|"));
            terms.iter().for_each(|(term, meaning)| write(&mut glossary, &format!("| {term} | {meaning} |")));
        }
        let mut properties = String::from(
            "# Properties\n\nOracles check these properties in every simulated run. Each has caught mutants: \
             [patches](../../sim/mutants) with\ndeliberate bugs, which `sim/mutants/hunt` applies to a copy of the \
             tree before it sweeps seeds.\n\n| property | guarantee | mutants that target it |\n|---|---|---|\n",
        );
        for &property in Property::ALL {
            let mutants = mutants_for(property);
            assert!(!mutants.is_empty(), "no mutant targets the property {}", property.name());
            let row = format!("| {} | {} | {} |", property.name(), property.meaning(), mutants.join(" "));
            write(&mut properties, &row);
        }
        for (name, text) in [("glossary", glossary), ("properties", properties)] {
            let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name).with_extension("md");
            if std::env::var_os("QUORATE_WRITE_DOCS").is_some() {
                std::fs::write(&page, &text).expect("the page is writable");
            }
            let committed = std::fs::read_to_string(&page).expect("the page exists");
            assert!(
                committed == text,
                "{name}.md is out of date; run the test with QUORATE_WRITE_DOCS=1 to regenerate it"
            );
        }
    }
}
