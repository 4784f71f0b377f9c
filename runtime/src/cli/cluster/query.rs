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
use super::replica_status::str_field;
use super::report::{Report, merge};
use crate::cli::console::{Console, ResultFile};
use crate::cli::exit::{CommandResult, Exit, Failure, OrExit};
use crate::cli::units;
use quorate_server::client::{Connection, Reply};

/// The flags that select the admin endpoints to query.
#[derive(Args, Clone, Debug)]
pub(super) struct AdminArgs {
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
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The flags of a command that sends instructions to members and waits for the result.
#[derive(Args, Debug)]
pub(super) struct ControlArgs {
    #[command(flatten)]
    pub(super) admins: AdminArgs,
    #[command(flatten)]
    password: PasswordFile,
    #[command(flatten)]
    file: ResultFile,
}

impl ControlArgs {
    /// Runs `work` to completion and prints its output.
    pub(super) fn execute(
        &self,
        console: &Console,
        work: impl Future<Output = Result<(String, Exit), Failure>>,
    ) -> CommandResult {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        let (output, exit) = runtime.block_on(work)?;
        console.print(&self.file, &output)?;
        Ok(exit)
    }

    /// Fetches and merges the current reports of all nodes.
    pub(super) async fn report(&self) -> Result<Report, Failure> {
        Ok(merge(self.admins.fetch_reports().await?))
    }

    /// Sends a command to a member.
    pub(super) async fn send_command(&self, member: &Value, command: &[&[u8]]) -> Result<(), Failure> {
        send_command(member, command, self.password.read()?.as_deref(), self.admins.timeout).await
    }
}

/// The reason why a node returned no report.
enum QueryError {
    /// The node was unreachable, or is not a Quorate admin endpoint.
    Unreachable(String),
    /// The node denied access.
    Refused(String),
}

impl AdminArgs {
    pub(super) fn token(&self) -> Result<Option<String>, Failure> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let token = std::fs::read_to_string(file).with_context(|| file.display().to_string());
        Ok(Some(token.or_exit(Exit::Io)?.trim_end().to_owned()))
    }

    /// Fetches and merges the reports of all nodes, blocking until done.
    pub(super) fn report(&self) -> Result<Report, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        Ok(merge(runtime.block_on(self.fetch_reports())?))
    }

    /// Fetches the reports of all nodes that respond, starting from the addresses in `--admin`.
    pub(super) async fn fetch_reports(&self) -> Result<Vec<Report>, Failure> {
        let token = self.token()?;
        let token = token.as_deref();
        let queried = self.admin.iter().map(|address| self.fetch_report(address, token));
        let responses = join_all(queried).await;
        let mut failures = Vec::new();
        let mut reports = BTreeMap::new();
        for (address, response) in self.admin.iter().zip(responses) {
            match response {
                Ok(report) => drop(reports.insert(report.text("seen_by").to_owned(), report)),
                Err(cause) => failures.push((address, cause)),
            }
        }
        if reports.is_empty() {
            return Err(no_report_error(&failures, token.is_some()));
        }
        // Keep looking if a report comes from a permanently fenced node. It may be a duplicate or an earlier
        // incarnation of a healthy member, and may not know that member's address.
        let has_report = |reports: &BTreeMap<String, Report>, name: &str| {
            reports.get(name).is_some_and(|report| !report.is_refused())
        };
        let mut queried: BTreeSet<String> = self.admin.iter().cloned().collect();
        loop {
            let known_admins = reports.values().flat_map(Report::admin_addresses);
            let missing = known_admins.filter(|(name, address)| !has_report(&reports, name) && !address.is_empty());
            let others: Vec<String> =
                missing.map(|(_, address)| address).filter(|address| queried.insert(address.clone())).collect();
            if others.is_empty() {
                return Ok(reports.into_values().collect());
            }
            // A node that does not respond is shown as such in the table.
            for report in
                join_all(others.iter().map(|address| self.fetch_report(address, token))).await.into_iter().flatten()
            {
                if !has_report(&reports, report.text("seen_by")) {
                    reports.insert(report.text("seen_by").to_owned(), report);
                }
            }
        }
    }

    async fn fetch_report(&self, address: &str, token: Option<&str>) -> Result<Report, QueryError> {
        let response = http::get(address, "/v1/status", token, self.timeout).await;
        let response = response.map_err(|error| QueryError::Unreachable(error.to_string()))?;
        let message = || String::from_utf8_lossy(&response.body).trim_end().to_owned();
        match response.code {
            200 => Report::read(&response.body)
                .ok_or_else(|| QueryError::Unreachable("the response is not a Quorate status report".to_owned())),
            401 | 403 => Err(QueryError::Refused(message())),
            _ => Err(QueryError::Unreachable(format!("unexpected response to /v1/status: {}", message()))),
        }
    }
}

/// Builds the error for the case that no node returned a report, with advice.
fn no_report_error(failures: &[(&String, QueryError)], has_token: bool) -> Failure {
    let details = failures.iter().map(|(address, cause)| match cause {
        QueryError::Unreachable(reason) | QueryError::Refused(reason) => format!("{address}: {reason}"),
    });
    let details = details.collect::<Vec<_>>().join("; ");
    if failures.iter().any(|(_, cause)| matches!(cause, QueryError::Refused(_))) {
        let advice = if has_token {
            "check that the token belongs to this cluster"
        } else {
            "pass the admin token with --token-file FILE"
        };
        return Failure { exit: Exit::Permission, error: anyhow::anyhow!("access denied: {details}; {advice}") };
    }
    let advice = "Give the admin address of a running node with --admin HOST:PORT (listen.admin in its configuration, also \
         logged at startup). If no node is running, start them with: quorate serve --config FILE";
    Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no node is reachable; {details}\n{advice}") }
}

/// Sends a command that is answered with OK to one member of a report.
async fn send_command(
    member: &Value,
    command: &[&[u8]],
    password: Option<&[u8]>,
    timeout: Duration,
) -> Result<(), Failure> {
    let mut connection = Connection::open(str_field(member, "client"), timeout).await.or_exit(Exit::Unreachable)?;
    if let Some(password) = password {
        authenticate(&mut connection, password, timeout).await?;
    }
    match connection.call(command, timeout).await.or_exit(Exit::Unreachable)? {
        Reply::Error(message) => {
            let exit = if message.starts_with("NOAUTH") { Exit::Permission } else { Exit::Temporary };
            Err(Failure { exit, error: anyhow::anyhow!("{}: {message}", str_field(member, "name")) })
        }
        _ => Ok(()),
    }
}
