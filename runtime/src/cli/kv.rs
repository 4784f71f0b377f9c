//! `quorate get|put|cas|del`: single operations from the command line.
//!
//! Nodes are tried in the given order, and the next one is used only if the connection fails. Once a request has been
//! sent, only the user may retry it.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use serde_json::json;

use super::error_reply::{authenticate, exit_of};
use crate::cli::console::{Console, Format, ResultFile, finish};
use crate::cli::exit::{Ended, Exit, Failure, OrExit};
use crate::cli::units;
use quorate_server::client::{Answer, Answered, Asked, Connection, Reply, Verb, ask, text_or_base64};

/// The flag for the client password.
#[derive(Args, Clone, Debug)]
pub(crate) struct PasswordFile {
    /// File that contains the client password
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl PasswordFile {
    /// Reads the password, if a file was given.
    pub(crate) fn read(&self) -> Result<Option<Vec<u8>>, Failure> {
        let Some(file) = &self.password_file else { return Ok(None) };
        let password = std::fs::read(file).with_context(|| file.display().to_string()).or_exit(Exit::Io)?;
        Ok(Some(password.trim_ascii_end().to_vec()))
    }
}

/// The flags that select the node to connect to.
#[derive(Args, Clone, Debug)]
pub(crate) struct Nodes {
    /// Comma-separated node addresses; the first reachable one is used
    #[arg(long, default_value = "127.0.0.1:6379", value_delimiter = ',', value_name = "HOST:PORT")]
    addr: Vec<String>,
    /// Timeout for connecting and for each request
    #[arg(long, default_value = "5s", value_parser = units::duration, value_name = "TIME")]
    timeout: Duration,
    #[command(flatten)]
    password: PasswordFile,
}

/// The node to connect to, and the consistency level.
#[derive(Args, Debug)]
struct Target {
    /// Consistency level: a number of replicas, one, two, quorum, all, linearizable, local_one, local_quorum,
    /// each_quorum; defaults to the keyspace's level
    #[arg(long, value_name = "LEVEL")]
    level: Option<String>,
    #[command(flatten)]
    nodes: Nodes,
}

/// The flags of a read.
#[derive(Args, Debug)]
struct Look {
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
    look: Look,
    #[command(flatten)]
    file: ResultFile,
}

/// Read all siblings (concurrently written values) of a key, one per line
#[derive(Args, Debug)]
pub(crate) struct Siblings {
    key: String,
    #[command(flatten)]
    look: Look,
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
    change: Change,
}

/// Compare-and-set a key in a chain keyspace; exits with 1 and changes nothing if the condition does not hold
#[derive(Args, Debug)]
pub(crate) struct Cas {
    key: String,
    /// Value to write; - reads it from stdin
    value: String,
    #[command(flatten)]
    when: When,
    #[command(flatten)]
    nodes: Nodes,
}

/// The condition of a compare-and-set.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct When {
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
    change: Change,
}

/// The flags shared by `put` and `del`.
#[derive(Args, Debug)]
struct Change {
    /// Causal context from an earlier read; the write supersedes the values that the read saw
    #[arg(long, value_name = "CTX")]
    ctx: Option<String>,
    /// Retry an indeterminate write, using the version given in its error
    #[arg(long, value_name = "VERSION")]
    present: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl Look {
    fn ask(&self, key: &str) -> Result<Answered, Failure> {
        let Self { ctx, target } = self;
        let (level, context) = (target.level.as_deref(), ctx.as_deref());
        target.nodes.ask(Verb::Get, &Asked { key: key.as_bytes(), level, context, ..Asked::default() })
    }
}

impl Get {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let answered = self.look.ask(&self.key)?;
        if console.format != Format::Text {
            console.print(&self.file, &object(&answered))?;
        } else if let Answer::Value(value) = &answered.answer {
            let mut out = console.result(&self.file)?;
            // Files and pipes get exactly the stored bytes; only a terminal gets a trailing newline.
            let is_read_by_people = self.file.output.is_none() && std::io::stdout().is_terminal();
            let end: &[u8] = if is_read_by_people { b"\n" } else { b"" };
            finish(out.write_all(value).and_then(|()| out.write_all(end)).and_then(|()| out.flush()))?;
            if let more @ 1.. = answered.siblings.len() {
                let values = if more == 1 { "one more sibling" } else { "more siblings" };
                console.note(format!(
                    "this key has {values} ({} values in total): --format json shows them with their ctx; `quorate \
                     put --ctx` replaces them",
                    more + 1
                ));
            }
        }
        Ok(exit(console, &answered))
    }
}

impl Siblings {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let answered = self.look.ask(&self.key)?;
        if console.format != Format::Text {
            console.print(&self.file, &object(&answered))?;
        } else if let Answer::Value(first) = &answered.answer {
            let values = std::iter::once(first).chain(&answered.siblings);
            let text: String = values.map(|value| format!("{}\n", line(value))).collect();
            console.print(&self.file, &text)?;
            if let (1.., Some(context)) = (answered.siblings.len(), &answered.context) {
                console.note(format!("to replace them with one value: quorate put {} VALUE --ctx {context}", self.key));
            }
        }
        Ok(exit(console, &answered))
    }
}

impl Put {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        self.change.carry_out(console, Verb::Put, &self.key, &value_of(&self.value)?)
    }
}

/// Returns the value given on the command line, or all of stdin for `-`.
fn value_of(typed: &str) -> Result<Vec<u8>, Failure> {
    if typed != "-" {
        return Ok(typed.as_bytes().to_vec());
    }
    let mut value = Vec::new();
    std::io::Read::read_to_end(&mut std::io::stdin(), &mut value).or_exit(Exit::Io)?;
    Ok(value)
}

impl Cas {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let value = value_of(&self.value)?;
        let when: &[&[u8]] = match &self.when {
            When { from: Some(held), .. } => &[b"VALUE", held.as_bytes()],
            When { version: Some(version), .. } => &[b"VERSION", version.as_bytes()],
            When { .. } => &[b"NIL"],
        };
        let answered =
            self.nodes.ask(Verb::Cas, &Asked { key: self.key.as_bytes(), value: &value, when, ..Asked::default() })?;
        if console.format != Format::Text {
            console.print(&ResultFile::default(), &object(&answered))?;
        } else if answered.answer == Answer::Unmet {
            console.note("nothing was changed: the key's current value does not satisfy the condition");
        }
        Ok(exit(console, &answered))
    }
}

impl Del {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        self.change.carry_out(console, Verb::Delete, &self.key, b"")
    }
}

impl Change {
    fn carry_out(&self, console: &Console, verb: Verb, key: &str, value: &[u8]) -> Ended {
        let Change { ctx, present, target } = self;
        let (context, presented) = (ctx.as_deref(), present.as_deref());
        let level = target.level.as_deref();
        let asked = Asked { key: key.as_bytes(), value, level, context, presented, ..Asked::default() };
        let answered = target.nodes.ask(verb, &asked)?;
        let text = match console.format {
            Format::Text => answered.context.as_ref().map_or(String::new(), |context| format!("{context}\n")),
            Format::Json | Format::Jsonl => object(&answered),
        };
        console.print(&ResultFile::default(), &text)?;
        Ok(exit(console, &answered))
    }
}

/// Formats a value for one output line: verbatim, or JSON-encoded if it contains control characters or is not UTF-8.
fn line(value: &[u8]) -> String {
    let plain = std::str::from_utf8(value).ok().filter(|text| !text.contains(char::is_control));
    plain.map_or_else(|| text_or_base64(value).to_string(), str::to_owned)
}

fn object(answered: &Answered) -> String {
    let (outcome, value, words) = match &answered.answer {
        Answer::Value(value) => ("value", Some(text_or_base64(value)), None),
        Answer::Missing => ("missing", None, None),
        Answer::Stored => ("stored", None, None),
        Answer::Unmet => ("unmet", None, None),
        Answer::Failed(words) => ("failed", None, Some(words)),
        Answer::Unknown(words) => ("indeterminate", None, Some(words)),
    };
    let object = json!({
        "schema": "quorate.answer/1", "outcome": outcome, "value": value, "error": words,
        "version": answered.version, "ctx": answered.context, "via": answered.via, "age_ms": answered.age_ms,
        "sloppy": answered.is_sloppy(), "hints": answered.hints,
        "siblings": answered.siblings.iter().map(|value| text_or_base64(value)).collect::<Vec<_>>(),
    });
    format!("{object}\n")
}

/// Explains the risk of a result from a sloppy quorum.
fn sloppy_note(answered: &Answered) -> String {
    let homes = if answered.hints == 1 { "1 replica".to_owned() } else { format!("{} replicas", answered.hints) };
    let risk = match answered.answer {
        Answer::Stored => "reads may miss this write until it has been handed off to those replicas",
        _ => "this result may be missing an acknowledged write",
    };
    format!("sloppy quorum: fallback nodes answered in place of {homes}; {risk}")
}

fn exit(console: &Console, answered: &Answered) -> Exit {
    if answered.is_sloppy() {
        console.note(sloppy_note(answered));
    }
    match &answered.answer {
        Answer::Value(_) | Answer::Stored => Exit::Ok,
        Answer::Missing | Answer::Unmet => Exit::Violation,
        Answer::Unknown(words) => {
            let retry = answered.version.as_ref();
            let retry =
                retry.map_or(String::new(), |version| format!("; to retry the same write, add --present {version}"));
            console.complain("indeterminate", format!("{words}{retry}"));
            Exit::Temporary
        }
        Answer::Failed(words) => {
            let advice = if words.starts_with("NOAUTH") { " Pass the password with --password-file" } else { "" };
            console.complain("failed", format!("{words}{advice}"));
            exit_of(words)
        }
    }
}

impl Nodes {
    /// Returns the same options, restricted to the node at `address`.
    pub(crate) fn at(&self, address: &str) -> Self {
        Self { addr: vec![address.to_owned()], ..self.clone() }
    }

    /// Sends any command and returns the raw reply.
    pub(crate) fn call(&self, words: &[&[u8]]) -> Result<Reply, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        runtime.block_on(async { self.connect().await?.call(words, self.timeout).await.or_exit(Exit::Unreachable) })
    }

    pub(crate) fn ask(&self, verb: Verb, asked: &Asked<'_>) -> Result<Answered, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        runtime.block_on(async {
            let mut connection = self.connect().await?;
            let answered = ask(&mut connection, verb, asked, self.timeout).await;
            Ok(answered.unwrap_or_else(|error| {
                let words = format!("no reply received: {error}");
                let answer = if verb == Verb::Get { Answer::Failed(words) } else { Answer::Unknown(words) };
                Answered::plain(answer)
            }))
        })
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        let mut refused = Vec::new();
        for address in &self.addr {
            match Connection::open(address, self.timeout).await {
                Ok(mut connection) => {
                    if let Some(password) = self.password.read()? {
                        authenticate(&mut connection, &password, self.timeout).await?;
                    }
                    return Ok(connection);
                }
                Err(error) => refused.push(format!("{address}: {error}")),
            }
        }
        Err(Failure {
            exit: Exit::Unreachable,
            error: anyhow::anyhow!(
                "no node could be reached; {}\nStart the node, or name a running one with --addr HOST:PORT",
                refused.join("; ")
            ),
        })
    }
}
