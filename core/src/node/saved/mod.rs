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
use crate::types::id::{Boot, Epoch, Incarnation, NodeId, PartitionRef};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use reader::{Reader, Release};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Derives the serialization of a node from its parts, in their saved order.
macro_rules! saved_node {
    (
        shared { $($shared:ident: $Shared:ty,)* }
        protocols { $($protocol:ident: $Protocol:ty,)* }
        later protocols { $($later_protocol:ident: $LaterProtocol:ty,)* }
        later shared { $($later_shared:ident: $LaterShared:ty,)* }
    ) => {
        #[derive(Deserialize)]
        struct SavedNode {
            $($shared: $Shared,)*
            $($protocol: $Protocol,)*
            $(#[serde(default, deserialize_with = "if_present")] $later_protocol: $LaterProtocol,)*
            $(#[serde(default, deserialize_with = "if_present")] $later_shared: $LaterShared,)*
        }

        impl<'de> Deserialize<'de> for InitializedNode {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let SavedNode { $($shared,)* $($protocol,)* $($later_protocol,)* $($later_shared,)* } =
                    SavedNode::deserialize(from)?;
                Ok(Self {
                    shared: NodeState { $($shared,)* $($later_shared,)* local_partitions: Default::default() },
                    protocols: Protocols { $($protocol,)* $($later_protocol,)* },
                })
            }
        }

        impl Serialize for InitializedNode {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                let names = [
                    $(stringify!($shared),)*
                    $(stringify!($protocol),)*
                    $(stringify!($later_protocol),)*
                    $(stringify!($later_shared),)*
                ];
                let mut parts = to.serialize_struct("SavedNode", names.len())?;
                $(parts.serialize_field(stringify!($shared), &self.shared.$shared)?;)*
                $(parts.serialize_field(stringify!($protocol), &self.protocols.$protocol)?;)*
                $(parts.serialize_field(stringify!($later_protocol), &(&self.protocols.$later_protocol,))?;)*
                $(parts.serialize_field(stringify!($later_shared), &(&self.shared.$later_shared,))?;)*
                parts.end()
            }
        }
    };
}

saved_node! {
    shared {
        me: NodeId,
        sender: crate::io::message::Sender,
        config: crate::types::config::Config,
        cluster: crate::cluster::ClusterState,
        fingerprint: u64,
        accepted_peers: BTreeMap<NodeId, (Incarnation, Boot)>,
        timestamps: state::timestamps::TimestampAllocator,
        clock_skew: state::clock_skew::ClockSkew,
        reported_trust: Option<bool>,
        reachability: state::reachability::Reachability,
        lease: state::read_lease::ReadLease,
        timers: crate::io::timers::Timers,
        rng: rand_chacha::ChaCha8Rng,
        stores_issued: u64,
        store_bytes_waiting: usize,
        merkle: state::merkle::MerkleHashes,
        clearing: Option<PartitionRef>,
        damaged_partitions: BTreeMap<PartitionRef, Epoch>,
        next_expiry: state::next_expiry::NextExpiry,
        to_self: VecDeque<state::context::ToSelf>,
    }
    protocols {
        identity: protocol::identity::Identity,
        configuration: protocol::config_apply::Configuration,
        config_log: protocol::raft::Raft,
        membership: protocol::swim::Membership,
        coordinator: protocol::coordinator::Coordinator,
        replica: protocol::replica::Replica,
        hints: protocol::hints::Hints,
        repair: protocol::anti_entropy::Repair,
        rebuild: protocol::rebuild::Rebuild,
        cleanup: protocol::cleanup::Cleanup,
        expiry: protocol::ttl::Expiry,
        chain: protocol::chain::Chain,
        data_loss: protocol::data_loss::DataLoss,
    }
    later protocols {
        version_gate: protocol::version_gate::VersionGate,
        prefix_check: protocol::prefix_check::PrefixCheck,
        join_contacts: protocol::join_contacts::JoinContacts,
        scan_coordinator: protocol::scan::ScanCoordinator,
        scan_replica: protocol::scan::ScanReplica,
        backfill: protocol::backfill::IndexBackfill,
        gc: protocol::gc::Gc,
        streams: protocol::stream::Streams,
        value_repair: protocol::value_repair::ValueRepair,
    }
    later shared {
        lease_guard: state::lease_guard::LeaseGuard,
        rebuilds: state::rebuilds::Rebuilds,
        recoveries: state::history::Recoveries,
        lease_renewals: state::read_lease::LeaseRenewals,
        round_trips: state::round_trips::RoundTrips,
        restart: state::restart::Restart,
        down_after: crate::types::time::Duration,
        stream_windows: state::window::StreamWindows,
        full_disks: state::full_disks::FullDisks,
        outages: state::outages::Outages,
        write_times: state::write_times::WriteTimes,
        faulty_disks: state::faulty_disks::FaultyDisks,
        unstored_chains: BTreeMap<PartitionRef, crate::cluster::PartitionConfig>,
        chain_members_min: u8,
        straggler_deadlines: state::stragglers::StragglerDeadlines,
        one_way_peers: state::one_way_peers::OneWayPeers,
        link_queues: state::link_queues::LinkQueues,
        damaged_values: alloc::collections::BTreeSet<(PartitionRef, crate::types::id::Key)>,
        last_request_at: Option<crate::types::time::Instant>,
        limits: crate::types::limits::Limits,
        slow_write: Option<crate::types::time::Duration>,
        broken_disks: state::outages::Outages,
        is_disk_avoided: bool,
        heartbeat_answers: BTreeMap<NodeId, crate::types::time::Instant>,
        value_waits: state::value_waits::ValueWaits,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::codec::encoded_size;
    use crate::types::config::{BootstrapConfig, Config, Member};
    use crate::types::id::ClusterId;
    use crate::types::keyspace::{Keyspace, Mode};
    use crate::types::time::Duration;

    /// Returns the saved form of a node, and the range of its part `down_after`.
    fn saved() -> (Vec<u8>, core::ops::Range<usize>) {
        let members = alloc::vec![Member::new(NodeId(1), "zone", "rack")];
        let keyspaces = alloc::vec![Keyspace::new(bytes::Bytes::new(), Mode::Lww, [1, 1, 1])];
        let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 4, 1, keyspaces).unwrap();
        let mut node = Node::bootstrap(NodeId(1), bootstrap, Config::default(), 7);
        let without = encode(&node, Vec::new());
        let down_after = Duration::from_millis(3_600_000);
        node.set_down_after(down_after);
        let bytes = encode(&node, Vec::new());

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
