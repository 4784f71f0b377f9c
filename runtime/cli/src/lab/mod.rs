//! The offline commands, which need no server: `sim`, `replay`, `trace` and `check`.
//!
//! | module      | contents                                                                    |
//! |-------------|-----------------------------------------------------------------------------|
//! | `sim`       | `quorate sim`: sweeps, shrinking and experiments                            |
//! | `replay`    | `quorate replay`                                                            |
//! | `debugger`  | `quorate replay --interactive`                                              |
//! | `trace`     | `quorate trace`                                                             |
//! | `why`       | `quorate trace why` and `quorate trace diff`                                |
//! | `html`      | `quorate trace html`; the pages themselves are in the crate's module `html` |
//! | `check`     | `quorate check`                                                             |
//! | `events`    | prints a run event by event                                                 |
//! | `run_file`  | recognizes and reads traces, snapshots and node recordings                  |
//! | `snapshot`  | opens a snapshot, also one of another build                                 |
//! | `recording` | opens a node recording, also one of another build                           |
//! | `panics`    | the panic hook for simulated runs                                           |

mod check;
mod debugger;
mod events;
mod html;
mod panics;
mod recording;
mod replay;
mod run_file;
mod sim;
mod snapshot;
mod trace;
mod why;

use clap::Subcommand;

use super::shared::console::Console;
use super::shared::exit::CommandResult;
use panics::with_quiet_hook;

/// The verdict on a run that has met the exemption `search-budget`.
const UNDECIDED: &str = "unknown: the search for an order of a key's operations has used up its budget";

// No doc comment: clap would use it as the description of `quorate` itself. The variants are in the order of the help.
#[derive(Subcommand, Debug)]
pub(super) enum Command {
    Sim(Box<sim::Sim>),
    Replay(replay::Replay),
    Trace(trace::Trace),
    Check(check::Check),
}

impl Command {
    pub(super) fn run(self, console: &Console) -> CommandResult {
        match self {
            Self::Sim(sim) => with_quiet_hook(|| sim.run(console)),
            Self::Replay(replay) => with_quiet_hook(|| replay.run(console)),
            Self::Trace(trace) => with_quiet_hook(|| trace.run(console)),
            Self::Check(check) => check.run(console),
        }
    }
}
