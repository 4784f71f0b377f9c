//! `quorate get|put|cas|del`: one operation, from the command line.
//!
//! Nodes are tried in the order given, and the next one only when no connection to the last could be made: once a
//! request has left, nobody but its caller may repeat it.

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

/// What nodes ask their clients for.
#[derive(Args, Clone, Debug)]
pub(crate) struct PasswordFile {
    /// File with the password of the nodes
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl PasswordFile {
    /// The password, if a file was named.
    pub(crate) fn read(&self) -> Result<Option<Vec<u8>>, Failure> {
        let Some(file) = &self.password_file else { return Ok(None) };
        let password = std::fs::read(file).with_context(|| file.display().to_string()).or_exit(Exit::Io)?;
        Ok(Some(password.trim_ascii_end().to_vec()))
    }
}

/// Whom to ask.
#[derive(Args, Clone, Debug)]
pub(crate) struct Nodes {
    /// Nodes to ask, separated by commas; the first that can be reached is asked
    #[arg(long, default_value = "127.0.0.1:6379", value_delimiter = ',', value_name = "HOST:PORT")]
    addr: Vec<String>,
    /// Give up after so long
    #[arg(long, default_value = "5s", value_parser = units::duration, value_name = "TIME")]
    timeout: Duration,
    #[command(flatten)]
    password: PasswordFile,
}

/// Whom to ask, and how.
#[derive(Args, Debug)]
struct Target {
    /// How many copies must answer: a number, one, two, quorum, all, linearizable, local_one, local_quorum, each_quorum; the
    /// keyspace decides by default
    #[arg(long, value_name = "LEVEL")]
    level: Option<String>,
    #[command(flatten)]
    nodes: Nodes,
}

/// What a read may name.
#[derive(Args, Debug)]
struct Look {
    /// The context of an earlier read or write: nothing older than what that saw is shown
    #[arg(long, value_name = "CTX")]
    ctx: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// Read a key; exit code 1 and no output if there is nothing
///
/// Files and pipes get the value byte for byte; on a terminal a line end follows it.
#[derive(Args, Debug)]
pub(crate) struct Get {
    key: String,
    #[command(flatten)]
    look: Look,
    #[command(flatten)]
    file: ResultFile,
}

/// Read every value of a key that nobody has merged, one a line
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
    /// The value; - reads it from stdin
    value: String,
    #[command(flatten)]
    change: Change,
}

/// Write a key of a chain if it holds what you say; exit code 1 and no change if it holds something else
#[derive(Args, Debug)]
pub(crate) struct Cas {
    key: String,
    /// The value; - reads it from stdin
    value: String,
    #[command(flatten)]
    when: When,
    #[command(flatten)]
    nodes: Nodes,
}

/// What has to be there.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct When {
    /// It has to hold this value
    #[arg(long, value_name = "VALUE")]
    from: Option<String>,
    /// It has to hold nothing
    #[arg(long)]
    absent: bool,
    /// It has to hold what this version left, as --format json tells it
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

/// What every change of a key may name.
#[derive(Args, Debug)]
struct Change {
    /// The context of an earlier read: the change goes above what that read saw
    #[arg(long, value_name = "CTX")]
    ctx: Option<String>,
    /// A retry: the version that an indeterminate answer named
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
            // What was stored and nothing else: files and pipes get the very bytes, a person gets a line.
            let is_read_by_people = self.file.output.is_none() && std::io::stdout().is_terminal();
            let end: &[u8] = if is_read_by_people { b"\n" } else { b"" };
            finish(out.write_all(value).and_then(|()| out.write_all(end)).and_then(|()| out.flush()))?;
            if let more @ 1.. = answered.siblings.len() {
                let values = if more == 1 { "one more value stands" } else { "more values stand" };
                console.note(format!(
                    "{values} beside this one ({} in all): --format json shows them and their ctx; \
                     `quorate put --ctx` replaces them",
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
                console.note(format!("one value in their place: quorate put {} VALUE --ctx {context}", self.key));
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

/// A value as it was typed, or all of stdin.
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
            console.note("nothing was changed: the key holds something else");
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

/// A value that takes one line: as it is, or in JSON's words where it has lines of its own or is no text.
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

/// What an answer that is no quorum means for whoever asked.
fn sloppy_note(answered: &Answered) -> String {
    let homes = if answered.hints == 1 { "1 home".to_owned() } else { format!("{} homes", answered.hints) };
    let risk = match answered.answer {
        Answer::Stored => "reads may miss this write until the homes have it",
        _ => "an acknowledged write may be missing here",
    };
    format!("sloppy, not a quorum: others stood in for {homes}; {risk}")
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
            let retry = retry.map_or(String::new(), |version| format!("; the same write again: --present {version}"));
            console.complain("indeterminate", format!("{words}{retry}"));
            Exit::Temporary
        }
        Answer::Failed(words) => {
            let advice = if words.starts_with("NOAUTH") { " Name the file that has it: --password-file" } else { "" };
            console.complain("failed", format!("{words}{advice}"));
            exit_of(words)
        }
    }
}

impl Nodes {
    /// The same, but of this node alone.
    pub(crate) fn at(&self, address: &str) -> Self {
        Self { addr: vec![address.to_owned()], ..self.clone() }
    }

    /// Any request, and its reply as it comes.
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
                let words = format!("no answer came: {error}");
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
