//! `quorate user hash`: hashes a password for the users file.

use std::io::{IsTerminal, Read};
use std::path::PathBuf;

use ::console::Term;
use clap::{Args, Subcommand};
use quorate_server::security::hash_password;
use serde_json::json;

use super::access::{password_in, read_file};
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};

/// Prepare entries for the users file
#[derive(Args, Debug)]
pub(crate) struct User {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Hash(Hash),
}

/// Print the hash of a password, for `password_hash` in the users file
///
/// The password is read from stdin, without echo on a terminal. Trailing whitespace is not part of it, as in the
/// --password-file of the client commands.
#[derive(Args, Debug)]
struct Hash {
    /// Read the password from this file instead of stdin
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl User {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        match &self.action {
            Action::Hash(hash) => hash.run(console),
        }
    }
}

impl Hash {
    fn run(&self, console: &Console) -> CommandResult {
        let input = self.password_file.as_deref().map_or_else(read_stdin, read_file)?;
        let password = password_in(&input);
        if password.is_empty() {
            return Err(Failure::usage("the password is empty; pass it on stdin, or with --password-file FILE"));
        }
        if !matches!(&input[password.len()..], b"" | b"\n" | b"\r\n") {
            console.note("the whitespace at the end of the input is not part of the password");
        }
        let hash = hash_password(password).or_exit(Exit::Io)?;
        let text = match console.format {
            Format::Text => hash,
            Format::Json | Format::Jsonl => json!({ "schema": "quorate.hash/1", "password_hash": hash }).to_string(),
        };
        console.print(&ResultFile::default(), &format!("{text}\n"))?;
        Ok(Exit::Ok)
    }
}

fn read_stdin() -> Result<Vec<u8>, Failure> {
    if !std::io::stdin().is_terminal() {
        let mut input = Vec::new();
        return std::io::stdin().read_to_end(&mut input).map(|_| input).or_exit(Exit::Io);
    }
    let terminal = Term::stderr();
    if !terminal.is_term() {
        return Err(Failure::usage("cannot prompt for the password while stderr is redirected; use --password-file"));
    }
    terminal.write_str("Password: ").and_then(|()| terminal.read_secure_line()).map(Vec::from).or_exit(Exit::Io)
}
