//! Warns about a flag that has no effect because another flag is present or missing.
//!
//! These combinations are not errors, because released versions accept them. A flag whose effect depends on the input
//! is checked by its command.

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::shared::console::Console;

/// The condition under which flags have no effect.
enum Unused {
    With(&'static str),
    Without(&'static str),
}

/// Each rule has a command, some of its flags, and the condition.
const RULES: [(&str, &[&str], Unused); 6] = [
    ("replay", &["save-snapshot", "output", "format"], Unused::With("interactive")),
    ("trace diff", &["format"], Unused::With("apart")),
    ("serve", &["set", "join"], Unused::With("example-config")),
    ("demo", &["time", "rate", "faults"], Unused::Without("chaos")),
    ("demo", &["time"], Unused::With("kills")),
    ("demo", &["clients"], Unused::With("scenario")),
];

pub(crate) fn warn(mut matches: &ArgMatches, console: &Console) {
    let mut path = Vec::new();
    while let Some((name, subcommand)) = matches.subcommand() {
        path.push(name);
        matches = subcommand;
    }
    let is_given = |flag: &str| matches.value_source(&flag.replace('-', "_")) == Some(ValueSource::CommandLine);
    for (_, flags, unused) in RULES.into_iter().filter(|(command, ..)| *command == path.join(" ")) {
        let condition = match unused {
            Unused::With(other) if is_given(other) => format!("with --{other}"),
            Unused::Without(other) if !is_given(other) => format!("without --{other}"),
            Unused::With(_) | Unused::Without(_) => continue,
        };
        for flag in flags.iter().filter(|flag| is_given(flag)) {
            console.print_diagnostic("warning", format!("--{flag} has no effect {condition}"));
        }
    }
}
