//! `quorate get|put|cas|del`: single operations from the command line.
//!
//! Nodes are tried in the given order, and the next one is used only if the connection fails. Once a request has been
//! sent, only the user may retry it.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::access::{Access, AccessArgs};
use super::error_reply::{advice, connection_failure, is_tls_refusal, printable, reply_failure};
use super::same_cluster::call_within;
use crate::shared::console::{Console, Format, ResultFile, ignore_broken_pipe};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::units;
use quorate_server::client::{Answer, Connection, KeyRequest, KeyResponse, Reply, Verb, send_request, text_or_base64};
use quorate_server::internal::ClusterIdentity;
use quorate_server::tls::Socket;

/// The flags that select the node to connect to.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeArgs {
    /// Comma-separated node addresses; the first reachable one is used
    #[arg(long, default_value = "127.0.0.1:6379", value_delimiter = ',', value_name = "HOST:PORT")]
    addr: Vec<String>,
    /// Timeout for connecting and for each request
    #[arg(long, default_value = "5s", value_parser = units::duration, value_name = "TIME")]
    timeout: Duration,
    #[command(flatten)]
    access: AccessArgs,
    /// The cluster that [`Self::call`] must reach, if it is known.
    #[arg(skip)]
    cluster: ClusterIdentity,
}

/// The node to connect to, and the consistency level.
#[derive(Args, Debug)]
struct Target {
    /// Consistency level: a number of replicas, one, two, quorum, all, linearizable, local_one, local_quorum,
    /// each_quorum; defaults to the keyspace's level
    #[arg(long, value_name = "LEVEL")]
    level: Option<String>,
    #[command(flatten)]
    nodes: NodeArgs,
}

/// The flags of a read.
#[derive(Args, Debug)]
struct ReadArgs {
    /// Causal context from an earlier read or write; the result is at least as new as what that operation saw
    #[arg(long, value_name = "CTX")]
    ctx: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// Read a key; prints nothing and exits with 1 if the key does not exist
///
/// Files and pipes receive the exact bytes of the value. On a terminal, a newline is appended.
#[derive(Args, Debug)]
pub(crate) struct Get {
    key: String,
    #[command(flatten)]
    look: ReadArgs,
    #[command(flatten)]
    file: ResultFile,
}

/// Read all siblings (concurrently written values) of a key, one per line
#[derive(Args, Debug)]
pub(crate) struct Siblings {
    key: String,
    #[command(flatten)]
    look: ReadArgs,
    #[command(flatten)]
    file: ResultFile,
}

/// Write a key
#[derive(Args, Debug)]
pub(crate) struct Put {
    key: String,
    /// Value to write; - reads it from stdin
    value: String,
    #[command(flatten)]
    change: WriteArgs,
}

/// Compare-and-set a key in a chain keyspace; exits with 1 and changes nothing if the condition does not hold
#[derive(Args, Debug)]
pub(crate) struct Cas {
    key: String,
    /// Value to write; - reads it from stdin
    value: String,
    #[command(flatten)]
    when: CasCondition,
    #[command(flatten)]
    nodes: NodeArgs,
}

/// The condition of a compare-and-set.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct CasCondition {
    /// Write only if the current value is VALUE
    #[arg(long, value_name = "VALUE")]
    from: Option<String>,
    /// Write only if the key does not exist
    #[arg(long)]
    absent: bool,
    /// Write only if the current version is VERSION, as shown by --format json
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
}

/// Delete a key
#[derive(Args, Debug)]
pub(crate) struct Del {
    key: String,
    #[command(flatten)]
    change: WriteArgs,
}

/// The flags shared by `put` and `del`.
#[derive(Args, Debug)]
struct WriteArgs {
    /// Causal context from an earlier read; the write supersedes the values that the read saw
    #[arg(long, value_name = "CTX")]
    ctx: Option<String>,
    /// Retry an indeterminate write, using the version given in its error
    #[arg(long, value_name = "VERSION")]
    present: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl ReadArgs {
    fn read(&self, key: &str) -> Result<KeyResponse, Failure> {
        let Self { ctx, target } = self;
        let (level, context) = (target.level.as_deref(), ctx.as_deref());
        target.nodes.send(Verb::Get, &KeyRequest { key: key.as_bytes(), level, context, ..KeyRequest::default() })
    }
}

impl Get {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let response = self.look.read(&self.key)?;
        if console.format != Format::Text {
            console.print(&self.file, &object(&response))?;
        } else if let Answer::Value(value) = &response.answer {
            if !response.siblings.is_empty() {
                return Err(Failure::usage(format!(
                    "the key has {} unmerged siblings: `quorate siblings` prints them, newest first, and so does \
                     --format json",
                    1 + response.siblings.len()
                )));
            }

            let mut out = console.result_writer(&self.file)?;
            // Files and pipes get exactly the stored bytes; only a terminal gets a trailing newline.
            let is_terminal = self.file.output.is_none() && std::io::stdout().is_terminal();
            let end: &[u8] = if is_terminal { b"\n" } else { b"" };
            ignore_broken_pipe(out.write_all(value).and_then(|()| out.write_all(end)).and_then(|()| out.flush()))?;
        }
        Ok(exit(console, &response))
    }
}

impl Siblings {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let response = self.look.read(&self.key)?;
        if console.format != Format::Text {
            console.print(&self.file, &object(&response))?;
        } else if let Answer::Value(first) = &response.answer {
            let values = std::iter::once(first).chain(&response.siblings);
            let text: String = values.map(|value| format!("{}\n", line(value))).collect();
            console.print(&self.file, &text)?;
            if let (1.., Some(context)) = (response.siblings.len(), &response.context) {
                console.note(format!("to replace them with one value: quorate put {} VALUE --ctx {context}", self.key));
            }
        }
        Ok(exit(console, &response))
    }
}

impl Put {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        self.change.execute(console, Verb::Put, &self.key, &read_value(&self.value)?)
    }
}

/// Returns the value given on the command line, or all of stdin for `-`.
fn read_value(argument: &str) -> Result<Vec<u8>, Failure> {
    if argument != "-" {
        return Ok(argument.as_bytes().to_vec());
    }
    let mut value = Vec::new();
    std::io::Read::read_to_end(&mut std::io::stdin(), &mut value).or_exit(Exit::Io)?;
    Ok(value)
}

impl Cas {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let value = read_value(&self.value)?;
        let when: &[&[u8]] = match &self.when {
            CasCondition { from: Some(expected), .. } => &[b"VALUE", expected.as_bytes()],
            CasCondition { version: Some(version), .. } => &[b"VERSION", version.as_bytes()],
            CasCondition { .. } => &[b"NIL"],
        };
        let response = self
            .nodes
            .send(Verb::Cas, &KeyRequest { key: self.key.as_bytes(), value: &value, when, ..KeyRequest::default() })?;
        if console.format != Format::Text {
            console.print(&ResultFile::default(), &object(&response))?;
        } else if response.answer == Answer::Unmet {
            console.note("nothing was changed: the key's current value does not satisfy the condition");
        }
        Ok(exit(console, &response))
    }
}

impl Del {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        self.change.execute(console, Verb::Delete, &self.key, b"")
    }
}

impl WriteArgs {
    fn execute(&self, console: &Console, verb: Verb, key: &str, value: &[u8]) -> CommandResult {
        let WriteArgs { ctx, present, target } = self;
        let (context, presented) = (ctx.as_deref(), present.as_deref());
        let level = target.level.as_deref();
        let request = KeyRequest { key: key.as_bytes(), value, level, context, presented, ..KeyRequest::default() };
        let response = target.nodes.send(verb, &request)?;
        let text = match console.format {
            Format::Text => response.context.as_ref().map_or_default(|context| format!("{context}\n")),
            Format::Json | Format::Jsonl => object(&response),
        };
        console.print(&ResultFile::default(), &text)?;
        Ok(exit(console, &response))
    }
}

/// Formats a value for one output line: verbatim, or JSON-encoded if it contains control characters or is not UTF-8.
fn line(value: &[u8]) -> String {
    let plain = std::str::from_utf8(value).ok().filter(|text| !text.contains(char::is_control));
    plain.map_or_else(|| text_or_base64(value).to_string(), str::to_owned)
}

fn object(response: &KeyResponse) -> String {
    let (outcome, value, message) = match &response.answer {
        Answer::Value(value) => ("value", Some(text_or_base64(value)), None),
        Answer::Missing => ("missing", None, None),
        Answer::Stored => ("stored", None, None),
        Answer::Unmet => ("unmet", None, None),
        Answer::Failed(message) => ("failed", None, Some(message)),
        Answer::Unknown(message) => ("indeterminate", None, Some(message)),
    };
    let object = json!({
        "schema": "quorate.answer/1", "outcome": outcome, "value": value, "error": message,
        "version": response.version, "ctx": response.context, "via": response.via, "age_ms": response.age_ms,
        "sloppy": response.is_sloppy(), "hints": response.hints,
        "siblings": response.siblings.iter().map(|value| text_or_base64(value)).collect::<Vec<_>>(),
    });
    format!("{object}\n")
}

/// Explains the risk of a result from a sloppy quorum.
fn sloppy_note(response: &KeyResponse) -> String {
    let replicas = if response.hints == 1 { "1 replica".to_owned() } else { format!("{} replicas", response.hints) };
    let risk = match response.answer {
        Answer::Stored => "reads may miss this write until it has been handed off to those replicas",
        _ => "this result may be missing an acknowledged write",
    };
    format!("sloppy quorum: fallback nodes answered in place of {replicas}; {risk}")
}

fn exit(console: &Console, response: &KeyResponse) -> Exit {
    if response.is_sloppy() {
        console.note(sloppy_note(response));
    }
    match &response.answer {
        Answer::Value(_) | Answer::Stored => Exit::Ok,
        Answer::Missing | Answer::Unmet => Exit::Violation,
        Answer::Unknown(message) => {
            let retry = response.version.as_ref();
            let retry = retry.map_or_default(|version| format!("; to retry the same write, add --present {version}"));
            console.print_diagnostic("indeterminate", printable(&format!("{message}{retry}")));
            Exit::Temporary
        }
        Answer::Failed(message) => {
            let Failure { exit, error } = reply_failure(message);
            console.print_diagnostic("failed", error);
            exit
        }
    }
}

impl NodeArgs {
    /// Returns the same options, restricted to the node at `address`.
    pub(crate) fn at(&self, address: &str) -> Self {
        Self { addr: vec![address.to_owned()], ..self.clone() }
    }

    /// Returns the same options, restricted to the nodes of one cluster.
    pub(crate) fn within(&self, cluster: ClusterIdentity) -> Self {
        Self { cluster, ..self.clone() }
    }

    /// Sends any command and returns the raw reply.
    pub(crate) fn call(&self, arguments: &[&[u8]]) -> Result<Reply, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        runtime.block_on(async {
            let mut connection = self.connect(&self.access.load()?).await?;
            call_within(&self.cluster, &mut connection, arguments, self.timeout).await
        })
    }

    pub(crate) fn send(&self, verb: Verb, request: &KeyRequest<'_>) -> Result<KeyResponse, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        runtime.block_on(async {
            let access = self.access.load()?;
            let mut connection = self.connect(&access).await?;
            // In TLS 1.3, a refused client certificate shows only at the first read. Read once before the request is
            // sent, so that a refusal is never taken for a write with an unknown outcome.
            if access.connector.uses_tls()
                && access.password.is_none()
                && let Reply::Error(message) =
                    connection.call(&[b"PING"], self.timeout).await.map_err(connection_failure)?
            {
                return Ok(KeyResponse::without_metadata(Answer::Failed(message)));
            }
            let response = send_request(&mut connection, verb, request, self.timeout).await;
            Ok(response.unwrap_or_else(|error| {
                let message = format!("no reply received: {error}");
                let answer = if verb == Verb::Get { Answer::Failed(message) } else { Answer::Unknown(message) };
                KeyResponse::without_metadata(answer)
            }))
        })
    }

    async fn connect(&self, access: &Access) -> Result<Connection<Socket>, Failure> {
        let (mut errors, mut is_refused) = (Vec::new(), false);
        for address in &self.addr {
            match access.open(address, self.timeout).await {
                Ok(mut connection) => return access.log_in(&mut connection, self.timeout).await.map(|()| connection),
                Err(error) => {
                    is_refused |= is_tls_refusal(&error);
                    errors.push(format!("{address}: {error}"));
                }
            }
        }
        let errors = printable(&errors.join("; "));
        let (exit, advice) = match advice(&errors) {
            Some(advice) if is_refused => (Exit::Permission, advice),
            Some(_) | None => (Exit::Unreachable, "Start the node, or name a running one with --addr HOST:PORT"),
        };
        Err(Failure { exit, error: anyhow::anyhow!("no node could be reached; {errors}\n{advice}") })
    }
}
