//! The usage examples shown at the end of each command's help.

use clap::Command;

/// For each command path, its example command lines with their descriptions.
const EXAMPLES: &[(&str, &[(&str, &str)])] = &[
    (
        "sim",
        &[
            ("quorate sim --seeds 0..10000", "check ten thousand simulated runs"),
            ("quorate sim --scenario unsafe-quorum --seeds 0..20", "run a scenario that is meant to fail"),
            ("quorate sim --seed 42 --history run.jsonl", "write one run's history for quorate check"),
            ("quorate sim --seed 0x1b2c --shrink 60s", "run one seed and shrink it if it fails"),
            ("quorate sim --seeds 0..10000 --report html --out out", "then open out/report.html in a browser"),
        ],
    ),
    (
        "sim experiment",
        &[
            ("quorate sim experiment --config n1.toml --lose region=eu", "what if this cluster loses a region?"),
            ("quorate sim experiment pbs --report html --out out", "compare staleness with the PBS paper"),
            ("quorate sim experiment region-loss --print -o mine.toml", "start a file of your own"),
        ],
    ),
    ("sim shrink", &[("quorate sim shrink run.trace.jsonl --time 60s -o small.trace.jsonl", "")]),
    (
        "sim branch",
        &[
            ("quorate sim branch run.trace.jsonl@812 --seeds 0..100", "continue from event 812 with other seeds"),
            ("quorate sim branch run.trace.jsonl@812 --set heal", "clear all faults at event 812"),
        ],
    ),
    ("sim merge", &[("quorate sim merge out/0 out/1 out/2 -o report", "")]),
    (
        "replay",
        &[
            ("quorate replay run.trace.jsonl -v", "print every event"),
            ("quorate replay run.trace.jsonl --interactive", "step forward and backward"),
            ("quorate replay 0x1b2c --until 1.5s --save-snapshot here.snap", ""),
        ],
    ),
    ("trace check-all", &[("quorate trace check-all traces", "check every trace under that directory")]),
    (
        "trace show",
        &[
            ("quorate trace show run.trace.jsonl --events --follow op40", "follow a single operation"),
            ("quorate trace show run.trace.jsonl --events --kind Store --from 1s", ""),
        ],
    ),
    (
        "trace record",
        &[("quorate trace record 0x1b2c --node n2 -o n2.node.jsonl", "record all inputs and effects of n2")],
    ),
    ("trace why", &[("quorate trace why run.trace.jsonl", "")]),
    ("trace diff", &[("quorate trace diff before.trace.jsonl after.trace.jsonl", "")]),
    (
        "trace html",
        &[
            ("quorate trace html run.trace.jsonl -o run.html", "then open run.html in a browser"),
            ("quorate trace html 0x1b2c --at 1.5s --budget 20MB", "a larger page, centred on that time"),
        ],
    ),
    (
        "check",
        &[
            ("quorate check history.edn", "check a history recorded by Jepsen"),
            ("quorate check history.jsonl --level strongest", "find the strongest level that holds"),
            ("quorate check history.edn --html history.html", "then open history.html in a browser"),
        ],
    ),
    (
        "config new",
        &[
            ("quorate config new --members n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3", "three machines, with TLS"),
            ("quorate config new --members 127.0.0.1,127.0.0.1,127.0.0.1 --out try", "a test cluster on one machine"),
            ("quorate config new --members 10.0.0.1,10.0.0.2,10.0.0.3 --plaintext", "in a trusted network"),
        ],
    ),
    (
        "config join",
        &[
            ("quorate config join n4=10.0.0.4 --config n1.toml", "write the directory n4"),
            ("quorate config join n5=10.0.1.5 --config n1.toml --set node.region=us", ""),
        ],
    ),
    ("cert ca", &[("quorate cert ca --cluster shop", "write tls/ca.crt and tls/ca.key")]),
    (
        "cert node",
        &[
            ("quorate cert node n4 --host 10.0.0.4,db4.example.com", "for a new member"),
            ("quorate cert node n1 --host 10.0.0.1 --force", "renew a certificate"),
        ],
    ),
    ("cert client", &[("quorate cert client app --days 90", "")]),
    (
        "user hash",
        &[("quorate user hash", "prompt for the password"), ("quorate user hash --password-file app.password", "")],
    ),
    (
        "serve",
        &[
            ("quorate serve --example-config", "print a configuration with all defaults"),
            ("quorate serve --config n1.toml --check-config", ""),
            ("quorate serve --config n1.toml", ""),
        ],
    ),
    (
        "cluster keyspace",
        &[
            ("quorate cluster keyspace add lock: --mode chain", ""),
            ("quorate cluster keyspace levels sib: --r 1 --w 3", ""),
            ("quorate cluster keyspace replicas --all --n 5 --dry-run", "show what would move"),
            ("quorate cluster keyspace replicas lin: --regions eu=3,us=2", ""),
        ],
    ),
    (
        "cluster can-stop",
        &[
            ("quorate cluster can-stop", "ask the node on this machine"),
            ("quorate cluster can-stop --config n1.toml --within 5m", "wait until n1 can be stopped"),
            ("quorate cluster can-stop --host 10.0.0.1", "ask about all members of a host"),
        ],
    ),
    (
        "cluster status",
        &[
            ("quorate cluster status", "query the node on this machine"),
            ("quorate cluster status --config n1.toml", "use the address and credentials in a node's file"),
            ("quorate cluster status --admin 10.0.0.1:7401 --token-file admin.token", "query a remote node"),
            ("quorate cluster status --tls-ca tls/ca.crt", "query a node over TLS"),
        ],
    ),
    (
        "demo",
        &[
            ("quorate demo -n 5", "five processes, with a prompt to inject faults"),
            ("quorate demo --regions eu=3,us=2,ap=2", "three regions, 80 ms apart, with a prompt"),
            ("quorate demo -n 6 --regions 3 --chaos --yes", "compare consistency levels under faults"),
            ("quorate demo -n 3 --chaos --time 10m --yes", "inject faults unattended, then check"),
            ("quorate demo --chaos --faults leader,kill --yes", "see the impact of losing the Raft leader"),
        ],
    ),
    (
        "get",
        &[
            ("quorate get cart --addr 127.0.0.1:7001", ""),
            ("quorate get cart --level all", ""),
            ("quorate get cart --tls-ca tls/ca.crt --user app --password-file app.password", ""),
        ],
    ),
    ("siblings", &[("quorate siblings sib:cart", "list concurrently written values")]),
    ("key", &[("quorate key explain cart", "show its replicas and which are stale")]),
    ("keys", &[("quorate keys", ""), ("quorate keys user:*:cart", "")]),
    ("put", &[("quorate put cart apple --addr 127.0.0.1:7001,127.0.0.1:7002", "")]),
    (
        "cas",
        &[
            ("quorate cas cas:leader n1 --absent", "succeeds only for the first writer"),
            ("quorate cas cas:leader n2 --from n1", "succeeds only if the value is still n1"),
        ],
    ),
    ("del", &[("quorate del cart", "")]),
    (
        "backup",
        &[
            ("quorate backup --addr 10.0.0.1:6379 --out monday", "run it again to resume"),
            ("quorate backup --out monday --level quorum", "while a node is down"),
            ("quorate backup --out monday --survivor n1.data", "from the last node, once it is stopped"),
        ],
    ),
    ("backup verify", &[("quorate backup verify monday", "")]),
    ("restore", &[("quorate restore monday --addr 10.0.1.1:6379", "run it again to resume")]),
    ("import", &[("quorate import redis://10.0.2.1:6379 --addr 10.0.0.1:6379", "run it again to resume")]),
    (
        "bench",
        &[
            ("quorate bench --addr 127.0.0.1:7001 --clients 50 --time 10s", ""),
            ("quorate bench --ycsb b --rate 5000", "YCSB workload B; latency counts from the scheduled start"),
        ],
    ),
    ("completion", &[("quorate completion bash", "")]),
    ("help", &[("quorate help exit-codes", ""), ("quorate help overlap", "explain a term")]),
];

/// Adds the examples to the help of each subcommand.
pub(crate) fn with_examples(root: Command) -> Command {
    EXAMPLES.iter().fold(root, |root, (path, lines)| {
        let widest = lines.iter().map(|(line, _)| line.len()).max().unwrap_or(0);
        let line =
            |(line, description): &(&str, &str)| format!("  {line:widest$}  {description}").trim_end().to_owned();
        let text = format!("Examples:\n{}", lines.iter().map(line).collect::<Vec<_>>().join("\n"));
        set_after_help(root, &path.split(' ').collect::<Vec<_>>(), text)
    })
}

fn set_after_help(command: Command, path: &[&str], text: String) -> Command {
    match path.split_first() {
        None => command.after_help(text),
        // A build without the `store` feature lacks most commands.
        Some((name, _)) if command.find_subcommand(name).is_none() => command,
        Some((name, rest)) => command.mut_subcommand(name, |command| set_after_help(command, rest, text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_of_absent_commands_are_skipped() {
        let root = with_examples(Command::new("quorate").subcommand(Command::new("sim")));
        let help = root.find_subcommand("sim").and_then(Command::get_after_help).unwrap();
        assert!(help.to_string().contains("quorate sim --seeds"));
    }

    #[test]
    #[cfg(feature = "store")]
    fn every_example_parses() {
        use clap::CommandFactory;

        for (path, lines) in EXAMPLES {
            for (line, _) in *lines {
                assert!(
                    line.starts_with(&format!("quorate {path}")),
                    "{line} is listed under the wrong command {path}"
                );
                let parsed = crate::Cli::command().try_get_matches_from(line.split(' '));
                assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
            }
        }
    }
}
