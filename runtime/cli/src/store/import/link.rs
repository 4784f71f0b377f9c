//! One connection to a node of the source.
//!
//! It is never reopened: a `SCAN` cursor is valid only within one process, and for a user who may not run `INFO`, the
//! open connection is the only proof of that. Instead it is kept busy, so that the source's idle timeout never closes it.

use std::fmt::Display;
use std::io;
use std::pin::pin;
use std::time::Duration;

use quorate_server::client::{Connection, Reply};
use quorate_server::tls::Socket;

use crate::shared::exit::{Exit, Failure};
use crate::store::access::Access;
use crate::store::error_reply::{is_tls_refusal, printable};
use crate::store::transfer::{advise, failure};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Half of the shortest idle timeout that Redis can have.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Link {
    pub(super) address: String,
    connection: Connection<Socket>,
}

impl Link {
    /// Connects, logs in, and selects the database.
    pub(super) async fn open(address: &str, access: &Access, database: u32) -> Result<Self, Failure> {
        let connection = access.open(address, TIMEOUT).await.map_err(|error| io_failure(address, &error))?;
        let mut link = Self { address: address.to_owned(), connection };
        if let Some(password) = &access.password {
            let user = access.user.iter().map(String::as_bytes);
            link.call(&[&b"AUTH"[..]].into_iter().chain(user).chain([password.bytes()]).collect::<Vec<_>>()).await?;
        }
        if database != 0 {
            link.call(&[b"SELECT", database.to_string().as_bytes()]).await?;
        }
        Ok(link)
    }

    /// Sends one request. An error reply is a failure.
    pub(super) async fn call(&mut self, request: &[&[u8]]) -> Result<Reply, Failure> {
        self.push(request);
        self.receive().await
    }

    /// Like [`Self::call`], but returns `None` if the user may not run the command, or the source does not have it.
    pub(super) async fn call_optional(&mut self, request: &[&[u8]]) -> Result<Option<Reply>, Failure> {
        self.push(request);
        match self.receive_any().await? {
            Reply::Error(text) if text.starts_with("NOPERM") || text.starts_with("ERR unknown") => Ok(None),
            reply => self.accept(reply).map(Some),
        }
    }

    /// Returns whether the user may run a command that takes one key.
    pub(super) async fn may_run(&mut self, command: &[u8]) -> Result<bool, Failure> {
        self.push(&[command, b"quorate-probe"]);
        // The lack of a right for this key, like a redirection, shows that the command is allowed.
        let is_denial =
            |text: &str| text.starts_with("NOPERM") && text.contains("to run") || text.starts_with("ERR unknown");
        Ok(!matches!(self.receive_any().await?, Reply::Error(text) if is_denial(&text)))
    }

    pub(super) fn push(&mut self, request: &[&[u8]]) {
        self.connection.push(request);
    }

    /// Sends the queued requests, and returns the next reply unless it is an error.
    pub(super) async fn receive(&mut self) -> Result<Reply, Failure> {
        let reply = self.receive_any().await?;
        self.accept(reply)
    }

    /// Sends the queued requests, and returns the next reply.
    pub(super) async fn receive_any(&mut self) -> Result<Reply, Failure> {
        let exchange = async {
            self.connection.flush().await?;
            self.connection.read().await
        };
        let reply = tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|timeout| Err(timeout.into()));
        reply.map_err(|error| io_failure(&self.address, &error))
    }

    /// Turns an error reply into a failure.
    pub(super) fn accept(&self, reply: Reply) -> Result<Reply, Failure> {
        match reply {
            Reply::Error(text) if ["NOAUTH", "WRONGPASS", "NOPERM"].iter().any(|it| text.starts_with(it)) => {
                let advice = match text.starts_with("NOPERM") {
                    true => "The source's user needs the rights ~* +@read",
                    false => "Check the URL and --source-password-file",
                };
                Err(advise(self.failure(Exit::Permission, text), advice))
            }
            Reply::Error(text) => Err(self.failure(Exit::Temporary, text)),
            reply => Ok(reply),
        }
    }

    /// Awaits `work`, and keeps the connection from being idle meanwhile.
    pub(super) async fn keep_alive_during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Failure> {
        let mut work = pin!(work);
        loop {
            if let Ok(result) = tokio::time::timeout(KEEPALIVE_INTERVAL, &mut work).await {
                return Ok(result);
            }
            // Unlike `PING`, it needs only the right to read. A refusal counts as activity too.
            self.push(&[b"DBSIZE"]);
            self.receive_any().await?;
        }
    }

    pub(super) fn unexpected(&self) -> Failure {
        self.failure(Exit::Incompatible, "a reply has an unexpected form")
    }

    pub(super) fn failure(&self, exit: Exit, problem: impl Display) -> Failure {
        source_failure(exit, &self.address, problem)
    }
}

pub(super) fn source_failure(exit: Exit, address: &str, problem: impl Display) -> Failure {
    failure(exit, printable(&format!("the source {address}: {problem}")))
}

fn io_failure(address: &str, error: &io::Error) -> Failure {
    let cause = source_failure(Exit::Unreachable, address, error);
    match is_tls_refusal(error) {
        true => advise(cause, "Check --source-tls-ca, --source-tls-cert and --source-tls-key"),
        false => cause,
    }
}
