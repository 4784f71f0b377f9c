//! The table of configuration keys: description, type, default and allowed values.
//!
//! Parsing, printing, validation and environment variables are all generated from this table. To add a key, add a row
//! here and read it from [`Sections`].

use super::value::{Allowed, NonEmptyString, OffOr, Setting, Share, Size, Span};
use quorate_core::cluster::ClusterVersion;
use quorate_core::types::config::{Config as NodeConfig, SLOW_WRITE_DEFAULT, server_defaults};
use std::collections::BTreeMap;

/// All single-valued settings, that is, everything except `[[member]]` and `[[keyspace]]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "each field is the section of the same name")]
pub struct Sections {
    pub node: NodeSection,
    pub listen: ListenSection,
    pub tls: TlsSection,
    pub cluster: ClusterSection,
    pub timeouts: TimeoutsSection,
    pub storage: StorageSection,
    pub gc: GcSection,
    pub limits: LimitsSection,
    pub auth: AuthSection,
    pub redis: RedisSection,
    pub admin: AdminSection,
    pub record: RecordSection,
    pub log: LogSection,
    pub(super) explicit: ExplicitKeys,
}

/// Defines the sections and their keys.
macro_rules! sections {
    ($(
        $(#[$section_doc:meta])*
        $section:ident: $Section:ident {
            $( $(#[doc = $doc:literal])+ $key:ident: $type:ty = $default:expr $(, $allowed:expr)?; )+
        }
    )+) => {
        $(
            $(#[$section_doc])*
            #[derive(Clone, Debug, PartialEq, Eq)]
            pub struct $Section {
                $( $(#[doc = $doc])+ pub $key: $type, )+
            }
            impl Default for $Section {
                fn default() -> Self {
                    Self { $($key: $default,)+ }
                }
            }
        )+

        impl Sections {
            /// Every key as `(section, key, description)`, in the order of the reference page.
            pub const KEYS: &'static [(&'static str, &'static str, &'static str)] =
                &[$($((stringify!($section), stringify!($key), concat!($($doc),+).trim_ascii_start())),+),+];

            /// Sets one key. Returns `None` if the key is unknown, and `Err` with the expected format if the value does
            /// not parse.
            pub(super) fn set(&mut self, section: &str, key: &str, raw: &RawValue<'_>) -> Option<Result<(), &'static str>> {
                match (section, key) {
                    $($(
                        (stringify!($section), stringify!($key)) => {
                            Some(assign(&mut self.$section.$key, raw))
                        }
                    )+)+
                    _ => None,
                }
            }

            /// Adds a problem for each disallowed value, stating what is allowed.
            pub(super) fn check(&self, problems: &mut Vec<String>) {
                $($($(
                    let problem = Allowed::<$type>::problem(&$allowed, &self.$section.$key);
                    problems.extend(problem.map(|problem| {
                        format!(concat!(stringify!($section), ".", stringify!($key), " {}"), problem)
                    }));
                )?)+)+
            }

            /// Returns the value of a key in TOML syntax.
            pub fn show(&self, section: &str, key: &str) -> Option<String> {
                match (section, key) {
                    $($( (stringify!($section), stringify!($key)) => Some(self.$section.$key.show()), )+)+
                    _ => None,
                }
            }
        }
    };
}

/// An unparsed value.
pub(super) enum RawValue<'a> {
    /// From the configuration file.
    Toml(&'a toml::Value),
    /// From a flag or an environment variable.
    Text(&'a str),
}

fn assign<T: Setting>(target: &mut T, raw: &RawValue<'_>) -> Result<(), &'static str> {
    let value = match raw {
        RawValue::Toml(value) => T::from_toml(value),
        RawValue::Text(text) => T::from_text(text),
    };
    *target = value.ok_or(T::EXPECTED_FORMAT)?;
    Ok(())
}

/// Allowed range of most timeouts.
const TIMEOUT_RANGE: std::ops::RangeInclusive<Span> = Span::millis(1)..=Span::millis(60_000);

sections! {
    /// `[node]`: identity and location of this node.
    node: NodeSection {
        /// Name or id of this node's `[[member]]` entry. Optional if there is only one member. With cluster.dns_name,
        /// the name of this replica, which defaults to `$HOSTNAME` up to the first dot.
        id: String = String::new();
        /// Directory for all durable state of this node. A relative path in a configuration file is relative to that
        /// file's directory.
        data_dir: String = "./data".to_owned(), NonEmptyString("set it to a directory");
        /// Region of a node that joins through cluster.seeds. A node with a `[[member]]` entry sets its region there.
        region: String = String::new();
        /// Zone, within its region, of a node that joins through cluster.seeds.
        zone: String = String::new();
        /// Rack, within its zone, of a node that joins through cluster.seeds.
        rack: String = String::new();
        /// Number of members on this node's host, which share its memory and disk. The default sizes of caches and buffers
        /// follow this node's share of the memory, and the default of storage.read_threads is divided; 1 to 256.
        members_on_host: usize = 1, 1..=256;
    }
    /// `[listen]`: the addresses this node listens on, and those that it advertises if it has no `[[member]]` entry.
    listen: ListenSection {
        /// Address for client connections (Redis protocol).
        client: String = "127.0.0.1:6379".to_owned();
        /// Address for Redis Cluster clients, announced by `CLUSTER SLOTS` in place of listen.client. Listings on it cover
        /// only this node's slots. Empty disables it.
        cluster_client: String = String::new();
        /// Address for connections from other members.
        peer: String = "127.0.0.1:7400".to_owned();
        /// HTTP address for health checks, metrics and cluster status.
        admin: String = "127.0.0.1:7401".to_owned();
        /// Address for gRPC clients. Empty disables gRPC.
        grpc: String = String::new();
        /// Address at which other members reach a node without a `[[member]]` entry. Defaults to listen.peer.
        advertise_peer: String = String::new();
        /// Address at which clients reach such a node. Defaults to listen.client, with the advertised peer host in place
        /// of a wildcard such as 0.0.0.0.
        advertise_client: String = String::new();
        /// Address at which tools reach such a node. Defaults to listen.admin, in the same way.
        advertise_admin: String = String::new();
        /// Port at which clients reach listen.cluster_client, on the advertised client host. 0 means its own port.
        advertise_cluster_port: u16 = 0;
    }
    /// `[tls]`: TLS on all ports.
    tls: TlsSection {
        /// `require`: TLS only. `off`: none. `accept` and `prefer`, for a migration: listeners take both kinds, and peers
        /// are dialed without or with TLS. `auto`: `require` if any TLS file is set; otherwise `off`, which a node that
        /// listens beyond loopback must name.
        mode: String = "auto".to_owned(), ["auto", "off", "accept", "prefer", "require"];
        /// PEM file with this node's certificate, followed by any intermediate CAs.
        cert_file: String = String::new();
        /// PEM file with the certificate's private key, readable only by its owner.
        key_file: String = String::new();
        /// PEM file with the CA certificates that peers and clients are verified against.
        ca_file: String = String::new();
        /// File with revoked certificates, one per line: `node/NAME`, `user/NAME` or `serial=HEX`.
        deny_file: String = String::new();
    }
    /// `[cluster]`: settings on which all members must agree.
    cluster: ClusterSection {
        /// Name of the cluster. Nodes with different cluster names never communicate.
        name: String = "quorate".to_owned(), NonEmptyString("set it to a unique name for this cluster");
        /// File with a secret shared by all members, readable only by its owner. The secret authenticates peers,
        /// and the CTX tokens that clients pass back.
        secret_file: String = String::new();
        /// How peers without TLS authenticate. `require`: they prove the secret. `auto`: the same if there is a secret;
        /// otherwise they must run under this node's account. `optional`: not at all, such as while the secret changes.
        peer_auth: String = "auto".to_owned(), ["auto", "optional", "require"];
        /// Number of partitions that the hash slots are divided into: a power of two from 16 to 16,384. Cannot be
        /// changed later.
        partitions: u16 = 256;
        /// Replication factor: replicas per partition, at most 15. The default of 3 is lowered to the number of members
        /// if there are fewer, and rises again as members join. A value that is set here does not.
        rf: u8 = 3;
        /// Number of Raft voters for cluster configuration changes, if there are that many members: 1, 3, 5, 7 or 9.
        /// Set the same value on all members. Five voters tolerate two failures, seven tolerate three. Can be changed:
        /// the leader adds or removes voters to match its own value.
        voters: u8 = 5, [1, 3, 5, 7, 9];
        /// Whether to initialize an empty data directory as a member of a new cluster. Use it only for the first start
        /// of a new cluster: a member that lost its disk must not be bootstrapped again.
        bootstrap: bool = false;
        /// Comma-separated peer addresses of existing members. A node without `[[member]]` entries fetches the member
        /// list from them until it has joined. One reachable seed is enough.
        seeds: String = String::new();
        /// DNS name that resolves to all of a set of identical replicas, such as a headless service. Replica `NAME` must be
        /// at `NAME.DNS_NAME`. It replaces `[[member]]`, cluster.seeds and cluster.bootstrap.
        dns_name: String = String::new();
        /// Comma-separated names of the replicas that bootstrap the cluster, with cluster.dns_name. Any other replica asks
        /// to join. Neither the names nor their order can be changed later.
        initial_members: String = String::new();
        /// A member that lost its disk and restarts on an empty one is readmitted automatically once its previous
        /// incarnation has been unreachable for this long. Set the same value on all members. 0s disables this, so that
        /// an operator must run `quorate cluster replace`. At most 30 days.
        replace_after: Span = Span::millis(0), Span::millis(0)..=Span::millis(30 * 24 * 3_600_000);
        /// The replicas of a member that has been down, or has had a failed or hung disk, for this long move to other
        /// members. Set the same value on all members: the Raft leader and the target of a move each wait for it. 0s
        /// disables this; otherwise 5 s to 30 days.
        down_after: Span = Span::millis(0), OffOr(Span::millis(5_000)..=Span::millis(30 * 24 * 3_600_000));
        /// Fewest members with which a chain acknowledges a write, unless it has fewer replicas; 1 to 15. With 1, the loss
        /// of one disk can lose acknowledged writes. From cluster version 4 on, the highest value of any member applies.
        chain_members_min: u8 = 2, 1..=15;
        /// Highest cluster version that this node supports: 3 or 4, or 0 for the newest. With 3, the cluster stays open
        /// to release 0.5.0. The value 2 acts as 3, with a warning. It cannot lower the version of a data directory.
        version_max: u8 = 0, [0, 2, 3, 4];
    }
    /// `[timeouts]`: timeouts and intervals.
    timeouts: TimeoutsSection {
        /// Timeout of a request that does not set its own; 1 ms to 60 s. It should be longer than a stall of a busy
        /// machine or disk, and shorter than most client timeouts.
        request: Span = Span::millis(2_000), TIMEOUT_RANGE;
        /// How long a coordinator waits for a replica before resending; 1 ms to 60 s.
        replica: Span = Span::millis(250), TIMEOUT_RANGE;
        /// Timeout for connecting to a peer; 1 ms to 60 s.
        connect: Span = Span::millis(500), TIMEOUT_RANGE;
        /// How far a peer's clock may be ahead of this node's before its timestamps are rejected; 1 ms to 60 s.
        clock_drift_max: Span = Span::millis(500), TIMEOUT_RANGE;
        /// Anti-entropy interval: how often this node compares its replicas with those of the next member, to repair
        /// keys that are never read. 0s disables it; at most 1h.
        repair: Span = Span::millis(10_000), Span::millis(0)..=Span::millis(3_600_000);
        /// Minimum Raft election timeout: how long a voter waits for the leader before starting an election; 50 ms to
        /// 60 s. It should be at least ten times the latency of a message plus a disk write. The default is 1.5 s if
        /// the cluster was bootstrapped in several regions.
        election: Span = Span(server_defaults(false).election_timeout), Span::millis(50)..=Span::millis(60_000);
        /// Read lease duration: how long a chain member may serve reads locally after requesting a lease, and how long
        /// the others wait before continuing without that member; 0 to 60 s. With 0, every read consults all other
        /// chain members and does not depend on clocks. With a lease, a machine that is paused together with its clocks can
        /// return an old value. Leases are used only between members with equal values of this key and of timeouts.election.
        lease: Span = Span(server_defaults(false).lease), Span::millis(0)..=Span::millis(60_000);
        /// Failure detector interval: how often this node probes another member. 0s disables probing; at most 60s.
        probe: Span = Span::millis(1_000), Span::millis(0)..=Span::millis(60_000);
        /// A disk is slow once its writes keep taking this long. If another is four times faster, the member leaves its
        /// chains and is not ready. 1 ms to 60 s; at most a quarter of timeouts.request counts.
        slow_write: Span = Span(SLOW_WRITE_DEFAULT), TIMEOUT_RANGE;
        /// How long a client connection may be idle; 0s means no limit.
        idle_client: Span = Span::millis(0);
        /// How long a node waits for in-flight requests when it shuts down; 1 ms to 60 s.
        drain: Span = Span::millis(10_000), TIMEOUT_RANGE;
    }
    /// `[storage]`: the storage engine.
    storage: StorageSection {
        /// `lsm`: on disk; a write is durable before it is acknowledged. `rocksdb`: the same on RocksDB, in a build with
        /// that cargo feature. `memory`: all data is lost when the process exits; for tests.
        engine: String = "lsm".to_owned(), ["lsm", "rocksdb", "memory"];
        /// When the write-ahead log is synced. The only value so far is `always`: before any write is acknowledged.
        wal_sync: String = "always".to_owned(), ["always"];
        /// Maximum size of the write-ahead log; 192 MiB to 64 GiB.
        log_bytes_max: Size = Size(1 << 30), Size(192 << 20)..=Size(64 << 30);
        /// Size of the records buffered in memory before they are flushed to the LSM tree; 1 MiB to 4 GiB.
        memtable: Size = Size(64 << 20), Size(1 << 20)..=Size(4 << 30);
        /// Size of the cache of recently read or overwritten records.
        record_cache: Size = Size(64 << 20);
        /// Size of the LSM tree's block cache. Unless it is set, it grows at each start to 1/24 of the data on disk, up to a
        /// quarter of the memory.
        block_cache: Size = Size(256 << 20);
        /// Number of threads that read rows from the disk. With 0, the event loop reads them, which is faster if all data
        /// fits in memory; 0 to 256.
        read_threads: usize = 16, 0..=256;
        /// The time from the start of one scrub, which verifies all stored data at 8 MiB/s, to the next; 1s to 365 days.
        scrub_interval: Span = Span::millis(7 * 24 * 3_600_000), Span::millis(1_000)..=Span::millis(365 * 24 * 3_600_000);
        /// Bloom filter bits per key. The filters avoid disk reads for absent keys; 0 to 32.
        bloom_bits: u8 = 16, 0..=32;
        /// Compression of the LSM tree: `lz4` or `none`.
        compression: String = "lz4".to_owned(), ["lz4", "none"];
        /// Client writes are rejected while disk usage, including that of other programs, is above this share. A
        /// warning is raised 5% earlier. With `100%`, writes are rejected only once the disk is full; 50% to 100%.
        disk_full_stop: Share = Share(100), Share(50)..=Share(100);
        /// Maximum size of a value; at most 1 MiB.
        max_value: Size = Size(1 << 20), Size(1)..=Size(NodeConfig::VALUE_BYTES_LIMIT as u64);
    }
    /// `[gc]`: garbage collection of tombstones.
    gc: GcSection {
        /// The age from which tombstones are purged. Any delay is safe, but a write or a retry that takes longer may have
        /// an unknown outcome. Set the same value on all members. 0s keeps tombstones for ever; at most 365 days.
        delay: Span = Span::millis(3_600_000), Span::millis(0)..=Span::millis(365 * 24 * 3_600_000);
    }
    /// `[limits]`: resource limits.
    limits: LimitsSection {
        /// Maximum number of RESP and gRPC connections and HTTP key requests together; 1 to 1,000,000.
        max_clients: usize = 10_000, 1..=1_000_000;
        /// Maximum number of in-flight requests per connection. Above it, the node stops reading from the connection; 1
        /// to 65,536.
        max_inflight: usize = 1_024, 1..=65_536;
        /// Maximum number of keys in one command; 1 to 1,000,000.
        max_batch: usize = 100_000, 1..=1_000_000;
        /// Maximum bytes of writes waiting on this node for replicas or for its disk. Above it, new writes are rejected
        /// with TRYAGAIN and have no effect. The last eighth is for writes of up to 64 KiB; 8 MiB to 64 GiB.
        waiting: Size = Size(256 << 20), Size(8 << 20)..=Size(64 << 30);
        /// Maximum bytes of hints stored for unreachable members; one member may use at most half. Above the limit,
        /// this node no longer acts as a fallback replica for the member, and anti-entropy repairs the member when it
        /// returns; 0 to 64 GiB.
        hints: Size = Size(1 << 30), Size(0)..=Size(64 << 30);
        /// How long hints are recorded for an unreachable member. A member that is away for longer is repaired by
        /// anti-entropy when it returns; 0 to 30 days.
        hints_age: Span = Span::millis(3 * 3_600_000), Span::millis(0)..=Span::millis(30 * 24 * 3_600_000);
        /// Maximum share of its time that this node spends on data streamed to it, on deleting partitions that have
        /// moved away, and on a backlog of tombstones. With a larger share each ends sooner, but client latency is higher
        /// meanwhile. It does not limit streams to an idle node, or GC that is behind; `1%` to `100%`.
        refill: Share = Share(25), Share(1)..=Share(100);
        /// Maximum bytes per second that this node pulls for rebuilds and partition moves; 0 means no limit.
        rebuild_rate: Size = Size(0);
        /// Maximum total bytes of client requests, reads in flight and unread replies. Above it, large requests wait, and
        /// clients that do not read their replies are disconnected; 16 MiB to 64 GiB.
        client_buffers: Size = Size(512 << 20), Size(16 << 20)..=Size(64 << 30);
        /// Maximum bytes queued for one peer before messages to it are dropped. All peers share four times as much;
        /// 1 MiB to 4 GiB.
        peer_buffer: Size = Size(64 << 20), Size(1 << 20)..=Size(4 << 30);
    }
    /// `[auth]`: authentication.
    auth: AuthSection {
        /// File with the password of the user `default`, readable only by its owner. This key or auth.users_file is
        /// required if clients connect from other machines or accounts.
        password_file: String = String::new();
        /// TOML file with users and their rights, readable only by its owner.
        users_file: String = String::new();
        /// File with the token that browsers and tools must present to see this node's status page, unless they run
        /// on its machine, under its account or as root. Health checks and metrics are open to anyone who can reach
        /// `listen.admin`.
        admin_token_file: String = String::new();
    }
    /// `[redis]`: Redis protocol behaviour.
    redis: RedisSection {
        /// `cluster`: advertise the topology, so that cluster-aware clients route keys to their replicas. `standalone`:
        /// do not advertise it.
        announce: String = "cluster".to_owned(), ["cluster", "standalone"];
        /// What `GET`, `STRLEN`, `TTL` and other reads of one value return for a key with siblings. `error`: an error,
        /// so that no client continues with only one of the values by mistake. `newest`: the newest value.
        /// `lww`: the newest value, and the reading client's write then replaces all siblings, including those it did
        /// not see; for clients that expect a single value.
        siblings: String = "error".to_owned(), ["newest", "error", "lww"];
        /// Whether `MULTI` may span several keys, or keys outside chain keyspaces. Its commands then run in order, but
        /// not atomically: other clients see intermediate states, and a failure can leave some of them unapplied.
        /// It also allows an `MSET` of several keys outside `lww` keyspaces, where two of them can leave a mixture.
        non_atomic_multi: bool = false;
        /// Whether `EXPIRE` and its variants take `NX`, `XX`, `GT` and `LT` outside chain keyspaces. They are then a read
        /// and a write, so two clients can both meet the condition.
        non_atomic_expire: bool = false;
        /// Whether the pipelined commands of a connection take effect in order, as in Redis. Each then starts when the
        /// one before it has finished. Otherwise, or after `Q.OVERLAP`, only commands on the same key keep their order.
        ordered_pipelines: bool = true;
        /// `SLOWLOG` records the commands that take at least this long, including the wait for replicas.
        slowlog_threshold: Span = Span::millis(100);
        /// Number of commands that `SLOWLOG` keeps; 0 disables it; at most 10,000.
        slowlog_length: usize = 128, 0..=10_000;
    }
    /// `[admin]`: the HTTP endpoint.
    admin: AdminSection {
        /// Whether to serve HTTP on `listen.admin`.
        enabled: bool = true;
    }
    /// `[record]`: recording of a node's execution for `quorate replay`.
    record: RecordSection {
        /// File in which to record every input and effect of this node, including keys and values. It is overwritten at
        /// each start. Empty disables recording. If steps occur faster than they can be written, the recording stops
        /// and notes why.
        node: String = String::new();
        /// Size at which the recording stops; 1 MiB to 64 MiB.
        max_bytes: Size = Size(64 << 20), Size(1 << 20)..=Size(64 << 20);
    }
    /// `[log]`: logging to standard error.
    log: LogSection {
        /// Log level: `error`, `warn`, `info`, `debug` or `trace`.
        level: String = "info".to_owned(), ["error", "warn", "info", "debug", "trace"];
        /// Log format: `human`, `json`, or `auto` (human on a terminal, otherwise JSON).
        format: String = "auto".to_owned(), ["auto", "human", "json"];
    }
}

impl Sections {
    /// Returns the highest cluster version that this node may raise its disk to.
    pub(crate) fn version_max(&self) -> ClusterVersion {
        if self.cluster.version_max == 0 {
            ClusterVersion::LATEST
        } else {
            ClusterVersion(self.cluster.version_max.into()).max(ClusterVersion::OLDEST_SERVED)
        }
    }

    /// Returns the settings that should be equal on all members, with their values. Members that differ in them still
    /// work together; `quorate cluster status` reports the difference.
    pub(crate) fn cluster_wide_settings(&self) -> BTreeMap<String, String> {
        let keys = [
            ("cluster", "chain_members_min"),
            ("cluster", "down_after"),
            ("cluster", "replace_after"),
            ("cluster", "voters"),
            ("storage", "max_value"),
            ("timeouts", "clock_drift_max"),
            ("timeouts", "election"),
            ("timeouts", "lease"),
        ];
        let shown = |section, key| self.show(section, key).expect("the key exists").trim_matches('"').to_owned();
        keys.into_iter().map(|(section, key)| (format!("{section}.{key}"), shown(section, key))).collect()
    }
}

/// Keys reserved for a later version, each with an explanation. They are rejected, because accepting them silently
/// would suggest that they take effect.
pub(super) const RESERVED_KEYS: &[(&str, &str)] = &[
    ("node.capacity", "data is distributed evenly across members"),
    ("node.tags", "member tags are not supported"),
    ("cluster.partitioner", "keys always map to Redis Cluster hash slots"),
    ("timeouts.heartbeat", "the leader sends three heartbeats per timeouts.election"),
    ("gossip.", "timeouts.probe sets the failure detector's probe interval"),
    ("hints.", "limits.hints and limits.hints_age bound hint storage"),
    ("repair.", "timeouts.repair sets the anti-entropy interval"),
    ("rebalance.", "partitions move automatically when members join or leave"),
    ("storage.max_key", "keys are limited to 4096 bytes"),
    ("storage.compaction", "the storage engine manages compaction itself"),
    ("limits.max_pipeline", "limits.max_inflight limits pipelining"),
    ("limits.memory", "each buffer has its own limit"),
    ("limits.shed_after", "requests are rejected when too many are in flight"),
    ("auth.metrics_token_file", "metrics are open to anyone who can reach listen.admin"),
    ("redis.enabled", "the Redis protocol is always served"),
    ("redis.redirect", "clients are never redirected"),
    ("redis.resp3", "clients select the protocol version with HELLO"),
    ("admin.ui", "the status page is always served on listen.admin"),
    ("admin.ui_write", "the status page is read-only"),
    ("admin.debug", "there are no debug endpoints"),
    ("metrics.", "metrics are always served on listen.admin"),
    ("log.target", "logs always go to standard error"),
    ("log.slow_request", "slow requests are visible in the metrics and in SLOWLOG"),
    ("log.redact_keys", "keys are never logged"),
    ("trace.", "trace export is not supported"),
    ("record.history", "record.node records all inputs of a node"),
    ("member.client_tls", "TLS uses the same ports; see [tls]"),
    ("keyspace.on_siblings", "redis.siblings sets how GET handles siblings"),
    ("keyspace.siblings_warn", "Q.GET META reports the number of siblings of a key"),
    ("keyspace.siblings_max", "a key keeps at most 64 unmerged siblings"),
    ("keyspace.ttl", "the TTL is set per write, with SET key value EX seconds"),
    ("keyspace.read_mode", "a chain member consults all others for a read, unless timeouts.lease lets it answer alone"),
];

/// Keys allowed in a `[[member]]` entry.
pub(super) const MEMBER_KEYS: &[&str] = &["id", "name", "peer", "client", "admin", "region", "zone", "rack"];
/// Keys allowed in a `[[keyspace]]` entry.
pub(super) const KEYSPACE_KEYS: &[&str] = &["prefix", "mode", "n", "r", "w", "sloppy", "regions", "level"];

/// Which of the keys with a regional default a file, a variable or a flag has set.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub(super) struct ExplicitKeys {
    pub(super) election: bool,
}

/// Sections with the same values are equal, wherever the values come from.
impl PartialEq for ExplicitKeys {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
