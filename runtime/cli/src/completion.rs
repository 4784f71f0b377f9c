//! `quorate completion SHELL`: prints a shell completion script.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::shared::console::ignore_broken_pipe;
use super::shared::exit::{CommandResult, Exit};

/// Print a completion script for a shell
#[derive(Args, Debug)]
pub(crate) struct Completion {
    /// Shell to generate the script for
    shell: Shell,
}

impl Completion {
    pub(crate) fn run(&self) -> CommandResult {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut super::Cli::command(), "quorate", &mut script);
        ignore_broken_pipe(std::io::Write::write_all(&mut std::io::stdout(), &script))?;
        Ok(Exit::Ok)
    }
}
