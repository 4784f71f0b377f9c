//! One question to each node of a cluster.
//!
//! The first node that answers names the others; those are asked too, all at once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use futures::future::join_all;
use serde_json::Value;

use super::super::error_reply::authenticate;
use super::super::http;
use super::super::kv::PasswordFile;
use super::replica_status::word;
use super::report::{Report, merge};
use crate::cli::console::{Console, ResultFile};
use crate::cli::exit::{Ended, Exit, Failure, OrExit};
use crate::cli::units;
use quorate_server::client::{Connection, Reply};

/// Whom to ask.
#[derive(Args, Clone, Debug)]
pub(super) struct Admins {
    /// Admin ports to ask, separated by commas: `listen.admin` of the nodes' configuration. One that answers is enough, it
    /// names the others
    #[arg(long, default_value = "127.0.0.1:7401", value_delimiter = ',', value_name = "HOST:PORT")]
    pub(super) admin: Vec<String>,
    /// File with the admin token of the nodes; needed where they run on other machines
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// Wait so long for each node
    #[arg(long, default_value = "2s", value_parser = units::duration, value_name = "TIME")]
    pub(super) timeout: Duration,
}

/// Nodes are looked at so often while somebody waits for them.
pub(super) const LOOK: Duration = Duration::from_millis(250);

/// What a command needs that has members do something, and waits for it.
#[derive(Args, Debug)]
pub(super) struct Orders {
    #[command(flatten)]
    pub(super) admins: Admins,
    #[command(flatten)]
    password: PasswordFile,
    #[command(flatten)]
    file: ResultFile,
}

impl Orders {
    /// Does it to its end, and shows what came of it.
    pub(super) fn carry_out(
        &self,
        console: &Console,
        work: impl Future<Output = Result<(String, Exit), Failure>>,
    ) -> Ended {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        let (shown, exit) = runtime.block_on(work)?;
        console.print(&self.file, &shown)?;
        Ok(exit)
    }

    /// What all nodes tell now.
    pub(super) async fn report(&self) -> Result<Report, Failure> {
        Ok(merge(self.admins.ask_all().await?))
    }

    /// Tells a member what to do.
    pub(super) async fn tell(&self, member: &Value, command: &[&[u8]]) -> Result<(), Failure> {
        tell(member, command, self.password.read()?.as_deref(), self.admins.timeout).await
    }
}

/// Why a node did not tell.
enum Silence {
    /// Nobody answered.
    Unreachable(String),
    /// It answered, and did not tell.
    Refused(String),
}

impl Admins {
    pub(super) fn token(&self) -> Result<Option<String>, Failure> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let token = std::fs::read_to_string(file).with_context(|| file.display().to_string());
        Ok(Some(token.or_exit(Exit::Io)?.trim_end().to_owned()))
    }

    /// What all of them tell, as one report, for whoever has nothing else to do meanwhile.
    pub(super) fn report(&self) -> Result<Report, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        Ok(merge(runtime.block_on(self.ask_all())?))
    }

    /// The reports of all nodes that tell, those that were named first.
    pub(super) async fn ask_all(&self) -> Result<Vec<Report>, Failure> {
        let token = self.token()?;
        let token = token.as_deref();
        let asked = self.admin.iter().map(|address| self.ask(address, token));
        let answers = join_all(asked).await;
        let mut silent = Vec::new();
        let mut reports = BTreeMap::new();
        for (address, answer) in self.admin.iter().zip(answers) {
            match answer {
                Ok(report) => drop(reports.insert(report.text("seen_by").to_owned(), report)),
                Err(silence) => silent.push((address, silence)),
            }
        }
        if reports.is_empty() {
            return Err(nobody(&silent, token.is_some()));
        }
        // Who is refused may be the twin of a sound member, or its last life, and need not know where that one answers.
        let has_told = |reports: &BTreeMap<String, Report>, name: &str| {
            reports.get(name).is_some_and(|report| !report.is_refused())
        };
        let mut asked: BTreeSet<String> = self.admin.iter().cloned().collect();
        loop {
            let named = reports.values().flat_map(Report::admins);
            let open = named.filter(|(name, address)| !has_told(&reports, name) && !address.is_empty());
            let others: Vec<String> =
                open.map(|(_, address)| address).filter(|address| asked.insert(address.clone())).collect();
            if others.is_empty() {
                return Ok(reports.into_values().collect());
            }
            // Whoever does not tell now shows as such in the table.
            for report in join_all(others.iter().map(|address| self.ask(address, token))).await.into_iter().flatten() {
                if !has_told(&reports, report.text("seen_by")) {
                    reports.insert(report.text("seen_by").to_owned(), report);
                }
            }
        }
    }

    async fn ask(&self, address: &str, token: Option<&str>) -> Result<Report, Silence> {
        let answer = http::get(address, "/v1/status", token, self.timeout).await;
        let answer = answer.map_err(|error| Silence::Unreachable(error.to_string()))?;
        let words = || String::from_utf8_lossy(&answer.body).trim_end().to_owned();
        match answer.code {
            200 => Report::read(&answer.body).ok_or_else(|| Silence::Unreachable("it is no node of ours".to_owned())),
            401 | 403 => Err(Silence::Refused(words())),
            _ => Err(Silence::Unreachable(format!("it knows no /v1/status: {}", words()))),
        }
    }
}

/// Why there is nothing to show, and what to do.
fn nobody(silent: &[(&String, Silence)], has_token: bool) -> Failure {
    let told = silent.iter().map(|(address, silence)| match silence {
        Silence::Unreachable(why) | Silence::Refused(why) => format!("{address}: {why}"),
    });
    let told = told.collect::<Vec<_>>().join("; ");
    if silent.iter().any(|(_, silence)| matches!(silence, Silence::Refused(_))) {
        let advice = if has_token { "is that the token of this cluster?" } else { "present it with --token-file FILE" };
        return Failure { exit: Exit::Permission, error: anyhow::anyhow!("no node told: {told}; {advice}") };
    }
    let advice = "Name the admin port of a node that runs: --admin HOST:PORT (listen.admin in its configuration, and the \
                  line that it says when it starts). If none runs, start them: quorate serve --config FILE";
    Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no node answers; {told}\n{advice}") }
}

/// Gives one member of a report a command that is answered by OK.
async fn tell(member: &Value, command: &[&[u8]], password: Option<&[u8]>, patience: Duration) -> Result<(), Failure> {
    let mut connection = Connection::open(word(member, "client"), patience).await.or_exit(Exit::Unreachable)?;
    if let Some(password) = password {
        authenticate(&mut connection, password, patience).await?;
    }
    match connection.call(command, patience).await.or_exit(Exit::Unreachable)? {
        Reply::Error(words) => {
            let exit = if words.starts_with("NOAUTH") { Exit::Permission } else { Exit::Temporary };
            Err(Failure { exit, error: anyhow::anyhow!("{}: {words}", word(member, "name")) })
        }
        _ => Ok(()),
    }
}
