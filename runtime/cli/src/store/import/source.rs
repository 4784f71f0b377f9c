//! Surveys a Redis or Valkey server, or the masters of a cluster. No command that is sent to the source writes.
//!
//! An import surveys its source at the start and at the end. If the two differ, a key may have escaped the scans. What
//! the user may not ask stays unknown, and is reported as unchecked.
//!
//! One address can lead to several nodes, so a master is known by its slots, and each connection is asked for those.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant, SystemTime};

use quorate_core::cluster::placement::SLOTS;
use quorate_server::client::{Reply, map_entries, reply_text};

use super::clock::Clock;
use super::counters::Counters;
use super::link::{Link, source_failure};
use super::pages::{Expiries, Pages};
use super::slots::{SlotMap, ranges};
use super::url::SourceUrl;
use crate::shared::exit::{Exit, Failure};
use crate::store::access::Access;

/// The number of connections to the URL's address that look for a master, if those to its own addresses do not find it.
const SHARED_ADDRESS_TRIES: usize = 64;

pub(super) struct Source {
    pub(super) url: SourceUrl,
    pub(super) access: Access,
}

/// The source at one time.
pub(super) struct Survey {
    pub(super) masters: Vec<Master>,
}

pub(super) enum SurveyError {
    /// Slots are moving, so a scan may miss keys.
    Moving(Failure),
    Failed(Failure),
}

pub(super) struct Master {
    /// An address that has led to it.
    address: String,
    /// Empty for a single server.
    slots: BTreeSet<u16>,
    epoch: Option<u64>,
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
    /// Whether the user may run `PEXPIRETIME`, which Redis 7.0 added, `PTTL` and `STRLEN`.
    has_expiry_times: bool,
    has_ttls: bool,
    has_sizes: bool,
    clock: Option<Clock>,
    /// The number of keys in the selected database, or 0 if it is unknown.
    keys: u64,
}

impl Source {
    pub(super) async fn survey(&self) -> Result<Survey, SurveyError> {
        let (mut entry, server) = self.open(&self.url.address).await?;
        if server.is_cluster != Some(true) {
            return Ok(Survey {
                masters: vec![Master { address: entry.address, slots: BTreeSet::new(), epoch: None, server }],
            });
        }

        let cluster = SlotMap::read(&mut entry, &(0..SLOTS).collect()).await?;
        let covered: usize = cluster.others.values().chain([&cluster.own]).map(BTreeSet::len).sum();
        if cluster.is_moving {
            return Err(moving(&entry.address));
        }
        if covered != usize::from(SLOTS) {
            return Err(entry.failure(Exit::Temporary, format!("its masters cover {covered} of {SLOTS} slots")).into());
        }
        drop(entry);

        let own = Some((vec![self.url.address.clone()], cluster.own)).filter(|(_, slots)| !slots.is_empty());
        let mut masters = Vec::new();
        for (addresses, slots) in own.into_iter().chain(cluster.others) {
            masters.push(self.find_master(addresses, slots).await?.1);
        }
        Ok(Survey { masters })
    }

    /// Connects to a master, in order to read its keys with expiry times on the clock of the `target`.
    pub(super) async fn pages(&self, master: &Master, target: Clock) -> Result<Pages, Failure> {
        let (link, server) = match master.slots.is_empty() {
            true => self.open(&master.address).await?,
            false => {
                let found = self.find_master(vec![master.address.clone()], master.slots.clone()).await;
                let (link, found) = found.map_err(SurveyError::into_failure)?;
                (link, found.server)
            }
        };
        let identity = |it: &Server| (it.process().map(str::to_owned), it.is_cluster, it.is_master);
        if identity(&server) != identity(&master.server) {
            return Err(link.failure(Exit::Temporary, "it has restarted, or the address leads to several servers"));
        }
        Ok(Pages::new(link, server.expiries(target), server.has_sizes))
    }

    /// Connects to the master of exactly these slots: at `addresses`, at those that other nodes name, or at the URL's.
    async fn find_master(&self, addresses: Vec<String>, slots: BTreeSet<u16>) -> Result<(Link, Master), SurveyError> {
        let mut known = BTreeSet::from_iter(addresses.clone());
        let mut untried = VecDeque::from(addresses);
        let mut shared = std::iter::repeat_n(&self.url.address, SHARED_ADDRESS_TRIES).cloned();
        let mut failure = None;
        while let Some(address) = untried.pop_front().or_else(|| shared.next()) {
            let (mut link, server) = match self.open(&address).await {
                Ok(opened) => opened,
                Err(cause) if address == self.url.address => return Err(cause.into()),
                Err(cause) => {
                    failure = Some(cause);
                    continue;
                }
            };

            let first = slots.first().copied().into_iter().collect();
            let view = SlotMap::read(&mut link, &first).await?;
            if view.own.is_disjoint(&slots) {
                let named = view.others.into_iter().filter(|(_, theirs)| !theirs.is_disjoint(&slots));
                untried.extend(named.flat_map(|(addresses, _)| addresses).filter(|it| known.insert(it.clone())));
                continue;
            }
            let view = SlotMap::read(&mut link, &slots).await?;
            if view.is_moving || view.own != slots {
                return Err(moving(&address));
            }
            return Ok((link, Master { address, slots, epoch: view.epoch, server }));
        }
        let problem = format!("no address leads to the master of the slots {}", ranges(&slots));
        Err(failure.unwrap_or_else(|| source_failure(Exit::Temporary, &self.url.address, problem)).into())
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
        self.masters.iter().map(|master| format!("{} {}", master.address, master.identity())).collect()
    }

    /// Returns the masters in the order of an earlier layout, unless it has changed. Their addresses do not count.
    pub(super) fn masters_of(&self, layout: &[String]) -> Option<Vec<&Master>> {
        let find = |line: &String| {
            let (_, identity) = line.split_once(' ')?;
            self.masters.iter().find(|master| master.identity() == identity)
        };
        layout.iter().map(find).collect::<Option<Vec<_>>>().filter(|found| found.len() == self.masters.len())
    }

    /// Returns whether a restart of any master changes the layout.
    pub(super) fn shows_restarts(&self) -> bool {
        self.servers().all(|server| server.process().is_some())
    }

    pub(super) fn keys(&self) -> u64 {
        self.servers().map(|server| server.keys).sum()
    }

    /// Returns the counters of the masters in the order of `layout`, if all report them.
    pub(super) fn counters(&self, layout: &[String]) -> Option<Vec<Counters>> {
        self.masters_of(layout)?.into_iter().map(|master| master.server.counters()).collect()
    }

    /// Returns the databases other than 0 that are known to have keys, with their numbers of keys.
    pub(super) fn other_databases(&self) -> impl Iterator<Item = (u32, u64)> {
        let lines = self.servers().flat_map(|server| &server.info).flat_map(|info| info.lines());
        lines.filter_map(database_size).filter(|(number, _)| *number != 0)
    }

    /// Returns the questions that the source has not answered, apart from that of changed keys.
    pub(super) fn unchecked(&self, url: &SourceUrl) -> Vec<&'static str> {
        let lacks_info = || self.servers().filter(|server| server.info.is_none());
        let questions = [
            (url.database.is_none() && lacks_info().next().is_some(), "whether the source has keys in other databases"),
            (lacks_info().any(|server| !server.is_master), "whether the source is a replica that is not in sync"),
            (self.servers().any(|server| server.is_cluster.is_none()), "whether the source is one node of a cluster"),
            (
                self.servers().any(|server| server.clock.is_none() && !server.has_ttls),
                "whether the source's clock is right",
            ),
        ];
        questions.into_iter().filter_map(|(is_open, question)| is_open.then_some(question)).collect()
    }

    fn servers(&self) -> impl Iterator<Item = &Server> {
        self.masters.iter().map(|master| &master.server)
    }
}

impl Master {
    fn identity(&self) -> String {
        let epoch = self.epoch.map_or_default(|epoch| format!(" epoch {epoch}"));
        format!("{} {}{epoch}", self.server.process().unwrap_or_default(), ranges(&self.slots))
    }
}

impl Server {
    async fn read(link: &mut Link) -> Result<Self, Failure> {
        let sent = Instant::now();
        let info = link.call_optional(&[b"INFO"]).await?;
        let mut server = Self { info: info.as_ref().and_then(reply_text), ..Self::default() };
        if server.info.is_some() {
            server.is_cluster = Some(server.field("cluster_enabled") == Some("1"));
            server.is_master = server.field("role") == Some("master");
            let micros = server.field("server_time_usec").and_then(|micros| micros.parse().ok());
            server.clock = micros.and_then(|micros| Clock::new(Duration::from_micros(micros), sent));
        } else if let Some(reply) = link.call_optional(&[b"HELLO", b"2"]).await? {
            // An ACL cannot deny `HELLO`.
            let entries = map_entries(reply);
            let field = |name: &str| reply_text(&entries.iter().find(|(found, _)| found == name)?.1);
            server.is_cluster = field("mode").map(|mode| mode == "cluster");
            server.is_master = field("role").is_some_and(|role| role == "master");
        }
        server.has_expiry_times = link.may_run(b"PEXPIRETIME").await?;
        server.has_ttls = link.may_run(b"PTTL").await?;
        server.has_sizes = link.may_run(b"STRLEN").await?;
        if let Some(Reply::Integer(keys)) = link.call_optional(&[b"DBSIZE"]).await? {
            server.keys = u64::try_from(keys).unwrap_or_default();
        }
        Ok(server)
    }

    fn expiries(&self, target: Clock) -> Expiries {
        match self.clock {
            Some(own) if self.has_expiry_times => Expiries::Absolute(target.epoch_of(&own)),
            None if !self.has_ttls => Expiries::Absolute(SystemTime::UNIX_EPOCH),
            Some(_) | None => Expiries::Relative(target),
        }
    }

    fn counters(&self) -> Option<Counters> {
        let number = |name| self.field(name)?.parse().ok();
        Some(Counters {
            keys: self.info.as_ref()?.lines().filter_map(database_size).map(|(_, keys)| keys).sum(),
            expired_keys: number("expired_keys")?,
            evicted_keys: number("evicted_keys")?,
            unsaved_writes: number("rdb_changes_since_last_save")?,
            saved_at: number("rdb_last_save_time")?,
            is_saving: self.field("rdb_bgsave_in_progress")? == "1",
        })
    }

    /// Returns a name that changes at each restart.
    fn process(&self) -> Option<&str> {
        self.field("run_id")
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.info.as_ref()?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}

impl SurveyError {
    pub(super) fn into_failure(self) -> Failure {
        let (Self::Moving(cause) | Self::Failed(cause)) = self;
        cause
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

/// Parses a line such as `db0:keys=5,expires=1`.
fn database_size(line: &str) -> Option<(u32, u64)> {
    let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
    Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
}
