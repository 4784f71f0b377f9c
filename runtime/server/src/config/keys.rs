//! Every key there is: its meaning, its type, its default and what it may be. The only list; reading, printing, checking
//! and the environment follow from it. A new key is a row here, and whoever reads it from [`Sections`].

use super::value::{Allowed, Filled, Setting, Share, Size, Span};
use quorate_core::types::config::Config as NodeConfig;
use std::collections::BTreeMap;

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
            pub struct $Section { $( $(#[doc = $doc])+ pub $key: $type ),+ }
            impl Default for $Section {
                fn default() -> Self {
                    Self { $($key: $default),+ }
                }
            }
        )+

        /// All settings that stand once.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Sections { $( $(#[$section_doc])* pub $section: $Section ),+ }

        impl Sections {
            /// Every key as `(section, key, meaning)`, in the order of the reference page.
            pub const KEYS: &'static [(&'static str, &'static str, &'static str)] =
                &[$($((stringify!($section), stringify!($key), concat!($($doc),+).trim_ascii_start())),+),+];

            /// Sets one key; `Err` tells what its value should look like, `None` that there is no such key.
            pub(super) fn set(&mut self, section: &str, key: &str, raw: &Raw<'_>) -> Option<Result<(), &'static str>> {
                match (section, key) {
                    $($(
                        (stringify!($section), stringify!($key)) => {
                            Some(assign(&mut self.$section.$key, raw))
                        }
                    )+)+
                    _ => None,
                }
            }

            /// Says of each value that may not be what would be right.
            pub(super) fn check(&self, problems: &mut Vec<String>) {
                $($($(
                    let problem = Allowed::<$type>::problem(&$allowed, &self.$section.$key);
                    problems.extend(problem.map(|problem| {
                        format!(concat!(stringify!($section), ".", stringify!($key), " {}"), problem)
                    }));
                )?)+)+
            }

            /// The value of one key as the file would say it.
            pub fn show(&self, section: &str, key: &str) -> Option<String> {
                match (section, key) {
                    $($( (stringify!($section), stringify!($key)) => Some(self.$section.$key.show()), )+)+
                    _ => None,
                }
            }
        }
    };
}

/// A value as it came.
pub(super) enum Raw<'a> {
    /// From the file.
    Toml(&'a toml::Value),
    /// From a flag or the environment.
    Text(&'a str),
}

fn assign<T: Setting>(place: &mut T, raw: &Raw<'_>) -> Result<(), &'static str> {
    let value = match raw {
        Raw::Toml(value) => T::from_toml(value),
        Raw::Text(text) => T::from_text(text),
    };
    *place = value.ok_or(T::LOOKS)?;
    Ok(())
}

/// How long anything may be waited for.
const PATIENCE: std::ops::RangeInclusive<Span> = Span::millis(1)..=Span::millis(60_000);

sections! {
    /// `[node]`: which member this is.
    node: NodeSection {
        /// Name or number of the `[[member]]` that this process is. May be left out when there is one member.
        id: String = String::new();
        /// Where everything durable of this node lies. A relative path in a file begins at that file's folder.
        data_dir: String = "./data".to_owned(), Filled("name a directory");
        /// Where a node stands that joins by cluster.seeds; whoever has a [[member]] says it there.
        region: String = String::new();
        /// The same, within a region.
        zone: String = String::new();
        /// The same, within a zone.
        rack: String = String::new();
    }
    /// `[listen]`: addresses of this node. What others are told stands in `[[member]]`.
    listen: ListenSection {
        /// For clients that speak the Redis protocol.
        client: String = "127.0.0.1:6379".to_owned();
        /// For the other members.
        peer: String = "127.0.0.1:7400".to_owned();
        /// For health checks, metrics and the status of the cluster over HTTP.
        admin: String = "127.0.0.1:7401".to_owned();
    }
    /// `[cluster]`: what all members must agree on.
    cluster: ClusterSection {
        /// The cluster's name. Members of clusters with different names never talk to each other.
        name: String = "quorate".to_owned(), Filled("give the cluster a name of its own");
        /// A file that holds a secret of all members, readable by its owner only. It seals what clients pass back as CTX;
        /// without it the cluster's name does, which anybody may know.
        secret_file: String = String::new();
        /// How many parts the slot space is cut into: a power of two from 16 to 16,384. Cannot be changed later.
        partitions: u16 = 256;
        /// Copies of each partition, at most 15. The default of 3 becomes the number of members when there are fewer.
        rf: u8 = 3;
        /// How many members vote on changes of the cluster, if there are as many: 1, 3, 5, 7 or 9; the same on all members. Five can
        /// lose two, seven three. Can be changed: voters come and go by the number of whoever leads.
        voters: u8 = 5, [1, 3, 5, 7, 9];
        /// Whether an empty data directory founds this member. Only for the first start of a new cluster: a member that
        /// lost its disk must not be founded again.
        bootstrap: bool = false;
        /// Peer addresses of some members, separated by commas: where a node that has no [[member]] asks who is in the cluster,
        /// until it is a member itself. One that answers is enough.
        seeds: String = String::new();
        /// A member that has lost its disk, and runs again on an empty one, gets its place back by itself once what it was could not be
        /// reached for so long; the same on all members. 0s means never: then its operator says so, `quorate cluster replace`. At most
        /// 30 days.
        replace_after: Span = Span::millis(0), Span::millis(0)..=Span::millis(30 * 24 * 3_600_000);
    }
    /// `[timeouts]`: patience.
    timeouts: TimeoutsSection {
        /// How long a request may take that names no time of its own; 1 ms to 60 s. Longer than a busy machine or disk
        /// stands still, shorter than most clients wait.
        request: Span = Span::millis(2_000), PATIENCE;
        /// How long a coordinator waits for a home before it asks again; 1 ms to 60 s.
        replica: Span = Span::millis(250), PATIENCE;
        /// How long a connection to a peer may take to be made; 1 ms to 60 s.
        connect: Span = Span::millis(500), PATIENCE;
        /// How far a peer's clock may run ahead of ours before its stamps are refused; 1 ms to 60 s.
        clock_drift_max: Span = Span::millis(500), PATIENCE;
        /// How often this node compares its copies with those of the next member, so that what one lacks is found though nobody
        /// reads it; 0s means never, at most 1h.
        repair: Span = Span::millis(10_000), Span::millis(0)..=Span::millis(3_600_000);
        /// How long a voter waits at least for the leader of the configuration log before it stands for election; 50 ms to 60 s,
        /// and ten times what a message and a write to the disk take.
        election: Span = Span::millis(300), Span::millis(50)..=Span::millis(60_000);
        /// For how long a member of a chain answers reads alone after it has asked for that; as long others wait before they go on
        /// without it. 0 to 60 s; with 0 it asks all other members for each read, and no clock has to be trusted. Leases are used
        /// only among members with equal values of this key and of timeouts.election.
        lease: Span = Span::millis(250), Span::millis(0)..=Span::millis(60_000);
        /// How often this node asks another one whether it is there; 0s means never, at most 60s.
        probe: Span = Span::millis(1_000), Span::millis(0)..=Span::millis(60_000);
        /// How long a client connection may be silent; 0s means for ever.
        idle_client: Span = Span::millis(0);
        /// How long a stopping node waits for the requests under way; 1 ms to 60 s.
        drain: Span = Span::millis(10_000), PATIENCE;
    }
    /// `[storage]`: how records are kept.
    storage: StorageSection {
        /// `lsm`: on disk, durable before it is acknowledged. `memory`: nothing survives the process; for tests.
        engine: String = "lsm".to_owned(), ["lsm", "memory"];
        /// When the log is synced. `always`: before anything is acknowledged; there is nothing else yet.
        wal_sync: String = "always".to_owned(), ["always"];
        /// The log never grows beyond this; 192 MiB to 64 GiB.
        log_bytes_max: Size = Size(1 << 30), Size(192 << 20)..=Size(64 << 30);
        /// Records that may gather in memory before they are written to the tree; 1 MiB to 4 GiB.
        memtable: Size = Size(64 << 20), Size(1 << 20)..=Size(4 << 30);
        /// Memory for records that were read or written lately.
        record_cache: Size = Size(64 << 20);
        /// Memory for blocks of the tree.
        block_cache: Size = Size(256 << 20);
        /// Bits per key of the filters that spare reads of absent keys; 0 to 32.
        bloom_bits: u8 = 10, 0..=32;
        /// `lz4` or `none`.
        compression: String = "lz4".to_owned(), ["lz4", "none"];
        /// Writes of clients are refused while more of the disk is in use than this, by whomever, and a warning comes 5 %
        /// before. With `100%` they are refused once something does not fit; 50% to 100%.
        disk_full_stop: Share = Share(100), Share(50)..=Share(100);
        /// The longest value; at most 1 MiB.
        max_value: Size = Size(1 << 20), Size(1)..=Size(NodeConfig::VALUE_BYTES_LIMIT as u64);
    }
    /// `[limits]`: how much clients may ask.
    limits: LimitsSection {
        /// Client connections at once; 1 to 1,000,000.
        max_clients: usize = 10_000, 1..=1_000_000;
        /// Requests of one connection at work at once; above it its input waits; 1 to 65,536.
        max_inflight: usize = 1_024, 1..=65_536;
        /// Keys of one command; 1 to 2,047.
        max_batch: usize = 1_000, 1..=2_047;
        /// Bytes of writes that may wait on this node, for their homes or for its disk; above it new writes are answered
        /// TRYAGAIN before anything is done; 8 MiB to 64 GiB.
        waiting: Size = Size(256 << 20), Size(8 << 20)..=Size(64 << 30);
        /// Bytes that may be kept for members that are away, half of it for one of them at most. One that has missed more is
        /// compared with the others once it is back, and nobody stands in for it any more; 0 to 64 GiB.
        hints: Size = Size(1 << 30), Size(0)..=Size(64 << 30);
        /// For how long it is noted key by key what a member misses. One that is away for longer is compared with the others once
        /// it is back; 0 to 30 days.
        hints_age: Span = Span::millis(3 * 3_600_000), Span::millis(0)..=Span::millis(30 * 24 * 3_600_000);
        /// How much of its time this node gives at most to what others bring it, when it has lost its disk or was away: with a larger
        /// share it is whole sooner, and clients wait longer meanwhile; `1%` to `100%`.
        refill: Share = Share(25), Share(1)..=Share(100);
        /// Bytes that the requests of all clients may occupy, and the answers that they have not taken. Beyond it whoever does not
        /// take his answers is given no more; 16 MiB to 64 GiB.
        client_buffers: Size = Size(512 << 20), Size(16 << 20)..=Size(64 << 30);
        /// Bytes that may wait for one peer before messages to it are dropped; 1 MiB to 4 GiB.
        peer_buffer: Size = Size(64 << 20), Size(1 << 20)..=Size(4 << 30);
    }
    /// `[auth]`: who may ask.
    auth: AuthSection {
        /// A file that holds the password of clients, readable by its owner only. Needed where clients come from
        /// other machines.
        password_file: String = String::new();
        /// A file that holds what browsers and tools on other machines must present to see the status page of this node;
        /// without it only this machine sees it. Health checks and metrics are for everybody who reaches `listen.admin`.
        admin_token_file: String = String::new();
    }
    /// `[redis]`: how this node looks to Redis clients.
    redis: RedisSection {
        /// `cluster`: cluster-aware clients find the homes of keys by themselves. `standalone`: they are told of none.
        announce: String = "cluster".to_owned(), ["cluster", "standalone"];
        /// What `GET` says of a key with several values, which only a keyspace of siblings has. `newest`: the newest of them.
        /// `error`: that there are several, so that no client goes on with one of them by mistake. `lww`: the newest, and whoever
        /// has read it replaces all of them when he writes, those too that he was not shown: for clients that know one value.
        siblings: String = "newest".to_owned(), ["newest", "error", "lww"];
    }
    /// `[admin]`: the HTTP port.
    admin: AdminSection {
        /// Whether anything is served on `listen.admin`.
        enabled: bool = true;
    }
    /// `[record]`: a node's life as a file, for `quorate replay`.
    record: RecordSection {
        /// A file for everything that this node is told and does, keys and values included; begun anew with each start. Empty:
        /// nothing is recorded. Where steps come faster than they can be written the recording ends, and says so.
        node: String = String::new();
        /// There the recording ends; 1 MiB to 64 MiB.
        max_bytes: Size = Size(64 << 20), Size(1 << 20)..=Size(64 << 20);
    }
    /// `[log]`: what is told on standard error.
    log: LogSection {
        /// `error`, `warn`, `info`, `debug` or `trace`.
        level: String = "info".to_owned(), ["error", "warn", "info", "debug", "trace"];
        /// `human`, `json`, or `auto`: human on a terminal, otherwise JSON.
        format: String = "auto".to_owned(), ["auto", "human", "json"];
    }
}

impl Sections {
    /// The settings that should be equal on all members, with their values. Members that differ in them still work
    /// together; `quorate cluster status` names the difference.
    pub(crate) fn shared(&self) -> BTreeMap<String, String> {
        let keys = [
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

/// Keys that a later version will have. Taking them in silence would promise what is not kept.
pub(super) const LATER: &[(&str, &str)] = &[
    ("node.capacity", "members share the data evenly"),
    ("node.tags", "members have no tags"),
    ("listen.grpc", "there is no gRPC port"),
    ("listen.advertise_peer", "write the address that peers use into [[member]] peer"),
    ("listen.advertise_client", "write the address that clients use into [[member]] client"),
    ("cluster.partitioner", "slots are those of Redis Cluster"),
    ("timeouts.heartbeat", "a leader shows itself three times in timeouts.election"),
    ("gossip.", "timeouts.probe says how often members are asked whether they are there"),
    ("hints.", "limits.hints and limits.hints_age bound what is kept for members that are away"),
    ("repair.", "timeouts.repair says how often copies are compared"),
    ("rebalance.", "partitions move by themselves where members come or leave"),
    ("storage.max_key", "keys have at most 4096 bytes"),
    ("storage.compaction", "the tree chooses"),
    ("limits.max_pipeline", "limits.max_inflight bounds a pipeline"),
    ("limits.memory", "each buffer has its own limit"),
    ("limits.shed_after", "requests are refused when too many are at work"),
    ("tls.", "there is no TLS: keep the ports within a network that you trust"),
    ("auth.metrics_token_file", "metrics are for everybody who reaches listen.admin"),
    ("redis.enabled", "the Redis protocol is always served"),
    ("redis.redirect", "clients are never redirected"),
    ("redis.resp3", "clients choose with HELLO"),
    ("admin.ui", "the status page is served wherever listen.admin is"),
    ("admin.ui_write", "the status page changes nothing"),
    ("admin.debug", "there are no debug endpoints"),
    ("metrics.", "metrics are always served on listen.admin"),
    ("log.target", "the log goes to standard error"),
    ("log.slow_request", "slow requests show in the metrics"),
    ("log.redact_keys", "keys are never logged"),
    ("trace.", "there is no tracing export"),
    ("record.history", "record.node records all that a node is told"),
    ("member.client_tls", "there is no TLS"),
    ("keyspace.on_siblings", "redis.siblings says what GET does with several values"),
    ("keyspace.siblings_warn", "Q.GET META tells how many values a key has"),
    ("keyspace.siblings_max", "a key keeps at most 64 values that nobody has merged"),
    ("keyspace.ttl", "each write says how long its value lasts: SET key value EX seconds"),
    (
        "keyspace.read_mode",
        "members of chains answer alone while they hold a lease; timeouts.lease = \"0ms\" has them ask all others",
    ),
];

/// Keys of one `[[member]]`.
pub(super) const MEMBER_KEYS: &[&str] = &["id", "name", "peer", "client", "admin", "region", "zone", "rack"];
/// Keys of one `[[keyspace]]`.
pub(super) const KEYSPACE_KEYS: &[&str] = &["prefix", "mode", "n", "r", "w", "sloppy", "regions", "level"];
