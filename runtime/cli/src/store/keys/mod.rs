//! `quorate keys`: lists the keys of a cluster, one per line.

mod quorum;
mod replies;

use clap::Args;
use serde_json::json;

use super::kv::NodeArgs;
use crate::shared::console::{Console, Format, ResultFile, ignore_broken_pipe};
use crate::shared::exit::{CommandResult, Exit, Failure};
use quorate_server::client::text_or_base64;
use replies::Overview;

/// List the keys of the cluster, one per line, in no particular order
///
/// A key that exists throughout is listed exactly once, even while members fail, join or leave. Exits with 75 if keys
/// may be missing from the output, because too many members are down or still rebuilding.
#[derive(Args, Debug)]
pub(crate) struct Keys {
    /// List only matching keys: `*` matches any text, `?` one character, and `[ab]` one of the listed characters
    #[arg(default_value = "*")]
    pattern: String,
    #[command(flatten)]
    nodes: NodeArgs,
    #[command(flatten)]
    file: ResultFile,
}

impl Keys {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let mut out = console.result_writer(&self.file)?;
        let mut all = Vec::new();
        self.list(|key| match console.format {
            Format::Text => ignore_broken_pipe(writeln!(out, "{}", line(key))),
            Format::Jsonl => ignore_broken_pipe(writeln!(out, "{}", text_or_base64(key))),
            Format::Json => {
                all.push(text_or_base64(key));
                Ok(())
            }
        })?;
        if console.format == Format::Json {
            ignore_broken_pipe(writeln!(out, "{}", json!({ "schema": "quorate.keys/1", "keys": all })))?;
        }
        ignore_broken_pipe(out.flush())?;
        Ok(Exit::Ok)
    }

    /// Calls `emit` once for each key.
    fn list(&self, mut emit: impl FnMut(&[u8]) -> Result<(), Failure>) -> Result<(), Failure> {
        let overview = Overview::fetch(&self.nodes)?;
        let nodes = self.nodes.within(overview.identity.clone());
        quorum::list(&nodes, &overview, &self.pattern, &mut emit)
    }
}

/// Formats a key for one output line: verbatim, or JSON-encoded if it contains control characters or is not UTF-8.
pub(super) fn line(key: &[u8]) -> String {
    let plain = std::str::from_utf8(key).ok().filter(|text| !text.contains(char::is_control));
    plain.map_or_else(|| text_or_base64(key).to_string(), str::to_owned)
}
