//! Reads a Redis or Valkey server, or the masters of a cluster. It sends no command that writes.

use std::time::{Duration, SystemTime};

use quorate_node::types::config::Config;
use quorate_server::client::{Connection, Reply, reply_text};
use quorate_server::tls::Socket;

use super::url::SourceUrl;
use crate::cli::access::Access;
use crate::cli::error_reply::printable;
use crate::cli::exit::{Exit, Failure};

const TIMEOUT: Duration = Duration::from_secs(30);
const SLOTS: u32 = 16_384;
pub(super) const TOO_LARGE: &str = "the value exceeds storage.max_value";

pub(super) struct Source {
    /// The node that the URL names.
    entry: Master,
    pub(super) masters: Vec<Master>,
    /// The process and the slots of each master.
    pub(super) layout: Vec<String>,
    /// The result of `Master::shards` at the start; empty for a single server.
    shards: Vec<Shard>,
    /// The number of keys at the start.
    pub(super) keys: u64,
    /// The other databases that have keys, and their numbers of keys.
    pub(super) other_databases: Vec<(u32, u64)>,
}

/// A master's address and its slots.
type Shard = (String, String);

pub(super) struct Master {
    address: String,
    connection: Connection<Socket>,
    /// Whether it has `PEXPIRETIME`, which Redis 7.0 added.
    has_expiry_times: bool,
}

/// What a key holds.
#[derive(Debug)]
pub(super) enum Content {
    String { value: Vec<u8>, expires_at: Option<SystemTime> },
    Missing,
    Unsupported(String),
}

impl Source {
    pub(super) async fn open(url: &SourceUrl, access: Access) -> Result<Self, Failure> {
        let database = url.database.unwrap_or(0);
        let (mut entry, info) = Master::open(&url.address, &access, database).await?;
        if info.contains("# Quorate") {
            return Err(Failure::usage("the source is a Quorate node; use quorate backup and quorate restore"));
        }
        let shards = if field(&info, "cluster_enabled") == Some("1") { entry.shards().await? } else { Vec::new() };
        let single = shards.is_empty().then(|| (url.address.clone(), String::new()));
        let (masters, layout, other_databases) = Default::default();
        let mut source = Self { entry, masters, layout, shards: shards.clone(), keys: 0, other_databases };
        for (address, slots) in shards.into_iter().chain(single) {
            let (master, info) = Master::open(&address, &access, database).await?;
            if field(&info, "role") == Some("slave") && field(&info, "master_link_status") != Some("up") {
                return Err(master.failure(Exit::Temporary, "it is a replica that is not in sync; name its master"));
            }
            source.layout.push(format!("{address} {} {slots}", field(&info, "run_id").unwrap_or_default()));
            source.masters.push(master);
            for (number, keys) in info.lines().filter_map(database_size) {
                if number == database { source.keys += keys } else { source.other_databases.push((number, keys)) }
            }
        }
        Ok(source)
    }

    /// Fails if slots have moved since the start, because a key may then have escaped the scans of both masters.
    pub(super) async fn check_unchanged(&mut self) -> Result<(), Failure> {
        if self.shards.is_empty() || self.entry.shards().await? == self.shards {
            return Ok(());
        }
        Err(self.entry.failure(Exit::Temporary, "its slots have moved, so keys may be missing; run the import again"))
    }
}

impl Master {
    /// Connects, logs in, and returns the text of `INFO`.
    async fn open(address: &str, access: &Access, database: u32) -> Result<(Self, String), Failure> {
        let connection =
            access.open(address, TIMEOUT).await.map_err(|error| failure(Exit::Unreachable, address, error))?;
        let mut master = Self { address: address.to_owned(), connection, has_expiry_times: false };
        if let Some(password) = &access.password {
            let user = access.user.iter().map(String::as_bytes);
            master.call(&[&b"AUTH"[..]].into_iter().chain(user).chain([password.bytes()]).collect::<Vec<_>>()).await?;
        }
        if database != 0 {
            master.call(&[b"SELECT", database.to_string().as_bytes()]).await?;
        }
        let info = reply_text(&master.call(&[b"INFO"]).await?).unwrap_or_default();
        let major = field(&info, "redis_version").and_then(|version| version.split('.').next()?.parse::<u32>().ok());
        master.has_expiry_times = major >= Some(7);
        Ok((master, info))
    }

    /// Returns the masters of its cluster. Fails unless they cover all slots, and none of its own is being moved.
    async fn shards(&mut self) -> Result<Vec<Shard>, Failure> {
        let text = reply_text(&self.call(&[b"CLUSTER", b"NODES"]).await?).unwrap_or_default();
        let (mut shards, mut covered) = (Vec::new(), 0);
        for line in text.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let [_, address, flags, _, _, _, _, _, slots @ ..] = &words[..] else { continue };
            if slots.iter().any(|range| range.starts_with('[')) {
                return Err(self.failure(Exit::Temporary, "it is moving slots; run the import when that has ended"));
            }
            let size = |range: &&str| {
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?).map(|span| span.min(SLOTS) + 1)
            };
            covered += slots.iter().filter_map(size).sum::<u32>();
            let address =
                if flags.contains("myself") { &self.address } else { address.split('@').next().unwrap_or(address) };
            shards.extend((!slots.is_empty()).then(|| (address.to_owned(), slots.join(" "))));
        }
        if covered != SLOTS {
            return Err(self.failure(Exit::Temporary, format!("its masters cover {covered} of {SLOTS} slots")));
        }
        shards.sort();
        Ok(shards)
    }

    /// Returns the next cursor, unless this is the last page, and the page's keys.
    pub(super) async fn scan(&mut self, cursor: u64) -> Result<(Option<u64>, Vec<Vec<u8>>), Failure> {
        let reply = self.call(&[b"SCAN", cursor.to_string().as_bytes(), b"COUNT", b"1000"]).await?;
        let Reply::Array(parts) = reply else { return Err(self.unexpected()) };
        let Ok([next, Reply::Array(keys)]) = <[Reply; 2]>::try_from(parts) else { return Err(self.unexpected()) };
        let next: u64 = reply_text(&next).and_then(|next| next.parse().ok()).ok_or_else(|| self.unexpected())?;
        let key = |key| if let Reply::BulkString(key) = key { Ok(key) } else { Err(self.unexpected()) };
        Ok(((next != 0).then_some(next), keys.into_iter().map(key).collect::<Result<_, _>>()?))
    }

    /// Reads each key's type, value and expiry in one transaction. A value is read only up to the size limit.
    pub(super) async fn read(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Content>, Failure> {
        let last = Config::VALUE_BYTES_LIMIT.to_string();
        let expiry: &[u8] = if self.has_expiry_times { b"PEXPIRETIME" } else { b"PTTL" };
        for key in keys {
            let commands: [&[&[u8]]; 5] =
                [&[b"MULTI"], &[b"TYPE", key], &[b"GETRANGE", key, b"0", last.as_bytes()], &[expiry, key], &[b"EXEC"]];
            commands.iter().for_each(|command| self.connection.push(command));
        }
        let origin = if self.has_expiry_times { SystemTime::UNIX_EPOCH } else { SystemTime::now() };
        let mut contents = Vec::new();
        for _ in keys {
            for _ in 0..4 {
                self.receive().await?;
            }
            let Reply::Array(results) = self.receive().await? else { return Err(self.unexpected()) };
            let Ok([kind, value, Reply::Integer(millis)]) = <[Reply; 3]>::try_from(results) else {
                return Err(self.unexpected());
            };
            contents.push(match (&reply_text(&kind).unwrap_or_default()[..], value) {
                ("none", _) => Content::Missing,
                ("string", Reply::BulkString(value)) if value.len() <= Config::VALUE_BYTES_LIMIT => {
                    let expires_at = u64::try_from(millis).ok().map(|millis| origin + Duration::from_millis(millis));
                    Content::String { value, expires_at }
                }
                ("string", Reply::BulkString(_)) => Content::Unsupported(TOO_LARGE.to_owned()),
                ("string" | "", _) => return Err(self.unexpected()),
                (kind, _) => Content::Unsupported(format!("its type is {kind}")),
            });
        }
        Ok(contents)
    }

    async fn call(&mut self, request: &[&[u8]]) -> Result<Reply, Failure> {
        self.connection.push(request);
        self.receive().await
    }

    /// Sends the queued requests, and returns the next reply unless it is an error.
    async fn receive(&mut self) -> Result<Reply, Failure> {
        let exchange = async {
            self.connection.flush().await?;
            self.connection.read().await
        };
        match tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|timeout| Err(timeout.into())) {
            Ok(Reply::Error(text)) if ["NOAUTH", "WRONGPASS", "NOPERM"].iter().any(|it| text.starts_with(it)) => {
                Err(self.failure(Exit::Permission, format!("{text} Check the URL and --source-password-file")))
            }
            Ok(Reply::Error(text)) => Err(self.failure(Exit::Temporary, text)),
            Ok(reply) => Ok(reply),
            Err(error) => Err(self.failure(Exit::Unreachable, error)),
        }
    }

    fn unexpected(&self) -> Failure {
        self.failure(Exit::Incompatible, "a reply has an unexpected form")
    }

    fn failure(&self, exit: Exit, problem: impl std::fmt::Display) -> Failure {
        failure(exit, &self.address, problem)
    }
}

fn failure(exit: Exit, address: &str, problem: impl std::fmt::Display) -> Failure {
    Failure { exit, error: anyhow::anyhow!(printable(&format!("the source {address}: {problem}"))) }
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Parses a line such as `db0:keys=5,expires=1`.
fn database_size(line: &str) -> Option<(u32, u64)> {
    let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
    Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
}
