//! The command-line interface of the `quorate` binary. It is not part of the stable API.
//!
//! Each command parses its flags, calls one of the libraries, prints the result and returns an exit code. Verdicts are
//! computed only in the libraries. The two groups of commands do not import each other.
//!
//! | module         | contents                                                                    |
//! |----------------|-----------------------------------------------------------------------------|
//! | `shared`       | what both groups use: the console, exit codes, files, the version           |
//! | `lab`          | the offline commands: `sim`, `replay`, `trace` and `check`                  |
//! | `store`        | the commands that run or use the real store, with the cargo feature `store` |
//! | `html`         | the self-contained pages of runs, sweeps, histories and experiments         |
//! | `build_info`   | the commit of the binary                                                    |
//! | `help`         | `quorate help`                                                              |
//! | `terms`        | its glossary                                                                |
//! | `examples`     | the examples in each command's help                                         |
//! | `completion`   | `quorate completion`                                                        |
//! | `flag_files`   | the checks of path arguments that precede every command                     |

mod build_info;
mod completion;
mod examples;
mod flag_files;
mod help;
mod html;
mod lab;
// Some exit codes and parsers serve only the store's commands.
#[cfg_attr(not(feature = "store"), allow(dead_code))]
mod shared;
#[cfg(feature = "store")]
mod store;
mod terms;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use shared::console::{Console, Globals, print_stderr};
use shared::exit::{CommandResult, Exit, Failure, error_message};
use shared::version;

/// A distributed key-value store with a deterministic simulator, trace replay and a history checker
#[derive(Parser, Debug)]
#[command(
    name = "quorate",
    version = version::line(),
    disable_help_subcommand = true,
    arg_required_else_help = true,
    after_help = "For exit codes, run: quorate help exit-codes. For a glossary, run: quorate help terms"
)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    #[command(flatten)]
    Lab(Box<lab::Command>),
    #[cfg(feature = "store")]
    #[command(flatten)]
    Store(Box<store::Command>),
    Version(version::Version),
    Completion(completion::Completion),
    Help(help::Help),
}

/// Parses the command line and runs the command. `commit` is that of the binary, or `unknown`.
pub fn run(commit: &'static str) -> ExitCode {
    build_info::set_commit(commit);
    let mut command = examples::with_examples(Cli::command());
    let matches = command.try_get_matches_from_mut(std::env::args_os());
    let (cli, matches) = match matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches))) {
        Ok(parsed) => parsed,
        Err(error) => {
            // Help and version output are not errors, and neither is a reader that has closed the pipe.
            let _ = error.print();
            if !cfg!(feature = "store") && error.kind() == ErrorKind::InvalidSubcommand {
                print_stderr("note: this build has only the offline commands; `cargo run` builds the others too\n");
            }
            return if error.use_stderr() { Exit::Usage } else { Exit::Ok }.into();
        }
    };
    let console = Console::new(&cli.globals);
    let checked = flag_files::check_paths(&command, &matches).and_then(|()| flag_files::list(&matches).check());
    match checked.and_then(|()| dispatch(cli.command, &console)) {
        Ok(exit) => exit.into(),
        Err(Failure { exit, error }) => {
            console.print_diagnostic("error", error_message(&error));
            exit.into()
        }
    }
}

fn dispatch(command: Command, console: &Console) -> CommandResult {
    match command {
        Command::Lab(command) => command.run(console),
        #[cfg(feature = "store")]
        Command::Store(command) => command.run(console),
        Command::Version(version) => version.run(console),
        Command::Completion(completion) => completion.run(),
        Command::Help(help) => help.run(examples::with_examples(Cli::command())),
    }
}
