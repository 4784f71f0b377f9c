//! Surveys a Redis or Valkey server, or the masters of a cluster. No command that is sent to the source writes.
//!
//! An import surveys its source at the start and at the end. If the two differ, a key may have escaped the scans. What
//! the user may not ask stays unknown, and is reported as unchecked.

use std::collections::BTreeSet;

use quorate_node::cluster::placement::SLOTS;
use quorate_server::client::{Reply, map_entries, reply_text};

use super::link::{Link, source_failure};
use super::pages::Pages;
use super::slots::{SlotMap, ranges};
use super::url::SourceUrl;
use crate::shared::exit::{Exit, Failure};
use crate::store::access::Access;

pub(super) struct Source {
    pub(super) url: SourceUrl,
    pub(super) access: Access,
}

/// The source at one time.
pub(super) struct Survey {
    /// In the order of their addresses.
    pub(super) masters: Vec<Master>,
}

pub(super) enum SurveyError {
    /// Slots are moving, so a scan may miss keys.
    Moving(Failure),
    Failed(Failure),
}

pub(super) struct Master {
    address: String,
    /// Its slots and its epoch. Empty for a single server.
    slots: String,
    server: Server,
}

/// What a node says about itself.
#[derive(Default)]
struct Server {
    /// The reply to `INFO`, if the user may run it.
    info: Option<String>,
    /// `None` if neither `INFO` nor `HELLO` is answered.
    is_cluster: Option<bool>,
    is_master: bool,
    /// Whether it has `PEXPIRETIME`, which Redis 7.0 added.
    has_expiry_times: bool,
    /// The number of keys in the selected database, or 0 if it is unknown.
    keys: u64,
}

impl Source {
    pub(super) async fn survey(&self) -> Result<Survey, SurveyError> {
        let (mut entry, server) = self.open(&self.url.address).await?;
        if server.is_cluster != Some(true) {
            return Ok(Survey { masters: vec![Master { address: entry.address, slots: String::new(), server }] });
        }

        let cluster = SlotMap::read(&mut entry, &(0..SLOTS).collect()).await?;
        let covered: usize = cluster.masters.values().map(BTreeSet::len).sum();
        if cluster.is_moving {
            return Err(moving(&entry.address));
        }
        if covered != usize::from(SLOTS) {
            return Err(entry.failure(Exit::Temporary, format!("its masters cover {covered} of {SLOTS} slots")).into());
        }
        drop(entry);

        let mut masters = Vec::new();
        for (address, slots) in cluster.masters {
            let (mut link, server) = self.open(&address).await?;
            let own = SlotMap::read(&mut link, &slots).await?;
            if own.is_moving || own.masters.get(&address) != Some(&slots) {
                return Err(moving(&address));
            }
            let epoch = own.epoch.map(|epoch| format!(" epoch {epoch}")).unwrap_or_default();
            masters.push(Master { address, slots: ranges(&slots) + &epoch, server });
        }
        Ok(Survey { masters })
    }

    /// Connects to a master, in order to read its keys.
    pub(super) async fn pages(&self, master: &Master) -> Result<Pages, Failure> {
        let (link, server) = self.open(&master.address).await?;
        if server.process() != master.server.process() {
            return Err(link.failure(Exit::Temporary, "it has restarted"));
        }
        Ok(Pages::new(link, server.has_expiry_times))
    }

    async fn open(&self, address: &str) -> Result<(Link, Server), Failure> {
        let mut link = Link::open(address, &self.access, self.url.database.unwrap_or(0)).await?;
        let server = Server::read(&mut link).await?;
        if server.info.as_ref().is_some_and(|info| info.contains("# Quorate")) {
            return Err(Failure::usage("the source is a Quorate node; use quorate backup and quorate restore"));
        }
        if server.field("role") == Some("slave") && server.field("master_link_status") != Some("up") {
            return Err(link.failure(Exit::Temporary, "it is a replica that is not in sync; name its master"));
        }
        Ok((link, server))
    }
}

impl Survey {
    /// Returns the process and the slots of each master. A cursor is valid only while they stay the same.
    pub(super) fn layout(&self) -> Vec<String> {
        let describe = |it: &Master| format!("{} {} {}", it.address, it.server.process().unwrap_or_default(), it.slots);
        self.masters.iter().map(describe).collect()
    }

    /// Returns whether a restart of any master changes the layout.
    pub(super) fn shows_restarts(&self) -> bool {
        self.servers().all(|server| server.process().is_some())
    }

    pub(super) fn keys(&self) -> u64 {
        self.servers().map(|server| server.keys).sum()
    }

    /// Returns the number of keys that the masters have ever evicted, if all report it.
    pub(super) fn evicted_keys(&self) -> Option<u64> {
        self.servers().map(|server| server.field("evicted_keys")?.parse::<u64>().ok()).sum()
    }

    /// Returns the databases other than 0 that are known to have keys, with their numbers of keys.
    pub(super) fn other_databases(&self) -> impl Iterator<Item = (u32, u64)> {
        let lines = self.servers().flat_map(|server| &server.info).flat_map(|info| info.lines());
        lines.filter_map(database_size).filter(|(number, _)| *number != 0)
    }

    /// Returns the questions that the source has not answered, apart from that of evictions.
    pub(super) fn unchecked(&self, url: &SourceUrl) -> Vec<&'static str> {
        let lacks_info = || self.servers().filter(|server| server.info.is_none());
        let questions = [
            (url.database.is_none() && lacks_info().next().is_some(), "whether the source has keys in other databases"),
            (lacks_info().any(|server| !server.is_master), "whether the source is a replica that is not in sync"),
            (self.servers().any(|server| server.is_cluster.is_none()), "whether the source is one node of a cluster"),
        ];
        questions.into_iter().filter_map(|(is_open, question)| is_open.then_some(question)).collect()
    }

    fn servers(&self) -> impl Iterator<Item = &Server> {
        self.masters.iter().map(|master| &master.server)
    }
}

impl Server {
    async fn read(link: &mut Link) -> Result<Self, Failure> {
        let info = link.call_optional(&[b"INFO"]).await?;
        let mut server = Self { info: info.as_ref().and_then(reply_text), ..Self::default() };
        if server.info.is_some() {
            server.is_cluster = Some(server.field("cluster_enabled") == Some("1"));
            server.is_master = server.field("role") == Some("master");
            server.has_expiry_times = server.field("redis_version").is_some_and(has_expiry_times);
        } else if let Some(reply) = link.call_optional(&[b"HELLO", b"2"]).await? {
            // An ACL cannot deny `HELLO`.
            let entries = map_entries(reply);
            let field = |name: &str| reply_text(&entries.iter().find(|(found, _)| found == name)?.1);
            server.is_cluster = field("mode").map(|mode| mode == "cluster");
            server.is_master = field("role").is_some_and(|role| role == "master");
            server.has_expiry_times = field("version").is_some_and(|version| has_expiry_times(&version));
        }
        if let Some(Reply::Integer(keys)) = link.call_optional(&[b"DBSIZE"]).await? {
            server.keys = u64::try_from(keys).unwrap_or_default();
        }
        Ok(server)
    }

    /// Returns a name that changes at each restart.
    fn process(&self) -> Option<&str> {
        self.field("run_id")
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.info.as_ref()?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}

impl From<Failure> for SurveyError {
    fn from(cause: Failure) -> Self {
        Self::Failed(cause)
    }
}

fn moving(address: &str) -> SurveyError {
    SurveyError::Moving(source_failure(
        Exit::Temporary,
        address,
        "it is moving slots; run the import when that has ended",
    ))
}

fn has_expiry_times(version: &str) -> bool {
    version.split('.').next().and_then(|major| major.parse::<u32>().ok()) >= Some(7)
}

/// Parses a line such as `db0:keys=5,expires=1`.
fn database_size(line: &str) -> Option<(u32, u64)> {
    let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
    Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
}
