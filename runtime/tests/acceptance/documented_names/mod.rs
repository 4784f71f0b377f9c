//! Checks that every name a release has given to users still exists: commands, flags, configuration keys, RESP
//! commands, error prefixes, HTTP routes, metrics, log events, JSON fields and exit codes.
//!
//! The names are in `fixtures/*.txt`; [`list`] describes the format. A name leaves only with a step in the changelog.
//! At a release, add its new names: with `--nocapture` each entry prints the facts that it found and that are not
//! listed.

mod facts;
mod list;
mod nodes;
mod probe;
mod replies;
mod source;

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::support::{Node, TIMEOUT};
use nodes::Nodes;

/// The name of a stage in the lists, and the step that leads to it from the stage before.
type Stage = (&'static str, fn(&mut Nodes));

/// Stages that need no node. `source` holds the names that only a rare fault would show.
const OFFLINE: [&str; 2] = ["offline", "source"];

/// `quorate demo` starts nodes of its own.
const DEMO: &str = "demo";

/// One node that requires a password and records its inputs.
const SINGLE_NODE: [Stage; 4] = [
    ("single", Nodes::start_single),
    ("signalled", |nodes| [Signal::HUP, Signal::USR1].into_iter().for_each(|signal| nodes.cluster[0].signal(signal))),
    ("terminated", |nodes| nodes.cluster[0].signal(Signal::TERM)),
    ("interrupted", |nodes| {
        nodes.start_single();
        nodes.cluster[0].signal(Signal::INT);
    }),
];

/// Three nodes. Probes talk to `n1`. In `replace`, `add` and `remove`, the lists run that command.
const CLUSTER: [Stage; 10] = [
    ("bootstrapping", |nodes| nodes.start_member(0)),
    ("ready", |nodes| (1..3).for_each(|at| nodes.start_member(at))),
    ("healthy", |_| {}),
    ("one-down", |nodes| nodes.cluster[2].kill()),
    ("restarted", |nodes| nodes.start_member(2)),
    ("replace", |nodes| {
        nodes.cluster[2].kill();
        nodes.start_empty("n3");
    }),
    ("joining", |nodes| nodes.start_empty("n4")),
    ("add", |_| {}),
    ("remove", |_| {}),
    ("no-quorum", |nodes| nodes.cluster[1..].iter_mut().for_each(Node::kill)),
];

#[test]
fn names_that_need_no_node_exist() {
    let nodes = Nodes::new(1);
    for stage in OFFLINE {
        check(stage, &nodes, Duration::ZERO);
    }
}

#[test]
fn names_of_the_demo_exist() {
    check(DEMO, &Nodes::new(1), TIMEOUT);
}

#[test]
fn names_of_a_single_node_exist() {
    check_stages(1, &SINGLE_NODE);
}

#[test]
fn names_of_a_cluster_exist() {
    check_stages(3, &CLUSTER);
}

#[test]
fn every_entry_belongs_to_a_stage_that_is_checked() {
    let with_nodes = SINGLE_NODE.iter().chain(&CLUSTER).map(|(name, _)| *name);
    let stages: Vec<&str> = with_nodes.chain(OFFLINE).chain([DEMO]).collect();
    for entry in list::entries() {
        assert!(stages.contains(&entry.stage.as_str()), "{}: unknown stage [{}]", entry.location, entry.stage);
    }
}

/// These probes infer that a name exists from the absence of an error, or from a search.
#[test]
fn invented_names_are_not_found() {
    let nodes = Nodes::new(1);
    for (probe, name) in [
        ("parses", "invented"),
        ("parses cluster", "invented"),
        ("parses sim", "--invented"),
        ("parses sim --scenario", "invented"),
        ("settings", "limits.invented=1"),
        ("settings", "invented.key=1"),
        ("source", "invented.event"),
    ] {
        let found = probe::run(probe, &[name.to_owned()], &nodes).unwrap();
        assert!(!found.facts.contains(name), "`{probe}` finds {name}");
    }
}

fn check_stages(size: usize, stages: &[Stage]) {
    let mut nodes = Nodes::new(size);
    for (stage, step) in stages {
        step(&mut nodes);
        check(stage, &nodes, TIMEOUT);
    }
}

/// Runs the probes of a stage in order, and repeats each until it shows all of its names.
fn check(stage: &str, nodes: &Nodes, timeout: Duration) {
    let entries: Vec<_> = list::entries().into_iter().filter(|entry| entry.stage == stage).collect();
    assert!(!entries.is_empty(), "no list has an entry for the stage [{stage}]");
    for list::Entry { location, probe, expected, .. } in entries {
        let deadline = Instant::now() + timeout;
        loop {
            let problem = match probe::run(&probe, &expected, nodes) {
                Ok(found) => {
                    let missing: Vec<_> = expected.iter().filter(|name| !found.facts.contains(*name)).collect();
                    if missing.is_empty() {
                        let unlisted: Vec<_> =
                            found.facts.into_iter().filter(|fact| !expected.contains(fact)).collect();
                        println!("{location}: not listed: {}", unlisted.join(" "));
                        break;
                    }
                    format!("documented names are missing: {missing:?}\n{}", found.output)
                }
                Err(error) => error.to_string(),
            };
            assert!(Instant::now() < deadline, "{location}: [{stage}] `{probe}`: {problem}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
