//! Queries the status of every node in a cluster.
//!
//! The first reports list the other members, which are then queried in parallel.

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

/// The flags that select the admin endpoints to query.
#[derive(Args, Clone, Debug)]
pub(super) struct Admins {
    /// Comma-separated admin addresses (`listen.admin` in the nodes' configuration). One reachable node is enough; the
    /// others are discovered through it
    #[arg(long, default_value = "127.0.0.1:7401", value_delimiter = ',', value_name = "HOST:PORT")]
    pub(super) admin: Vec<String>,
    /// File that contains the admin token; required for nodes on other machines
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// Timeout for each node
    #[arg(long, default_value = "2s", value_parser = units::duration, value_name = "TIME")]
    pub(super) timeout: Duration,
}

/// Interval between status queries while a command waits for the cluster.
pub(super) const LOOK: Duration = Duration::from_millis(250);

/// The flags of a command that sends instructions to members and waits for the result.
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
    /// Runs `work` to completion and prints its output.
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

    /// Fetches and merges the current reports of all nodes.
    pub(super) async fn report(&self) -> Result<Report, Failure> {
        Ok(merge(self.admins.ask_all().await?))
    }

    /// Sends a command to a member.
    pub(super) async fn tell(&self, member: &Value, command: &[&[u8]]) -> Result<(), Failure> {
        tell(member, command, self.password.read()?.as_deref(), self.admins.timeout).await
    }
}

/// The reason why a node returned no report.
enum Silence {
    /// The node was unreachable, or is not a Quorate admin endpoint.
    Unreachable(String),
    /// The node denied access.
    Refused(String),
}

impl Admins {
    pub(super) fn token(&self) -> Result<Option<String>, Failure> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let token = std::fs::read_to_string(file).with_context(|| file.display().to_string());
        Ok(Some(token.or_exit(Exit::Io)?.trim_end().to_owned()))
    }

    /// Fetches and merges the reports of all nodes, blocking until done.
    pub(super) fn report(&self) -> Result<Report, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        Ok(merge(runtime.block_on(self.ask_all())?))
    }

    /// Fetches the reports of all nodes that respond, starting from the addresses in `--admin`.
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
        // Keep looking if a report comes from a permanently fenced node. It may be a duplicate or an earlier
        // incarnation of a healthy member, and may not know that member's address.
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
            // A node that does not respond is shown as such in the table.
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
            200 => Report::read(&answer.body)
                .ok_or_else(|| Silence::Unreachable("the response is not a Quorate status report".to_owned())),
            401 | 403 => Err(Silence::Refused(words())),
            _ => Err(Silence::Unreachable(format!("unexpected response to /v1/status: {}", words()))),
        }
    }
}

/// Builds the error for the case that no node returned a report, with advice.
fn nobody(silent: &[(&String, Silence)], has_token: bool) -> Failure {
    let told = silent.iter().map(|(address, silence)| match silence {
        Silence::Unreachable(why) | Silence::Refused(why) => format!("{address}: {why}"),
    });
    let told = told.collect::<Vec<_>>().join("; ");
    if silent.iter().any(|(_, silence)| matches!(silence, Silence::Refused(_))) {
        let advice = if has_token {
            "check that the token belongs to this cluster"
        } else {
            "pass the admin token with --token-file FILE"
        };
        return Failure { exit: Exit::Permission, error: anyhow::anyhow!("access denied: {told}; {advice}") };
    }
    let advice = "Give the admin address of a running node with --admin HOST:PORT (listen.admin in its configuration, also \
         logged at startup). If no node is running, start them with: quorate serve --config FILE";
    Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no node is reachable; {told}\n{advice}") }
}

/// Sends a command that is answered with OK to one member of a report.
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
