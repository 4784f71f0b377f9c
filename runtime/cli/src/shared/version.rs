//! `quorate version`: identifies the build.

use std::sync::LazyLock;

use clap::Args;
use serde_json::json;

use super::console::{Console, Format, ResultFile};
use super::exit::{CommandResult, Exit};
pub(crate) use crate::build_info::{commit, short_commit};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const FEATURES: &[&str] = if cfg!(feature = "store") { &["store"] } else { &[] };

/// Print the version, commit and schema versions
#[derive(Args, Debug)]
pub(crate) struct Version {
    #[command(flatten)]
    file: ResultFile,
}

/// Returns the output of `--version`.
pub(crate) fn line() -> &'static str {
    static LINE: LazyLock<String> = LazyLock::new(|| format!("{VERSION} ({})", commit()));
    &LINE
}

/// Returns the fingerprint of the source files that determine the behaviour of a simulated run.
pub(crate) fn core() -> &'static str {
    static CORE: LazyLock<String> = LazyLock::new(quorate_sim::build_fingerprint);
    &CORE
}

/// Returns the commit and the state of the working tree, such as `3f2c1ab (clean)`. Outside a checkout of that commit,
/// returns only the commit.
pub(crate) fn commit_state() -> String {
    let git = |arguments: &[&str]| {
        let output = std::process::Command::new("git").args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
    };
    let short = short_commit();
    match git(&["rev-parse", "HEAD"]) {
        Some(head) if head == commit() => match git(&["status", "--porcelain", "--untracked-files=no"]) {
            Some(changes) if changes.is_empty() => format!("{short} (clean)"),
            Some(_) => format!("{short}+dirty"),
            None => short.to_string(),
        },
        Some(_) | None => short.to_string(),
    }
}

impl Version {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let profile = if cfg!(debug_assertions) { "debug" } else { "release" };
        let text = match console.format {
            Format::Text => format!(
                "quorate {VERSION} ({})\ncore {}  {profile}  features: {}\n",
                short_commit(),
                core(),
                if FEATURES.is_empty() { "none".to_string() } else { FEATURES.join(", ") },
            ),
            Format::Json | Format::Jsonl => {
                let object = json!({
                    "schema": "quorate.version/1", "version": VERSION, "commit": commit(), "core": core(),
                    "profile": profile, "features": FEATURES, "trace_schema": 1, "history_schema": 1,
                });
                format!("{object}\n")
            }
        };
        console.print(&self.file, &text)?;
        Ok(Exit::Ok)
    }
}
