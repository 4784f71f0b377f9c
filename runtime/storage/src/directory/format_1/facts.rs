//! A node's own state in format 1, and its translation into current facts.
//!
//! The types here mirror the postcard encoding of release 303aaef. Never reorder their fields or variants.

use quorate_core::types::version::Hlc;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::cluster::placement::Placement;
use quorate_core::cluster::{ClusterRow, ClusterState, PartitionConfig, ReplicaSlot};
use quorate_core::io::storage_op::{self, IdentityRecord, IdentityStage, KnownPeer, Leases};
use quorate_core::types::config::{self, ConfigError};
use quorate_core::types::id::{Boot, ClusterId, EntryId, Incarnation, NodeId, PartitionId, Term};
use quorate_core::types::keyspace;
use serde::Deserialize;

/// All facts, as the tree stores them in one row.
#[derive(Default, Deserialize)]
pub(super) struct Facts {
    identity: Option<Identity>,
    boot: Boot,
    leases: Leases,
    peers: BTreeMap<NodeId, KnownPeer>,
}

/// One fact, as the log stores it.
#[derive(Deserialize)]
pub(super) enum Fact {
    Identity(Identity),
    Boot(Boot),
    Leases(Leases),
    Peer { peer: NodeId, known: KnownPeer },
}

#[derive(Deserialize)]
pub(super) struct Identity {
    me: NodeId,
    incarnation: Incarnation,
    bootstrap: Bootstrap,
    complete: bool,
}

#[derive(Deserialize)]
struct Bootstrap {
    cluster: ClusterId,
    members: Vec<Member>,
    partitions: u16,
    rf: u8,
    keyspaces: Vec<Keyspace>,
}

#[derive(Deserialize)]
struct Member {
    id: NodeId,
    zone: String,
    rack: String,
}

#[derive(Deserialize)]
struct Keyspace {
    prefix: Bytes,
    mode: Mode,
    n: u8,
    r: u8,
    w: u8,
}

#[derive(Deserialize)]
enum Mode {
    Lww,
    Register,
}

/// A node's state, translated to the current types.
pub(crate) struct NodeState {
    pub(crate) identity: IdentityRecord,
    pub(crate) boot: Boot,
    leases: Leases,
    peers: BTreeMap<NodeId, KnownPeer>,
}

impl Facts {
    pub(super) fn apply(&mut self, fact: Fact) {
        match fact {
            Fact::Identity(identity) => self.identity = Some(identity),
            Fact::Boot(boot) => self.boot = boot,
            Fact::Leases(leases) => self.leases = leases,
            Fact::Peer { peer, known } => drop(self.peers.insert(peer, known)),
        }
    }

    /// Translates the facts. Returns `None` if the node never stored its identity.
    pub(super) fn translate(self) -> Result<Option<NodeState>, ConfigError> {
        let Self { identity, boot, leases, peers } = self;
        let Some(Identity { me, incarnation, bootstrap, complete }) = identity else { return Ok(None) };
        let stage = if complete { IdentityStage::Member } else { IdentityStage::Bootstrapping };
        let identity = IdentityRecord { me, incarnation, bootstrap: bootstrap.translate()?, stage };
        Ok(Some(NodeState { identity, boot, leases, peers }))
    }
}

impl Bootstrap {
    fn translate(self) -> Result<config::BootstrapConfig, ConfigError> {
        let member = |Member { id, zone, rack }| config::Member::new(id, zone, rack);
        let keyspace = |Keyspace { prefix, mode, n, r, w }| {
            let mode = match mode {
                Mode::Lww => keyspace::Mode::Lww,
                Mode::Register => keyspace::Mode::Register,
            };
            keyspace::Keyspace::new(prefix, mode, [n, r, w])
        };
        let members = self.members.into_iter().map(member).collect();
        let keyspaces = self.keyspaces.into_iter().map(keyspace).collect();
        config::BootstrapConfig::checked(self.cluster, members, self.partitions, self.rf, keyspaces)
    }
}

impl NodeState {
    /// Returns the facts to store in the migrated tree.
    pub(crate) fn facts(&self) -> impl Iterator<Item = storage_op::Fact> {
        use storage_op::Fact;
        let own = [Fact::Identity(self.identity.clone()), Fact::Boot(self.boot), Fact::Leases(self.leases)];
        let peers = self.peers.iter().map(|(&peer, &known)| Fact::Peer { peer, known });
        own.into_iter().chain(peers).chain(placement_rows(&self.identity.bootstrap).into_iter().map(Fact::Cluster))
    }
}

/// Returns cluster rows that keep every partition on the replicas that hold its data.
///
/// Format 1 placed a keyspace with `n < rf` on the first `n` of the partition's `rf` replicas. In the current format
/// such a keyspace has its own placement, on nodes that may hold none of its keys. The old replica sets are therefore
/// stored as the result of a committed change in epoch 2. They depend only on the bootstrap record, so all nodes store
/// the same rows.
fn placement_rows(bootstrap: &config::BootstrapConfig) -> Vec<ClusterRow> {
    let old = Placement::of(bootstrap.members(), bootstrap.partitions(), bootstrap.rf(), &BTreeMap::new());
    let cluster = ClusterState::bootstrapped(bootstrap.clone());
    let epoch = ClusterState::BOOTSTRAP_EPOCH.next();
    let mut rows = Vec::new();
    for (group, n) in cluster.groups() {
        for partition in (0..bootstrap.partitions()).map(PartitionId) {
            let holders = &old.replicas(partition)[..usize::from(n)];
            let current_replicas: BTreeSet<_> =
                cluster.replicas(group, partition).replicas().map(|replica| replica.node).collect();
            if holders.iter().any(|node| !current_replicas.contains(node)) {
                let replica = |&node| ReplicaSlot { node, generation: ClusterState::BOOTSTRAP_EPOCH, counted: true };
                let old = holders.iter().map(replica).collect();
                rows.push(ClusterRow::Partition(PartitionConfig {
                    group,
                    partition,
                    epoch,
                    old,
                    new: Vec::new(),
                    gc_floor: Hlc::ZERO,
                    recovered_at: None,
                }));
            }
        }
    }
    if !rows.is_empty() {
        rows.push(ClusterRow::Applied(EntryId { term: Term(0), epoch }));
    }
    rows
}
