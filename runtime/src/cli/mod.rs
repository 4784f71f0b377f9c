//! The command line: one file per command. Each command parses its flags, calls one of our libraries, prints, and says
//! how the process ends. Nothing here decides a verdict.

mod check;
mod completion;
mod console;
mod events;
mod examples;
mod exit;
mod files;
mod help;
mod html;
mod itself;
mod pages;
mod panics;
mod recording;
mod replay;
mod sim;
mod snapshot;
#[cfg(feature = "store")]
mod store;
mod terms;
mod trace;
mod units;
mod version;
mod walk;
mod why;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use console::{Console, Globals};
use exit::{Ended, Exit, Failure};
use files::Files;

/// A distributed key-value store whose whole protocol is a value you feed: simulate it, serve it, judge it, replay it
#[derive(Parser, Debug)]
#[command(
    name = "quorate",
    version = version::LINE,
    disable_help_subcommand = true,
    arg_required_else_help = true,
    after_help = "Exit codes: quorate help exit-codes. Words: quorate help terms"
)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Sim(Box<sim::Sim>),
    Replay(replay::Replay),
    Trace(trace::Trace),
    Check(check::Check),
    #[cfg(feature = "store")]
    Config(store::config::Config),
    #[cfg(feature = "store")]
    Serve(store::serve::Serve),
    #[cfg(feature = "store")]
    Cluster(store::cluster::Cluster),
    #[cfg(feature = "store")]
    Demo(store::demo::Demo),
    #[cfg(feature = "store")]
    Get(store::kv::Get),
    #[cfg(feature = "store")]
    Siblings(store::kv::Siblings),
    #[cfg(feature = "store")]
    Put(store::kv::Put),
    #[cfg(feature = "store")]
    Cas(store::kv::Cas),
    #[cfg(feature = "store")]
    Del(store::kv::Del),
    #[cfg(feature = "store")]
    Key(store::key::Key),
    #[cfg(feature = "store")]
    Keys(store::keys::Keys),
    #[cfg(feature = "store")]
    Bench(store::bench::Bench),
    Version(version::Version),
    Completion(completion::Completion),
    Help(help::Help),
}

/// Parses the command line and runs the command.
pub(crate) fn run() -> ExitCode {
    let matches = examples::under(Cli::command()).try_get_matches();
    let (cli, matches) = match matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches))) {
        Ok(parsed) => parsed,
        Err(error) => {
            // Help and version are results; a reader that has gone is nobody's failure.
            let _ = error.print();
            return if error.use_stderr() { Exit::Usage } else { Exit::Ok }.into();
        }
    };
    let console = Console::new(&cli.globals);
    match Files::of_shared_flags(&matches).check().and_then(|()| dispatch(cli.command, &console)) {
        Ok(exit) => exit.into(),
        Err(Failure { exit, error }) => {
            console.complain("error", exit::words(&error));
            exit.into()
        }
    }
}

fn dispatch(command: Command, console: &Console) -> Ended {
    match command {
        Command::Sim(sim) => sim.run(console),
        Command::Replay(replay) => replay.run(console),
        Command::Trace(trace) => trace.run(console),
        Command::Check(check) => check.run(console),
        #[cfg(feature = "store")]
        Command::Config(config) => config.run(console),
        #[cfg(feature = "store")]
        Command::Serve(serve) => serve.run(console),
        #[cfg(feature = "store")]
        Command::Cluster(cluster) => cluster.run(console),
        #[cfg(feature = "store")]
        Command::Demo(demo) => demo.run(console),
        #[cfg(feature = "store")]
        Command::Get(get) => get.run(console),
        #[cfg(feature = "store")]
        Command::Siblings(siblings) => siblings.run(console),
        #[cfg(feature = "store")]
        Command::Put(put) => put.run(console),
        #[cfg(feature = "store")]
        Command::Cas(cas) => cas.run(console),
        #[cfg(feature = "store")]
        Command::Del(del) => del.run(console),
        #[cfg(feature = "store")]
        Command::Key(key) => key.run(console),
        #[cfg(feature = "store")]
        Command::Keys(keys) => keys.run(console),
        #[cfg(feature = "store")]
        Command::Bench(bench) => bench.run(console),
        Command::Version(version) => version.run(console),
        Command::Completion(completion) => completion.run(),
        Command::Help(help) => help.run(examples::under(Cli::command())),
    }
}
