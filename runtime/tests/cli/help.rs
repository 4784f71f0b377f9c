//! Snapshot tests of every command's `--help` text, so that it never changes by accident.
#![cfg(feature = "store")]

use std::os::unix::process::CommandExt;

use crate::support::binary;

/// All commands and subcommands.
const COMMANDS: [&str; 68] = [
    "",
    "sim",
    "sim list",
    "sim experiment",
    "sim shrink",
    "sim branch",
    "sim merge",
    "replay",
    "trace",
    "trace check-all",
    "trace show",
    "trace record",
    "trace why",
    "trace diff",
    "trace html",
    "check",
    "config",
    "config new",
    "config join",
    "cert",
    "cert ca",
    "cert node",
    "cert client",
    "user",
    "user hash",
    "serve",
    "cluster",
    "cluster status",
    "cluster repair",
    "cluster add",
    "cluster events",
    "cluster members",
    "cluster recover",
    "cluster remove",
    "cluster ring",
    "cluster replace",
    "cluster can-stop",
    "cluster merkle",
    "cluster hints",
    "cluster upgrade",
    "cluster keyspace",
    "cluster keyspace add",
    "cluster keyspace cancel",
    "cluster keyspace levels",
    "cluster keyspace replicas",
    "cluster weight",
    "cluster drain",
    "cluster rebalance",
    "cluster rebalance pause",
    "cluster rebalance resume",
    "cluster rebalance abort",
    "demo",
    "get",
    "siblings",
    "key",
    "key explain",
    "keys",
    "put",
    "cas",
    "del",
    "backup",
    "backup verify",
    "restore",
    "import",
    "bench",
    "version",
    "completion",
    "help",
];

fn help(command: &str) -> String {
    let mut quorate = binary::command();
    // The usage line has the name under which the binary was started.
    quorate.arg0("quorate");
    quorate.args(command.split_whitespace()).arg("--help").env("COLUMNS", "100").env_remove("CLICOLOR_FORCE");
    let output = quorate.output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn help_text_matches_snapshots() {
    for command in COMMANDS {
        let name = if command.is_empty() { "quorate".to_string() } else { command.replace(' ', "-") };
        insta::with_settings!({ prepend_module_to_snapshot => false }, { insta::assert_snapshot!(name, help(command)) });
    }
}

#[test]
fn command_list_covers_every_subcommand() {
    for command in COMMANDS {
        let text = help(command);
        let Some((_, listed)) = text.split_once("Commands:\n") else { continue };
        for line in listed.lines().take_while(|line| !line.is_empty()) {
            // Skip continuation lines, which are indented further.
            let Some(subcommand) = line.strip_prefix("  ").filter(|rest| !rest.starts_with(' ')) else { continue };
            let subcommand = subcommand.split_whitespace().next().unwrap();
            let path = format!("{command} {subcommand}");
            assert!(COMMANDS.contains(&path.trim()), "{path} is missing from COMMANDS");
        }
    }
}
