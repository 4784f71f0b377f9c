//! The checks of paths that precede every command: each must be local, and the files named by the flags that several
//! commands have must not overwrite one another.

use std::any::TypeId;
use std::path::{Path, PathBuf};

use clap::{ArgMatches, Command};

use super::shared::exit::Failure;
use super::shared::files::{Files, check_local};

/// Refuses any path argument of the selected subcommand that is not meant as a local file.
pub(crate) fn check_paths(command: &Command, matches: &ArgMatches) -> Result<(), Failure> {
    if let Some((name, matches)) = matches.subcommand() {
        return check_paths(command.find_subcommand(name).expect("the parser has found this subcommand"), matches);
    }
    for argument in command.get_arguments() {
        let value_name = argument.get_value_names().and_then(<[_]>::first).map_or("PATH", |name| name.as_str());
        let is_plain_path = argument.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        // Some arguments take a file or something else, such as a seed, or `-` for the standard input.
        if !is_plain_path && !value_name.starts_with("FILE") && !value_name.starts_with("TRACE") {
            continue;
        }

        let name = argument.get_long().map_or_else(|| value_name.to_owned(), |long| format!("--{long}"));
        for path in matches.get_raw(argument.get_id().as_str()).into_iter().flatten() {
            check_local(&name, Path::new(path))?;
            if is_plain_path && path == "-" {
                return Err(Failure::usage(format!(
                    "{name} does not take - for a standard stream; nothing was read or written; name a path, such as \
                     /dev/stdin or /dev/stdout for a single file, or ./- for that name"
                )));
            }
        }
    }
    Ok(())
}

/// Returns the files named by the flags that the store's client commands share.
pub(crate) fn list(mut matches: &ArgMatches) -> Files {
    while let Some((_, subcommand)) = matches.subcommand() {
        matches = subcommand;
    }
    // An error means that this command has no such flag.
    let path = |id| matches.try_get_one::<PathBuf>(id).ok().flatten();
    let files = Files::default();
    #[cfg(feature = "store")]
    let files = files.reads(path("output").and(path("config")).into_iter().flat_map(|file| {
        use super::store::node_config;

        // The command itself reports an invalid file.
        let config = node_config::load(Some(file), &[]).unwrap_or_default();
        node_config::Credentials::of(&config).into_paths().chain([file.clone()])
    }));
    files
        .reads(["password_file", "token_file", "tls_ca", "tls_cert", "tls_key"].into_iter().filter_map(path))
        .writes("--record", path("record"))
        .writes("--output", path("output"))
}

#[cfg(test)]
mod tests {
    use clap::{Arg, CommandFactory};

    use super::*;

    /// Returns each argument whose help shows a path, with the words of its command.
    fn path_arguments(command: &Command, words: &str) -> Vec<(String, Arg)> {
        let shows_path = |name: &str| ["FILE", "DIR", "FOLDER", "TRACE", "PATH"].iter().any(|word| name.contains(word));
        let own = command.get_arguments().filter(|it| it.get_value_names().is_some_and(|names| shows_path(&names[0])));
        let nested = command.get_subcommands().flat_map(|it| path_arguments(it, &format!("{words} {}", it.get_name())));
        own.map(|argument| (words.to_owned(), argument.clone())).chain(nested).collect()
    }

    #[test]
    fn every_path_argument_refuses_what_is_not_local() {
        let arguments = path_arguments(&crate::Cli::command(), "quorate");
        assert!(arguments.len() > 20, "the arguments are not found");
        for (words, argument) in arguments {
            // Alone in a command, it needs none of the arguments that go with it.
            let alone = Arg::new("path").value_name(&argument.get_value_names().unwrap()[0]);
            let command = Command::new("quorate").arg(alone.value_parser(argument.get_value_parser().clone()));
            let is_accepted = |path| {
                let matches = command.clone().try_get_matches_from(["quorate", path]);
                matches.is_ok_and(|matches| check_paths(&command, &matches).is_ok())
            };
            for path in ["s3://bucket/x@1", "https://host/x@1", "user@host:/x@1", "~/x@1"] {
                assert!(!is_accepted(path), "{words}: {} takes {path}", argument.get_id());
            }
        }
    }

    #[test]
    fn local_names_may_contain_a_colon_or_a_tilde() {
        for path in ["./s3:/x", "/mnt/s3:/x", "monday-12:30", "~x", "./~", "./-", ""] {
            assert!(check_local("--out", Path::new(path)).is_ok(), "{path}");
        }
    }
}
