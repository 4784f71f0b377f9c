//! Runs the probe of a list entry. Its first word selects the kind.
//!
//! | probe                          | facts                                                                      |
//! |--------------------------------|----------------------------------------------------------------------------|
//! | `[NAME=value]... quorate ARGS` | `exit=CODE`, and those of standard output                                  |
//! | `parses ARGS`                  | each expected argument that the command line parser accepts after `ARGS`   |
//! | `settings`                     | each expected `section.key=value`, if a file, `--set` and the environment all take it |
//! | `file PATH`                    | those of a file that an earlier probe wrote                                |
//! | `resp COMMANDS`                | see [`replies::resp`]                                                      |
//! | `http METHOD PATH`             | see [`replies::http`], and those of the body                               |
//! | `metrics`, `log`               | those of `/metrics`, and of the logs of all nodes                          |
//! | `node-exit`                    | `exit=CODE` of the node's process                                          |
//! | `source`                       | see [`source::literals`]                                                   |
//!
//! `{client}` and `{admin}` stand for the addresses of the node `n1`. `{trace}` stands for the trace that an earlier
//! probe left in the folder `sweep`, because the seed that fails differs between builds.

use std::{fs, io};

use super::facts::{self, Facts};
use super::nodes::Nodes;
use super::{replies, source};

#[derive(Default)]
pub(crate) struct Found {
    pub(crate) facts: Facts,
    /// The product's output, for use in failure messages.
    pub(crate) output: String,
}

pub(crate) fn run(probe: &str, expected: &[String], nodes: &Nodes) -> io::Result<Found> {
    let node = &nodes.cluster[0];
    let [client, admin] = [node.addresses.client, node.addresses.admin].map(|address| address.to_string());
    let mut probe = probe.replace("{client}", &client).replace("{admin}", &admin);
    if probe.contains("{trace}") {
        probe = probe.replace("{trace}", &failing_trace(nodes)?);
    }
    let words: Vec<&str> = probe.split_whitespace().collect();
    let of_text = |output: String, facts: fn(&str) -> Facts| Found { facts: facts(&output), output };
    Ok(match &words[..] {
        ["parses", prefix @ ..] => parses(nodes, prefix, expected)?,
        ["settings"] => settings(nodes, expected)?,
        ["file", path] => of_text(fs::read_to_string(nodes.cluster[0].folder().join(path))?, facts::of_output),
        ["resp", commands @ ..] => replies::resp(node, commands).map(|(output, facts)| Found { facts, output })?,
        ["http", request @ ..] => {
            let (body, head) = replies::http(node, request)?;
            let mut found = of_text(body, facts::of_output);
            found.facts.extend(head);
            found
        }
        ["metrics"] => of_text(replies::http(node, &["GET", "/metrics"])?.0, facts::of_metrics),
        ["log"] => of_text(nodes.logs(), facts::of_log),
        ["node-exit"] => {
            let code = node.exit_status().and_then(|status| status.code());
            Found { facts: code.map(|code| format!("exit={code}")).into_iter().collect(), output: nodes.logs() }
        }
        ["source"] => {
            let mut facts = source::literals();
            facts.retain(|literal| expected.contains(literal));
            Found { facts, output: String::new() }
        }
        _ => {
            let at = words.iter().position(|word| *word == "quorate");
            let (environment, command) = words.split_at(at.unwrap_or_else(|| panic!("unknown probe `{probe}`")));
            quorate(nodes, environment, &command[1..])?
        }
    })
}

fn failing_trace(nodes: &Nodes) -> io::Result<String> {
    let files = fs::read_dir(nodes.cluster[0].folder().join("sweep"))?.flatten();
    let paths = files.map(|file| format!("sweep/{}", file.file_name().display()));
    paths.filter(|path| path.ends_with(".trace.jsonl")).min().ok_or_else(|| io::Error::other("the sweep left no trace"))
}

fn quorate(nodes: &Nodes, environment: &[&str], arguments: &[&str]) -> io::Result<Found> {
    let variables = environment.iter().map(|variable| variable.split_once('=').expect("NAME=value"));
    let output = nodes.quorate().envs(variables).args(arguments).output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let mut facts = facts::of_output(&stdout);
    facts.extend(output.status.code().map(|code| format!("exit={code}")));
    Ok(Found { facts, output: format!("{}\n{stdout}{}", output.status, String::from_utf8_lossy(&output.stderr)) })
}

/// Finds the `arguments` that the parser accepts. It rejects an unknown subcommand, flag or value before it reaches
/// `--help`; otherwise it prints help and runs nothing.
fn parses(nodes: &Nodes, prefix: &[&str], arguments: &[String]) -> io::Result<Found> {
    let mut found = Found::default();
    for argument in arguments {
        let result = quorate(nodes, &[], &[prefix, &[argument, "--help"]].concat())?;
        if result.facts.contains("exit=0") {
            found.facts.insert(argument.clone());
        } else {
            found.output += &result.output;
        }
    }
    Ok(found)
}

/// Tries all settings at once. If one fails, none counts as found, and the output names the one at fault.
fn settings(nodes: &Nodes, settings: &[String]) -> io::Result<Found> {
    fs::write(nodes.cluster[0].folder().join("settings.toml"), settings.join("\n"))?;
    let unquoted: Vec<String> = settings.iter().map(|setting| setting.replace('"', "")).collect();
    let flags: Vec<&str> = unquoted.iter().flat_map(|setting| ["--set", setting]).collect();
    let pairs = unquoted.iter().map(|setting| setting.split_once('=').expect("section.key=value"));
    let (names, values): (Vec<String>, Vec<&str>) =
        pairs.map(|(key, value)| (format!("QUORATE_{}", key.replace('.', "_").to_uppercase()), value)).unzip();
    let variables: Vec<String> = names.iter().zip(values).map(|(name, value)| format!("{name}={value}")).collect();
    let variables: Vec<&str> = variables.iter().map(String::as_str).collect();

    let from_file = quorate(nodes, &[], &["serve", "--check-config", "--config", "settings.toml"])?;
    let from_flags = quorate(nodes, &[], &[&["serve", "--check-config"], &flags[..]].concat())?;
    // An unknown variable may cause only a warning, but the printed configuration names the origin of each value.
    let from_environment = quorate(nodes, &variables, &["serve", "--print-config"])?;
    let unused: Vec<_> = names.iter().filter(|name| !from_environment.facts.contains(*name)).collect();
    let is_accepted = from_file.facts.contains("exit=0") && from_flags.facts.contains("exit=0") && unused.is_empty();
    Ok(Found {
        facts: if is_accepted { settings.iter().cloned().collect() } else { Facts::new() },
        output: format!("file: {}--set: {}ignored variables: {unused:?}", from_file.output, from_flags.output),
    })
}
