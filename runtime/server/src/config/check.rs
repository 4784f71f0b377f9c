//! Configuration validation: turns loaded values into `Settings`. All constraints between keys are checked here, and
//! each error names the key to change.

use super::addresses::{self, split_address};
use super::keys::Sections;
use super::load::{Config, KeyspaceEntry, MemberEntry, Origin, Problems, paths};
use super::security::{self, read_secret};
use crate::join_request::{JoinRequest, default_rack};
use crate::resp::SessionLimits;
use crate::secret::Secret;
use crate::security::{Sources, check_files};
use crate::view::{ClusterView, MemberView};
use bytes::Bytes;
use quorate_console::memory::memory_limit;
use quorate_core::storage::wal;
use quorate_core::types::config::{BootstrapConfig, Config as NodeConfig, ConfigError, Member};
use quorate_core::types::id::{ClusterId, Key, NodeId};
use quorate_core::types::keyspace::{Keyspace, Levels, Mode, Regional, Rules};
use quorate_storage::{DiskEngine, DiskOptions, LsmOptions};
use std::path::Path;

/// A node's validated configuration and the values derived from it.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node's id.
    pub me: NodeId,
    /// This node's name.
    pub name: String,
    /// The bootstrap configuration of the cluster, as described by this node's configuration.
    pub bootstrap: BootstrapConfig,
    /// Whether the configuration lists keyspaces. If not, an existing data directory keeps those it was bootstrapped
    /// with.
    pub names_keyspaces: bool,
    /// The prefixes of the keyspaces for which the configuration names no replica count.
    pub default_count_prefixes: Vec<Bytes>,
    /// Timeouts and limits of the core state machine.
    pub node: NodeConfig,
    /// All members, with their advertised client and peer addresses.
    pub members: Vec<MemberView>,
    /// The description of itself that this node sends in a join request.
    pub applicant: JoinRequest,
    /// Peer addresses from which to fetch the member list if the configuration has none.
    pub seeds: Vec<String>,
    /// The storage engine and its options.
    pub engine: EngineSettings,
    /// Per-connection client limits.
    pub session: SessionLimits,
    /// The password that clients must present.
    pub password: Option<Secret>,
    /// The secret shared by all members.
    pub secret: Option<Secret>,
    /// The token that remote admin requests must present, except for health checks and metrics.
    pub admin_token: Option<Secret>,
    /// Warnings for the operator. They do not prevent startup.
    pub warnings: Vec<String>,
    /// All single-valued keys, each within its allowed range.
    pub sections: Sections,
}

/// The storage engine and its options.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum EngineSettings {
    /// A write-ahead log and an LSM tree, whose library is `Settings::disk_engine`.
    Lsm(DiskOptions),
    /// In memory only; nothing is durable.
    Memory,
}

impl Config {
    /// Validates the values against each other and reads the secret, TLS and users files.
    ///
    /// # Errors
    /// Returns [`Problems`] with every violated constraint and the key to change.
    pub fn check(&self) -> Result<Settings, Problems> {
        let mut settings = self.check_for_reload()?;
        let warnings = check_files(settings.security_sources()).map_err(Problems)?;
        settings.warnings.extend(warnings);
        Ok(settings)
    }

    /// Like [`Self::check`], without the TLS and users files. A running node loads each of those by itself, so that an
    /// invalid one blocks no other change.
    pub fn check_for_reload(&self) -> Result<Settings, Problems> {
        let mut problems = self.check_replica_keys();
        // The other checks would blame keys that the operator has not written.
        if !problems.is_empty() {
            return Err(Problems(problems));
        }
        let settings = self.expanded().fitted_to(memory_limit()).settings(&mut problems);
        match settings {
            Some(settings) if problems.is_empty() => Ok(settings.with_regional_defaults()),
            Some(_) | None => Err(Problems(problems)),
        }
    }

    /// Builds the settings. Returns `None` if `problems` contains errors that prevent this.
    fn settings(&self, problems: &mut Vec<String>) -> Option<Settings> {
        let sections = &self.sections;
        sections.check(problems);
        let members = self.all_members();
        addresses::check_members(&self.members, problems);
        addresses::check_listeners(sections, problems);
        addresses::check_advertise_keys(sections, !self.members.is_empty(), problems);
        check_names(sections, problems);
        self.check_seeds(problems);
        self.check_engine(problems);
        let me = self.own_member(&members).map_err(|problem| problems.push(problem)).ok();
        let bootstrap = self.bootstrap_config(&members).map_err(|found| problems.extend(found)).ok();
        let auth = &sections.auth;
        let mut secret = |key, path| read_secret(key, path).map_err(|problem| problems.push(problem)).ok();
        let password = secret("auth.password_file", &auth.password_file);
        let admin_token = secret("auth.admin_token_file", &auth.admin_token_file);
        let secret = secret("cluster.secret_file", &sections.cluster.secret_file);
        let mut warnings = self.warnings.clone();
        warnings.extend(security::check(sections, problems));
        if sections.cluster.version_max == 2 {
            warnings.push(
                "cluster.version_max = 2 acts as 3, the oldest cluster version that this release serves".to_owned(),
            );
        }
        warnings.extend(self.keyspaces.iter().filter(|keyspace| keyspace.prefix.ends_with('*')).map(|keyspace| {
 format!("the keyspace prefix {:?} is not a pattern, so it holds only keys that contain the *; remove the trailing *", keyspace.prefix)
}));
        if !problems.is_empty() {
            return None;
        }
        let (me, bootstrap, password, admin_token, secret) = (me?, bootstrap?, password?, admin_token?, secret?);
        if !self.members.is_empty() {
            warnings.extend(addresses::check_advertised(me, sections));
        }
        Some(Settings {
            me: NodeId(me.id),
            name: me.name.clone(),
            bootstrap,
            names_keyspaces: !self.keyspaces.is_empty(),
            default_count_prefixes: self.default_count_prefixes(),
            node: self.node_config().map_err(|problem| problems.push(problem)).ok()?,
            members: members.iter().map(member_view).collect(),
            applicant: self.join_request(me),
            seeds: self.seeds(),
            engine: self.engine(),
            session: sections.session_limits(),
            password,
            secret,
            admin_token,
            warnings,
            sections: sections.clone(),
        })
    }

    /// Returns the address at which tools reach this node's admin port.
    pub fn admin_address(&self) -> String {
        let config = self.expanded();
        let members = config.all_members();
        match config.own_member(&members).ok().filter(|me| !me.admin.is_empty()) {
            Some(me) => me.admin.clone(),
            None => {
                let [_, _, admin] = addresses::advertised(&config.sections);
                let wildcard = split_address(&admin).filter(|(host, _)| addresses::is_unspecified(host));
                wildcard.map_or(admin, |(_, port)| format!("localhost:{port}"))
            }
        }
    }

    /// Returns the members listed in the file, or only this node if there are none.
    pub(super) fn all_members(&self) -> Vec<MemberEntry> {
        if !self.members.is_empty() {
            return self.members.clone();
        }
        let id = &self.sections.node.id;
        let name = if id.is_empty() { "n1".to_owned() } else { id.clone() };
        let [peer, client, _] = addresses::advertised(&self.sections);
        vec![MemberEntry { id: 1, name, peer, client, ..MemberEntry::default() }]
    }

    /// Returns the addresses in `cluster.seeds`.
    pub(super) fn seeds(&self) -> Vec<String> {
        let seeds = self.sections.cluster.seeds.split(',').map(str::trim).filter(|seed| !seed.is_empty());
        seeds.map(str::to_owned).collect()
    }

    /// Validates `cluster.seeds` and its constraints on other keys.
    fn check_seeds(&self, problems: &mut Vec<String>) {
        let seeds = self.seeds();
        let invalid =
            seeds.iter().filter(|seed| split_address(seed).is_none_or(|(host, port)| host.is_empty() || port == 0));
        problems.extend(
            invalid.map(|seed| format!("cluster.seeds contains {seed:?}; expected the host:port of another member")),
        );
        if seeds.is_empty() {
            return;
        }
        if self.members.is_empty() {
            addresses::check_joining_node(&self.sections, problems);
        }
        for (is_conflict, conflict) in [
            (!self.members.is_empty(), "the file also lists [[member]] entries; remove one of the two"),
            (self.sections.cluster.bootstrap, "cluster.bootstrap creates a new one; remove one of the two"),
            (self.sections.node.id.is_empty(), "node.id is missing; set it to a name for this node"),
        ] {
            if is_conflict {
                problems.push(format!("cluster.seeds joins an existing cluster, but {conflict}"));
            }
        }
    }

    fn join_request(&self, me: &MemberEntry) -> JoinRequest {
        let Sections { node, admin, .. } = &self.sections;
        let [_, _, admin_address] = addresses::advertised(&self.sections);
        let or = |own: &str, other: &str| if own.is_empty() { other.to_owned() } else { own.to_owned() };
        JoinRequest {
            name: me.name.clone(),
            peer: me.peer.clone(),
            client: me.client.clone(),
            admin: or(&me.admin, if admin.enabled { &admin_address } else { "" }),
            region: or(&me.region, &node.region),
            zone: or(&me.zone, &node.zone),
            rack: or(&me.rack, &node.rack),
        }
    }

    fn own_member<'a>(&self, members: &'a [MemberEntry]) -> Result<&'a MemberEntry, String> {
        let id = &self.sections.node.id;
        if let ([only], "") = (members, id.as_str()) {
            return Ok(only);
        }
        let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
        let names = names.join(", ");
        if id.is_empty() {
            return Err(format!("node.id is missing; set it to this node's member name, one of {names}"));
        }
        let found = members.iter().find(|member| member.name == *id || member.id.to_string() == *id);
        found.ok_or_else(|| format!("node.id is {id:?}, which is not a member; the members are {names}"))
    }

    pub(super) fn bootstrap_config(&self, members: &[MemberEntry]) -> Result<BootstrapConfig, Vec<String>> {
        let cluster = &self.sections.cluster;
        let mut rf = cluster.rf;
        if *self.origin("cluster", "rf") == Origin::Default {
            rf = u8::try_from(members.len()).unwrap_or(u8::MAX).min(rf);
        }
        let mut problems = Vec::new();
        if rf == 0 || usize::from(rf) > members.len() || rf > BootstrapConfig::RF_LIMIT {
            let count = members.len();
            problems.push(format!(
                "cluster.rf is {rf}; it must be between 1 and the number of members ({count}), and at most 15"
            ));
        }
        if !cluster.partitions.is_power_of_two() || !(16..=16_384).contains(&cluster.partitions) {
            let partitions = cluster.partitions;
            problems.push(format!("cluster.partitions is {partitions}; it must be a power of two from 16 to 16384"));
        }
        let defaults = KeyspaceEntry::defaults();
        let entries = if self.keyspaces.is_empty() { &defaults[..] } else { &self.keyspaces };
        let keyspaces = entries
            .iter()
            .map(|entry| keyspace(entry, rf, members))
            .filter_map(|keyspace| keyspace.map_err(|problem| problems.push(problem)).ok());
        let keyspaces: Vec<_> = keyspaces.collect();
        if self.sections.limits.hints.0 == 0 && keyspaces.iter().any(|keyspace| keyspace.sloppy) {
            let text = "sloppy = true needs space for hints on fallback replicas, but limits.hints is 0; raise it or \
                 remove sloppy";
            problems.push(text.to_owned());
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        let cluster_id = ClusterId(xxhash_rust::xxh3::xxh3_64(cluster.name.as_bytes()));
        let domain = |member: &MemberEntry| {
            let or_fallback = |text: &str, fallback: String| if text.is_empty() { fallback } else { text.to_owned() };
            let rack = or_fallback(&member.rack, default_rack(&member.name));
            let region = or_fallback(&member.region, Member::REGION.to_owned());
            Member { region, ..Member::new(NodeId(member.id), or_fallback(&member.zone, "default".to_owned()), rack) }
        };
        BootstrapConfig::checked(cluster_id, members.iter().map(domain).collect(), cluster.partitions, rf, keyspaces)
            .map_err(|error| bootstrap_problem(&error).into_iter().collect())
    }

    fn default_count_prefixes(&self) -> Vec<Bytes> {
        // A node with seeds does not describe the bootstrap.
        if *self.origin("cluster", "rf") != Origin::Default || !self.seeds().is_empty() {
            return Vec::new();
        }

        let defaults = KeyspaceEntry::defaults();
        let entries = if self.keyspaces.is_empty() { &defaults[..] } else { &self.keyspaces };
        let without_count = entries.iter().filter(|entry| entry.n.is_none() && entry.regions.is_empty());
        without_count.map(|entry| entry.prefix.clone().into()).collect()
    }

    pub(super) fn node_config(&self) -> Result<NodeConfig, String> {
        let timeouts = &self.sections.timeouts;
        let config = NodeConfig {
            request_timeout: timeouts.request.0,
            resend_interval: timeouts.replica.0,
            clock_drift_max: timeouts.clock_drift_max.0,
            value_bytes_max: self.sections.storage.max_value.bytes(),
            waiting_bytes_max: self.sections.limits.waiting.bytes(),
            hint_bytes_max: self.sections.limits.hints.bytes(),
            hint_age_max: self.sections.limits.hints_age.0,
            refill_share: self.sections.limits.refill.0,
            repair_interval: timeouts.repair.0,
            election_timeout: timeouts.election.0,
            voters_max: self.sections.cluster.voters,
            lease: timeouts.lease.0,
            probe_interval: timeouts.probe.0,
            slow_write: Some(timeouts.slow_write.0),
            gc_delay: self.sections.gc.delay.0,
            down_after: self.sections.cluster.down_after.0,
            chain_members_min: self.sections.cluster.chain_members_min,
            rebuild_rate: self.sections.limits.rebuild_rate.0,
            ..NodeConfig::default()
        };
        config.checked().map_err(|error| error.to_string())
    }

    fn check_engine(&self, problems: &mut Vec<String>) {
        let engine = &self.sections.storage.engine;
        if engine == "rocksdb" && DiskEngine::from_name(engine).is_none() {
            let advice = "use a build with the cargo feature rocksdb";
            problems.push(format!("storage.engine is {engine:?}, which this build does not include; {advice}"));
        }
    }

    fn engine(&self) -> EngineSettings {
        let storage = &self.sections.storage;
        if storage.engine == "memory" {
            return EngineSettings::Memory;
        }
        let block_cache_bytes = match self.origin("storage", "block_cache") {
            Origin::Default => self.grown_block_cache_bytes(memory_limit()),
            Origin::File(_) | Origin::Environment(_) | Origin::Flag => storage.block_cache.0,
        };
        EngineSettings::Lsm(DiskOptions {
            log: wal::Options::default(),
            tree: LsmOptions {
                record_cache_bytes: storage.record_cache.0,
                block_cache_bytes,
                bloom_bits: storage.bloom_bits,
                compress: storage.compression == "lz4",
            },
            memtable_bytes: storage.memtable.0,
            log_bytes_max: storage.log_bytes_max.0,
            full_percent: storage.disk_full_stop.0,
        })
    }
}

impl Settings {
    /// Returns the library that keeps the tables of [`EngineSettings::Lsm`].
    pub(crate) fn disk_engine(&self) -> DiskEngine {
        DiskEngine::from_name(&self.sections.storage.engine).unwrap_or(DiskEngine::Lsm)
    }

    /// Returns the directory that holds all durable state.
    pub fn data_dir(&self) -> &Path {
        Path::new(&self.sections.node.data_dir)
    }

    /// Returns the settings from which TLS and the users are loaded.
    pub(crate) fn security_sources(&self) -> Sources {
        security::sources(&self.sections, &self.name, self.password.clone(), self.secret.clone())
    }

    /// Returns the cluster view that is advertised to clients.
    pub fn view(&self) -> ClusterView {
        let Self { me, bootstrap, members, sections, .. } = self;
        ClusterView::new(sections.cluster.name.clone(), *me, bootstrap.clone(), members.clone())
    }
}

fn member_view(member: &MemberEntry) -> MemberView {
    let (host, port) = split_address(&member.client).unwrap_or_default();
    let (_, peer_port) = split_address(&member.peer).unwrap_or_default();
    let (name, peer, admin) = (member.name.clone(), member.peer.clone(), member.admin.clone());
    MemberView { id: NodeId(member.id), name, host, port, peer, peer_port, admin }
}

fn keyspace(entry: &KeyspaceEntry, rf: u8, members: &[MemberEntry]) -> Result<Keyspace, String> {
    let KeyspaceEntry { prefix, mode, .. } = entry;
    let location = format!("[[keyspace]] {prefix:?}");
    let names = || Mode::ALL.iter().map(|mode| mode.rules().name).collect::<Vec<_>>().join(", ");
    let mode =
        Mode::from_name(mode).ok_or_else(|| format!("{location}: mode is {mode:?}; expected one of {}", names()))?;
    let Rules { name, levels, .. } = mode.rules();
    let regional_total = entry.regions.values().fold(0u8, |sum, copies| sum.saturating_add(*copies));
    let n = entry.n.unwrap_or(if regional_total > 0 { regional_total } else { rf });
    if n == 0 || n > rf {
        return Err(format!("{location}: n is {n}; it must be between 1 and cluster.rf ({rf})"));
    }
    if !entry.regions.is_empty() && regional_total != n {
        return Err(format!("{location}: regions add up to {regional_total} replicas, but n is {n}; remove n"));
    }
    for (region, &copies) in &entry.regions {
        let is_in_region = |member: &&MemberEntry| match member.region.as_str() {
            "" => region == Member::REGION,
            member_region => region == member_region,
        };
        let members_in_region = members.iter().filter(is_in_region).count();
        if copies == 0 || usize::from(copies) > members_in_region {
            return Err(format!(
                "{location}: cannot place {copies} replicas in region {region:?}, which has {members_in_region} members; use \
                 between 1 and that number"
            ));
        }
    }
    let level = match entry.level.as_deref() {
        None => None,
        Some(_) if levels == Levels::Majority => {
            return Err(format!("{location}: mode {name} always waits for a majority of all replicas; remove level"));
        }
        Some(level) => Some(Regional::ALL.into_iter().find(|regional| regional.name() == level).ok_or_else(|| {
            let known = Regional::ALL.map(Regional::name).join(", ");
            format!("{location}: level is {level:?}; expected one of {known} (use r and w for replica counts)")
        })?),
    };
    if level.is_some() && (entry.r.is_some() || entry.w.is_some()) {
        return Err(format!("{location}: level replaces r and w; remove them"));
    }
    let majority = n / 2 + 1;
    for (key, value) in [("r", entry.r), ("w", entry.w)] {
        let Some(value) = value else { continue };
        if levels == Levels::Majority && value != majority {
            return Err(format!(
                "{location}: mode {name} always waits for a majority ({majority} of {n}); remove {key}"
            ));
        }
        if value == 0 || value > n {
            return Err(format!("{location}: {key} is {value}; it must be between 1 and n ({n})"));
        }
    }
    if prefix.len() >= Key::BYTES_MAX {
        return Err(format!(
            "[[keyspace]]: a prefix of {} bytes is too long; it must be shorter than the maximum key length",
            prefix.len()
        ));
    }
    let prefix = Bytes::copy_from_slice(prefix.as_bytes());
    let sloppy = entry.sloppy.unwrap_or_default();
    if sloppy && levels == Levels::Majority {
        return Err(format!("{location}: mode {name} does not support sloppy quorums; remove sloppy"));
    }
    let counts = [n, entry.r.unwrap_or(majority), entry.w.unwrap_or(majority)];
    Ok(Keyspace { sloppy, regions: entry.regions.clone(), level, ..Keyspace::new(prefix, mode, counts) })
}

/// Rephrases an error from the core in terms of the configuration file. Returns `None` if it has already been reported.
fn bootstrap_problem(error: &ConfigError) -> Option<String> {
    match error {
        ConfigError::Repeated { field: "keyspace prefix" } => {
            Some("two [[keyspace]] entries have the same prefix; prefixes must be unique".to_owned())
        }
        // The check of the member list reports these, with their place in the file.
        ConfigError::Repeated { field: "member id" } | ConfigError::OutOfRange { field: "member id", .. } => None,
        ConfigError::Repeated { .. } | ConfigError::OutOfRange { .. } => Some(error.to_string()),
    }
}

/// Checks the cluster name and the paths for mistakes that are easy to overlook.
fn check_names(sections: &Sections, problems: &mut Vec<String>) {
    let name = &sections.cluster.name;
    // Release 303aaef accepted any name, and an existing cluster cannot change it: its id is a hash of the name.
    let is_new = !Path::new(&sections.node.data_dir).join("log").is_dir();
    if is_new && (name.len() > NAME_BYTES_MAX || name.trim() != name || name.chars().any(char::is_control)) {
        problems.push(format!(
            "cluster.name is {name:?}; it must have at most {NAME_BYTES_MAX} bytes, no control characters and no \
             leading or trailing spaces"
        ));
    }
    for (section, key, path) in paths(&mut sections.clone()) {
        if path.starts_with('~') {
            problems.push(format!("{section}.{key} is {path:?}; ~ is not expanded, so write the full path"));
        }
    }
    let data_dir = &sections.node.data_dir;
    if Path::new(data_dir).exists() && !Path::new(data_dir).is_dir() {
        problems.push(format!("node.data_dir is {data_dir:?}, which is not a directory"));
    }
}

/// Maximum length of a cluster name.
const NAME_BYTES_MAX: usize = 64;
