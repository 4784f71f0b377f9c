//! `quorate cluster status`: queries every node and shows the result on one screen.
//!
//! Availability is taken from the node with the best view. During a network partition, that is a node on the side that
//! still works.

use std::time::Duration;

use clap::Args;
use quorate_server::observe::health::Verdict;

use super::query::{AdminArgs, AdminClient};
use super::report::text;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit, OrExit};
use crate::store::access::Access;

/// Show which members are up, which keys are available, and the state of each node
///
/// The first line is a summary. Exits with 0 if every key can be read and written, and with 75 otherwise.
#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    admins: AdminArgs,
    #[command(flatten)]
    file: ResultFile,
}

impl Status {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        let merged = runtime.block_on(self.admins.client()?.survey(None))?;
        let output = match console.format {
            Format::Text => text(&merged, console),
            Format::Json | Format::Jsonl => format!("{}\n", merged.received.0),
        };
        console.print(&self.file, &output)?;
        Ok(if merged.status.verdict == Verdict::Fail.label() { Exit::Temporary } else { Exit::Ok })
    }
}

/// Renders the status screen for the given admin addresses. Returns `None` if no node responds.
pub(crate) async fn status_screen(access: &Access, admin: Vec<String>, console: &Console) -> Option<String> {
    let admins = AdminClient {
        admin,
        access: access.clone(),
        token: None,
        timeout: Duration::from_secs(1),
        cluster: Default::default(),
    };
    Some(text(&admins.survey(None).await.ok()?, console))
}
