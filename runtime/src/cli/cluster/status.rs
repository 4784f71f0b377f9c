//! `quorate cluster status`: one question to each node, and one screen.
//!
//! What can be read and written is told by the node that has the best view of it: of two sides of a cut, the one that still
//! works.

use std::time::Duration;

use clap::Args;

use super::query::Admins;
use super::report::{merge, text};
use crate::cli::console::{Console, Format, ResultFile};
use crate::cli::exit::{Ended, Exit};

/// Show who is up, what still works, and how the nodes fare
///
/// The first line says what matters. Ends with 0 while every key can be read and written, and with 75 while some cannot.
#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    admins: Admins,
    #[command(flatten)]
    file: ResultFile,
}

impl Status {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let merged = self.admins.report()?;
        let shown = match console.format {
            Format::Text => text(&merged, console),
            Format::Json | Format::Jsonl => format!("{}\n", merged.value),
        };
        console.print(&self.file, &shown)?;
        Ok(if merged.text("verdict") == "fail" { Exit::Temporary } else { Exit::Ok })
    }
}

/// The same screen for whoever knows the admin ports; none while nobody answers.
pub(crate) async fn screen(admin: Vec<String>, console: &Console) -> Option<String> {
    let admins = Admins { admin, token_file: None, timeout: Duration::from_secs(1) };
    let reports = admins.ask_all().await.ok()?;
    Some(text(&merge(reports), console))
}
