//! `quorate help [COMMAND]...`, `quorate help exit-codes`, `quorate help terms`.

use std::fmt::Write;

use clap::Args;

use super::shared::console::ignore_broken_pipe;
use super::shared::exit::{CommandResult, Exit, Failure};
use super::terms;

/// Show help for a command, the exit codes or a term used in the output
#[derive(Args, Debug)]
pub(crate) struct Help {
    /// A command, such as `sim` or `trace show`; `exit-codes`; `terms`; or a single term, such as `overlap`
    topic: Vec<String>,
}

impl Help {
    pub(crate) fn run(&self, root: clap::Command) -> CommandResult {
        let topic: Vec<&str> = self.topic.iter().map(String::as_str).collect();
        let text = match topic[..] {
            ["exit-codes"] => exit_codes(),
            ["terms"] => terms::all(),
            _ => self.command_help(root)?,
        };
        ignore_broken_pipe(std::io::Write::write_all(&mut std::io::stdout(), text.as_bytes()))?;
        Ok(Exit::Ok)
    }

    fn command_help(&self, mut command: clap::Command) -> Result<String, Failure> {
        command.build();
        for word in &self.topic {
            let Some(subcommand) = command.find_subcommand(word) else {
                let topic = self.topic.join(" ");
                let unknown =
                    || Failure::usage(format!("no help topic '{topic}'; try: quorate help, quorate help terms"));
                return terms::explain(&topic).ok_or_else(unknown);
            };
            command = subcommand.clone();
        }
        Ok(command.render_long_help().to_string())
    }
}

fn exit_codes() -> String {
    let mut text = String::from("Exit codes:\n\n");
    for (_, code, description) in Exit::TABLE {
        writeln!(text, "  {code:>3}  {description}").expect("writing to a String cannot fail");
    }
    text
}
