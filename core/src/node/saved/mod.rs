//! The saved form of a node, with which a recording begins, and which the simulator mixes into its digests.
//!
//! It is postcard, which names no fields, so the order of a node's parts is a stored format. That order is given here, and
//! does not depend on the structs that hold the parts. A release appends its new parts, and the state of an earlier
//! release ends before them. `reader` has the rules for the structs within the parts that have changed since a release.
//!
//! The functions are not generic, so that the code for the node's several hundred types is compiled only once.

mod reader;

use super::{InitializedNode, Node};
use crate::protocol;
use crate::router::Protocols;
use crate::state::{self, context::NodeState};
use crate::types::codec::if_present;
use crate::types::config::Config;
use crate::types::id::{Boot, Epoch, Incarnation, NodeId, Owner, PartitionRef, StoreToken};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use reader::{Reader, Release};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Derives the serialization of a node from its parts, in their saved order. Each has a name, a type and its place in the
/// node. The block at the end puts them together again.
macro_rules! saved_node {
    (
        |$shared:ident, $protocols:ident, $health:ident|
        parts { $($part:ident: $Part:ty = $place:expr,)* }
        later parts { $($later:ident: $Later:ty = $later_place:expr,)* }
        $node:block
    ) => {
        #[derive(Deserialize)]
        struct SavedNode {
            $($part: $Part,)*
            $(#[serde(default, deserialize_with = "if_present")] $later: $Later,)*
        }

        impl<'de> Deserialize<'de> for InitializedNode {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let SavedNode { $($part,)* $($later,)* } = SavedNode::deserialize(from)?;
                Ok($node)
            }
        }

        impl Serialize for InitializedNode {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                let Self { shared: $shared, protocols: $protocols } = self;
                let $health = $shared.health.saved();
                let names = [$(stringify!($part),)* $(stringify!($later),)*];
                let mut parts = to.serialize_struct("SavedNode", names.len())?;
                $(parts.serialize_field(stringify!($part), &$place)?;)*
                $(parts.serialize_field(stringify!($later), &$later_place)?;)*
                parts.end()
            }
        }
    };
}

saved_node! {
    |shared, protocols, health|
    parts {
        me: NodeId = shared.me,
        sender: crate::io::message::Sender = shared.sender,
        request_timeout: Duration = shared.config.request_timeout,
        resend_interval: Duration = shared.config.resend_interval,
        introduce_interval: Duration = shared.config.introduce_interval,
        clock_drift_max: Duration = shared.config.clock_drift_max,
        sequence_lease: u64 = shared.config.sequence_lease,
        value_bytes_max: usize = shared.config.value_bytes_max,
        in_flight_max: usize = shared.config.in_flight_max,
        waiting_bytes_max: usize = shared.config.waiting_bytes_max,
        remembered_operations_max: usize = shared.config.remembered_operations_max,
        siblings_max: u16 = shared.config.siblings_max,
        record_bytes_max: u32 = shared.config.record_bytes_max,
        hint_bytes_max: usize = shared.config.hint_bytes_max,
        hint_age_max: Duration = shared.config.hint_age_max,
        hint_window_bytes: u32 = shared.config.hint_window_bytes,
        refill_share: u8 = shared.config.refill_share,
        repair_interval: Duration = shared.config.repair_interval,
        election_timeout: Duration = shared.config.election_timeout,
        lease_length: Duration = shared.config.lease,
        voters_max: u8 = shared.config.voters_max,
        moves_max: u16 = shared.config.moves_max,
        probe_interval: Duration = shared.config.probe_interval,
        local_health_max: u8 = shared.config.local_health_max,
        counters_from: u64 = shared.config.counters_from,
        epochs_from: u64 = shared.config.epochs_from,
        cluster: crate::cluster::ClusterState = shared.cluster,
        fingerprint: u64 = shared.fingerprint,
        accepted_peers: BTreeMap<NodeId, (Incarnation, Boot)> = shared.accepted_peers,
        timestamps: state::timestamps::TimestampAllocator = shared.timestamps,
        clock_skew: state::clock_skew::ClockSkew = shared.clock_skew,
        reported_trust: Option<bool> = shared.reported_trust,
        reachability: state::health::reachability::Reachability = health.reachability,
        lease: state::read_lease::ReadLease = shared.lease,
        timers: crate::io::timers::Timers = shared.timers,
        rng: rand_chacha::ChaCha8Rng = shared.rng,
        stores_issued: u64 = shared.stores_issued,
        store_bytes_waiting: usize = shared.store_bytes_waiting,
        merkle: state::merkle::MerkleHashes = shared.merkle,
        clearing: Option<PartitionRef> = shared.clearing,
        damaged_partitions: BTreeMap<PartitionRef, Epoch> = shared.damaged_partitions,
        next_expiry: state::next_expiry::NextExpiry = shared.next_expiry,
        to_self: VecDeque<state::context::ToSelf> = shared.to_self,
        identity: protocol::identity::Identity = protocols.identity,
        configuration: protocol::config_apply::Configuration = protocols.configuration,
        config_log: protocol::raft::Raft = protocols.config_log,
        membership: protocol::swim::Membership = protocols.membership,
        coordinator: protocol::coordinator::Coordinator = protocols.coordinator,
        has_partial_reads: bool = shared.config.has_partial_reads,
        partial_reads: protocol::coordinator::PartialReads = protocols.coordinator.partial_reads,
        replica: protocol::replica::Replica = protocols.replica,
        hints: protocol::hints::Hints = protocols.hints,
        repair: protocol::anti_entropy::Repair = protocols.repair,
        rebuild: protocol::rebuild::Rebuild = protocols.rebuild,
        cleanup: protocol::cleanup::Cleanup = protocols.cleanup,
        expiry: protocol::ttl::Expiry = protocols.expiry,
        chain: protocol::chain::Chain = protocols.chain,
        data_loss: protocol::data_loss::DataLoss = protocols.data_loss,
    }
    later parts {
        version_gate: protocol::version_gate::VersionGate = protocols.version_gate,
        prefix_check: protocol::prefix_check::PrefixCheck = protocols.prefix_check,
        join_contacts: protocol::join_contacts::JoinContacts = protocols.join_contacts,
        scan_coordinator: protocol::scan::ScanCoordinator = protocols.scan_coordinator,
        scan_replica: protocol::scan::ScanReplica = protocols.scan_replica,
        backfill: protocol::backfill::IndexBackfill = protocols.backfill,
        gc_delay: Duration = shared.config.gc_delay,
        gc: protocol::gc::Gc = protocols.gc,
        streams: protocol::stream::Streams = protocols.streams,
        value_repair: protocol::value_repair::ValueRepair = protocols.value_repair,
        lease_guard: state::lease_guard::LeaseGuard = shared.lease_guard,
        screened: BTreeMap<PartitionRef, Epoch> = shared.rebuilds.screened,
        rebuild_rate: u64 = shared.config.rebuild_rate,
        paid_at: Instant = shared.rebuilds.paid_at,
        recoveries: state::history::Recoveries = shared.recoveries,
        lease_renewals: state::read_lease::LeaseRenewals = shared.lease_renewals,
        round_trips: state::health::round_trips::RoundTrips = health.round_trips,
        restart: state::restart::Restart = shared.restart,
        down_after: Duration = shared.config.down_after,
        stream_windows: state::window::StreamWindows = shared.stream_windows,
        full_disks: state::health::full_disks::FullDisks = health.full_disks,
        outages: state::health::outages::Outages = health.outages,
        write_times: state::health::write_times::WriteTimes = health.write_times,
        faulty_disks: state::health::faulty_disks::FaultyDisks = health.faulty_disks,
        unstored_chains: BTreeMap<PartitionRef, crate::cluster::PartitionConfig> = shared.unstored_chains,
        chain_members_min: u8 = shared.config.chain_members_min,
        straggler_deadlines: state::stragglers::StragglerDeadlines = shared.straggler_deadlines,
        one_way_peers: state::health::one_way_peers::OneWayPeers = health.one_way_peers,
        damaged_values: alloc::collections::BTreeSet<(PartitionRef, crate::types::id::Key)> = shared.damaged_values,
        last_request_at: Option<Instant> = shared.last_request_at,
        limits: crate::types::limits::Limits = shared.config.limits,
        slow_write: Option<Duration> = shared.config.slow_write,
        broken_disks: state::health::outages::Outages = health.broken_disks,
        is_disk_avoided: bool = health.is_disk_avoided,
        heartbeat_answers: BTreeMap<NodeId, Instant> = health.heartbeat_answers,
        value_waits: state::value_waits::ValueWaits = shared.value_waits,
        needs_served_version: bool = shared.needs_served_version,
        send_queues: state::health::send_queues::SendQueues = health.send_queues,
        penalties: state::health::penalties::Penalties = health.penalties,
        verdict: state::health::verdict::Verdict = health.verdict,
        losses: state::losses::Losses = shared.losses,
        range_repair: protocol::range_repair::RangeRepair = protocols.range_repair,
    }
    {
        let config = Config {
            request_timeout, resend_interval, introduce_interval, clock_drift_max, sequence_lease, value_bytes_max,
            in_flight_max, waiting_bytes_max, remembered_operations_max, siblings_max, record_bytes_max,
            hint_bytes_max, hint_age_max, hint_window_bytes, refill_share, repair_interval, election_timeout,
            voters_max, moves_max, probe_interval, local_health_max, counters_from, epochs_from, gc_delay, down_after,
            slow_write, chain_members_min, rebuild_rate, has_partial_reads, limits,
            lease: lease_length,
        };
        let seen = state::health::Observations {
            reachability, round_trips, one_way_peers, send_queues, heartbeat_answers, outages, full_disks, write_times,
            faulty_disks, broken_disks, is_disk_avoided, penalties, verdict,
        };
        let health = state::health::Health::new(me, &config, seen);
        let mut node = InitializedNode {
            shared: NodeState {
                me, sender, config, cluster, fingerprint, accepted_peers, timestamps, clock_skew, reported_trust,
                lease, timers, rng, stores_issued, store_bytes_waiting, merkle, clearing, damaged_partitions,
                next_expiry, to_self, lease_guard, recoveries, lease_renewals, restart, stream_windows,
                unstored_chains, straggler_deadlines, damaged_values, last_request_at, value_waits,
                needs_served_version, health, losses,
                rebuilds: state::rebuilds::Rebuilds { screened, paid_at },
                local_partitions: Default::default(),
            },
            protocols: Protocols {
                identity, configuration, config_log, membership, coordinator, replica, hints, repair, rebuild,
                cleanup, expiry, chain, data_loss, version_gate, prefix_check, join_contacts, scan_coordinator,
                scan_replica, backfill, gc, streams, value_repair, range_repair,
            },
        };
        node.protocols.coordinator.partial_reads = partial_reads;
        node
    }
}

/// Appends the saved form of `node` to `buffer`.
pub fn encode(node: &Node, mut buffer: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(node, &mut buffer).expect("a node always serializes");
    buffer
}

/// Returns the node that [`encode`] of this build has saved, or `None` if `bytes` are not its whole output.
pub fn decode(bytes: &[u8]) -> Option<Node> {
    Reader::read_all(bytes, Release::Current)
}

/// Like [`decode`], for a node that this build or a release has saved.
pub fn decode_recorded(bytes: &[u8]) -> Option<Node> {
    // A later state is longer than that of an earlier release, so it leaves bytes over when it is read as one.
    let Some(mut node) = Reader::read_all(bytes, Release::UpTo020) else {
        let releases = [Release::V030, Release::V050, Release::Current];
        return releases.into_iter().find_map(|release| Reader::read_all(bytes, release));
    };

    // That release did not record which transfer a record in flight belongs to. The hints remain, and are sent again.
    if let super::Role::Initialized(node) = &mut node.role {
        node.protocols.hints.abandon_transfers();
    }
    Some(node)
}

/// Returns the token of the storage operation in flight with this number, if its owner is one that a recording of format 1
/// cannot name.
pub fn awaited_token(node: &Node, number: u64) -> Option<StoreToken> {
    let super::Role::Initialized(node) = &node.role else { return None };
    let Protocols { scan_replica, gc, streams, prefix_check, backfill, value_repair, range_repair, .. } =
        &node.protocols;
    let token = |owner| Some(StoreToken { owner, number });
    let awaited = [
        token(Owner::Scan).filter(|token| scan_replica.awaits(*token)),
        token(Owner::Gc).filter(|token| gc.awaits(*token)),
        token(Owner::ChainGc).filter(|token| gc.awaits(*token)),
        token(Owner::Stream).filter(|token| streams.awaits(*token)),
        token(Owner::PrefixCheck).filter(|token| prefix_check.awaits(*token)),
        token(Owner::Backfill).filter(|token| backfill.awaits(*token)),
        token(Owner::ValueRepair).filter(|token| value_repair.awaits(*token)),
        token(Owner::ChainValueRepair).filter(|token| value_repair.awaits(*token)),
        token(Owner::RangeRepair).filter(|token| range_repair.awaits(*token)),
    ];
    awaited.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::codec::encoded_size;
    use crate::types::config::{BootstrapConfig, Member};
    use crate::types::id::ClusterId;
    use crate::types::keyspace::{Keyspace, Mode};

    /// Returns the saved form of a node, and the range of its part `down_after`.
    fn saved() -> (Vec<u8>, core::ops::Range<usize>) {
        let members = alloc::vec![Member::new(NodeId(1), "zone", "rack")];
        let keyspaces = alloc::vec![Keyspace::new(bytes::Bytes::new(), Mode::Lww, [1, 1, 1])];
        let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 4, 1, keyspaces).unwrap();
        let down_after = Duration::from_millis(3_600_000);
        let [without, bytes] = [Config::default(), Config { down_after, ..Config::default() }]
            .map(|config| encode(&Node::bootstrap(NodeId(1), bootstrap.clone(), config, 7), Vec::new()));

        let start = bytes.iter().zip(&without).position(|(one, other)| one != other).unwrap();
        (bytes, start..start + encoded_size(&down_after))
    }

    /// Returns whether these bytes decode, which must not depend on the deserializer.
    fn is_decoded(bytes: &[u8]) -> bool {
        let is_decoded = decode_recorded(bytes).is_some();
        assert_eq!(postcard::from_bytes::<Node>(bytes).is_ok(), is_decoded);
        is_decoded
    }

    #[test]
    fn state_may_end_before_a_later_part_but_not_within_one() {
        let (bytes, part) = saved();
        let ends: Vec<usize> = (part.start..=part.end).filter(|end| is_decoded(&bytes[..*end])).collect();
        assert!(part.len() > 1);
        assert_eq!(ends, [part.start, part.end]);
    }

    #[test]
    fn corrupt_later_part_is_an_error() {
        let (mut bytes, part) = saved();
        bytes.truncate(part.start);
        // No number has this many digits.
        bytes.extend([0xff; 10]);
        assert!(!is_decoded(&bytes));
    }
}
