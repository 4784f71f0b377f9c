//! Queries the status of every node in a cluster.
//!
//! The first reports list the other members, which are then queried in parallel.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use clap::builder::ArgPredicate;
use futures::future::join_all;
use quorate_core::cluster::ClusterState;
use serde_json::Value;

use super::report::{Report, merge};
use super::survey::read_metadata;
use crate::shared::console::{Console, ResultFile};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::units;
use crate::store::access::{Access, AccessArgs};
use crate::store::error_reply::{advice, connection_failure, is_tls_refusal, printable, reply_failure};
use crate::store::http;
use crate::store::node_config::{self, Credentials, invalid_config};
use crate::store::same_cluster::{OTHER_CLUSTER, call_within};
use quorate_server::client::Reply;
use quorate_server::internal::ClusterIdentity;
use quorate_server::internal::status::MemberStatus;

/// The flags that select the admin endpoints to query.
#[derive(Args, Clone, Debug)]
pub(super) struct AdminArgs {
    /// Comma-separated admin addresses (`listen.admin` in the nodes' configuration). One reachable node is enough; the
    /// others are discovered through it
    #[arg(long, default_value = "127.0.0.1:7401", value_delimiter = ',', value_name = "HOST:PORT")]
    #[arg(default_value_if("config", ArgPredicate::IsPresent, None))]
    admin: Vec<String>,
    /// Configuration file of a member, which supplies the admin address and the credentials that no flag sets
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// File that contains the admin token; nodes on other machines require it, or a user with the admin right
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Timeout for each node
    #[arg(long, default_value = "2s", value_parser = units::duration, value_name = "TIME")]
    pub(super) timeout: Duration,
    #[command(flatten)]
    access: AccessArgs,
    /// The files are read only once, because they may be pipes.
    #[arg(skip)]
    loaded: OnceLock<Box<AdminClient>>,
}

/// A client of the admin endpoints, with its credentials loaded.
#[derive(Clone, Debug)]
pub(super) struct AdminClient {
    /// The addresses to query first.
    pub(super) admin: Vec<String>,
    pub(super) access: Access,
    pub(super) token: Option<String>,
    pub(super) timeout: Duration,
    /// The cluster of the first report that names one. The nodes of any other count as unreachable.
    pub(super) cluster: Arc<OnceLock<ClusterIdentity>>,
}

/// Interval between status queries while a command waits for the cluster.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The flags of a command that sends instructions to members and waits for the result.
#[derive(Args, Debug)]
pub(super) struct ControlArgs {
    #[command(flatten)]
    pub(super) admins: AdminArgs,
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

    /// Like [`Self::report`], with the cluster's metadata.
    pub(super) async fn survey(&self) -> Result<Report, Failure> {
        self.admins.client()?.survey(None).await
    }

    /// Sends a command that is answered with OK to one member of a report.
    pub(super) async fn send_command(&self, member: &MemberStatus, command: &[&[u8]]) -> Result<(), Failure> {
        self.try_command(member, command)
            .await?
            .map_or(Ok(()), |reason| Err(member_error(member, Exit::Temporary, &reason)))
    }

    /// Like [`Self::send_command`], but returns the member's error reply unless it denies access.
    pub(super) async fn try_command(
        &self,
        member: &MemberStatus,
        command: &[&[u8]],
    ) -> Result<Option<String>, Failure> {
        let (access, timeout) = (&self.admins.client()?.access, self.admins.timeout);
        let mut connection = access.open(&member.client, timeout).await.map_err(connection_failure)?;
        access.log_in(&mut connection, timeout).await?;
        let cluster = self.admins.client()?.cluster.get().cloned().unwrap_or_default();
        let Reply::Error(message) = call_within(&cluster, &mut connection, command, timeout).await? else {
            return Ok(None);
        };
        match reply_failure(&message) {
            Failure { exit: Exit::Permission, error } => {
                Err(member_error(member, Exit::Permission, &error.to_string()))
            }
            Failure { error, .. } => Ok(Some(error.to_string())),
        }
    }
}

fn member_error(member: &MemberStatus, exit: Exit, reason: &str) -> Failure {
    Failure { exit, error: anyhow::anyhow!("{}: {reason}", printable(&member.name)) }
}

/// The reason why a node returned no report.
enum QueryError {
    /// The node was unreachable, or is not a Quorate admin endpoint.
    Unreachable(String),
    /// The node denied access.
    Refused(String),
}

impl From<std::io::Error> for QueryError {
    fn from(error: std::io::Error) -> Self {
        if is_tls_refusal(&error) { Self::Refused(error.to_string()) } else { Self::Unreachable(error.to_string()) }
    }
}

impl AdminArgs {
    /// Reads the files that the flags name.
    pub(super) fn client(&self) -> Result<&AdminClient, Failure> {
        if let Some(client) = self.loaded.get() {
            return Ok(client);
        }
        let config = self.config.as_deref().map(|file| node_config::load(Some(file), &[]));
        let config = config.transpose().map_err(invalid_config)?;
        let found = config.as_ref().map_or_default(Credentials::of);
        let read = |file: &PathBuf| std::fs::read_to_string(file).with_context(|| file.display().to_string());
        let token = self.token_file.as_ref().or(found.token.as_ref()).map(read).transpose().or_exit(Exit::Io)?;
        let token = token.map(|token| token.trim_end().to_owned());
        let admin = match config {
            Some(config) if self.admin.is_empty() => vec![config.admin_address()],
            Some(_) | None => self.admin.clone(),
        };
        let client = AdminClient {
            admin,
            access: self.access.or(found).load()?,
            token,
            timeout: self.timeout,
            cluster: Arc::default(),
        };
        Ok(self.loaded.get_or_init(|| Box::new(client)))
    }

    /// Fetches and merges the reports of all nodes, blocking until done.
    pub(super) fn report(&self) -> Result<Report, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        Ok(merge(runtime.block_on(self.fetch_reports())?))
    }

    /// Fetches the reports of all nodes that respond, starting from the addresses in `--admin`.
    pub(super) async fn fetch_reports(&self) -> Result<Vec<Report>, Failure> {
        self.client()?.fetch_reports().await
    }
}

impl AdminClient {
    /// Fetches and merges the reports of all nodes, and adds the metadata if the best node provides it. The `previous`
    /// report supplies more addresses, in case the nodes in `--admin` are restarting.
    pub(super) async fn survey(&self, previous: Option<&Report>) -> Result<Report, Failure> {
        let reports = match (self.fetch_reports().await, previous) {
            (Err(failure), Some(previous)) if failure.exit == Exit::Unreachable => {
                let admin =
                    previous.admin_addresses().map(|(_, address)| address).filter(|it| !it.is_empty()).collect();
                Self { admin, ..self.clone() }.fetch_reports().await.or(Err(failure))?
            }
            (reports, _) => reports?,
        };
        let mut report = merge(reports);
        let known = previous.and_then(|previous| previous.survey.state.clone());
        let state = match known.filter(|state| state.epoch() == report.survey.epoch) {
            _ if !report.survey.is_from_member() => None,
            Some(state) => Some(state),
            // A procedure that needs the metadata says so.
            None => self.fetch_metadata(&report.source).await,
        };
        // A node that has restarted since its report may have an older state.
        if let Some(state) = state.filter(|state| state.epoch() >= report.survey.epoch) {
            report.survey.set_state(state);
        }
        Ok(report)
    }

    pub(super) async fn fetch_metadata(&self, address: &str) -> Option<ClusterState> {
        read_metadata(&self.get(address, "/v1/metadata").await.ok()?)
    }

    /// Fetches a JSON document from the first node that returns it.
    pub(super) async fn fetch_document(&self, path: &str) -> Result<Value, Failure> {
        let mut failures = Vec::new();
        for address in &self.admin {
            match self.get(address, path).await {
                Ok(body) => return serde_json::from_slice(&body).or_exit(Exit::Io),
                Err(cause) => failures.push((address, cause)),
            }
        }
        Err(no_report_error(&failures, self.token.is_some()))
    }

    /// Asks the only node in `--admin` whether stopping it, or `host`, is safe. Returns its verdict and the reason.
    pub(super) async fn ask_to_stop(&self, host: Option<&str>) -> Result<(bool, String), Failure> {
        let [address] = &self.admin[..] else {
            let verb = if host.is_some() { "ask" } else { "stop" };
            return Err(Failure::usage(format!(
                "--admin has several addresses; name only the node that you want to {verb}"
            )));
        };
        let path = host.map_or_else(|| "/stopz".to_owned(), |host| format!("/stopz/{host}"));
        let cause = match http::get(&self.access, address, &path, None, self.timeout).await {
            Err(error) => error.into(),
            Ok(response) => match (response.code, response.message().split_once(": ")) {
                (200, Some(("safe to stop", reason))) => return Ok((true, reason.to_owned())),
                (503, Some(("not safe to stop", reason))) => return Ok((false, reason.to_owned())),
                (404, Some(("unknown host", _))) => {
                    return Err(Failure::usage(
                        "no member has this host in its peer address; see: quorate cluster members",
                    ));
                }
                (401 | 403, _) => QueryError::Refused(response.message()),
                _ => {
                    return Err(Failure::usage(format!(
                        "{address} does not offer {path}; check that it is an admin port, and ask a member that runs \
                         this release"
                    )));
                }
            },
        };
        Err(no_report_error(&[(address, cause)], false))
    }

    /// Fetches the reports of all nodes that respond, including those that only the first reports name.
    pub(super) async fn fetch_reports(&self) -> Result<Vec<Report>, Failure> {
        let queried = self.admin.iter().map(|address| self.fetch_report(address));
        let responses = join_all(queried).await;
        let mut failures = Vec::new();
        let (mut reports, is_first_query) = (BTreeMap::new(), self.cluster.get().is_none());
        for (address, response) in self.admin.iter().zip(responses) {
            match response {
                Ok(report) if self.is_from_other_cluster(&report) => {
                    if is_first_query {
                        return Err(Failure::usage(format!(
                            "{address} belongs to another cluster than an earlier address in --admin; nothing was \
                             done; name the nodes of one cluster"
                        )));
                    }
                    failures.push((address, QueryError::Unreachable(OTHER_CLUSTER.to_owned())));
                }
                Ok(report) => drop(reports.insert(report.status.seen_by.clone(), report)),
                Err(cause) => failures.push((address, cause)),
            }
        }
        if reports.is_empty() {
            return Err(no_report_error(&failures, self.token.is_some()));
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
            for report in join_all(others.iter().map(|address| self.fetch_report(address))).await.into_iter().flatten()
            {
                if !self.is_from_other_cluster(&report) && !has_report(&reports, &report.status.seen_by) {
                    reports.insert(report.status.seen_by.clone(), report);
                }
            }
        }
    }

    /// Fetches the report of one member.
    pub(super) async fn fetch_report_of(&self, member: &MemberStatus) -> Result<Report, Failure> {
        if member.admin.is_empty() {
            return Err(member_error(member, Exit::Unreachable, "it has no admin port"));
        }
        let cause = match self.fetch_report(&member.admin).await {
            Ok(report) if report.status.seen_by == member.name && !self.is_from_other_cluster(&report) => {
                return Ok(report);
            }
            Ok(_) => format!("{} leads to another node", member.admin),
            Err(QueryError::Unreachable(reason)) => format!("{}: {reason}", member.admin),
            Err(refusal @ QueryError::Refused(_)) => {
                return Err(no_report_error(&[(&member.admin, refusal)], self.token.is_some()));
            }
        };
        Err(member_error(member, Exit::Unreachable, &cause))
    }

    fn is_from_other_cluster(&self, report: &Report) -> bool {
        let identity = report.identity();
        !identity.is_empty() && self.cluster.get_or_init(|| identity.clone()).is_other_cluster(&identity)
    }

    async fn fetch_report(&self, address: &str) -> Result<Report, QueryError> {
        Report::read(address, &self.get(address, "/v1/status").await?)
            .ok_or_else(|| QueryError::Unreachable("the response is not a Quorate status report".to_owned()))
    }

    /// Returns the body of a successful response.
    async fn get(&self, address: &str, path: &str) -> Result<Vec<u8>, QueryError> {
        match http::get(&self.access, address, path, self.token.as_deref(), self.timeout).await {
            Err(error) => Err(error.into()),
            Ok(response) => match response.code {
                200 => Ok(response.body),
                401 | 403 => Err(QueryError::Refused(response.message())),
                _ => Err(QueryError::Unreachable(format!("unexpected response to {path}: {}", response.message()))),
            },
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
        let error = match advice(&details) {
            Some(advice) => anyhow::anyhow!("access denied: {details}\n{advice}"),
            None if has_token => {
                anyhow::anyhow!("access denied: {details}; check that the token belongs to this cluster")
            }
            None => anyhow::anyhow!(
                "access denied: {details}; pass the admin token with --token-file FILE or a member's --config FILE, or \
                 log in as a user with the admin right (--user or --tls-cert)"
            ),
        };
        return Failure { exit: Exit::Permission, error };
    }
    let advice = "Give the admin address of a running node with --admin HOST:PORT (listen.admin in its configuration, also \
         logged at startup). If no node is running, start them with: quorate serve --config FILE";
    Failure { exit: Exit::Unreachable, error: anyhow::anyhow!("no node is reachable; {details}\n{advice}") }
}
