//! Applies cluster configuration: committed changes from the host, and single partition configurations from peers.
//!
//! Entries are applied one at a time. The rows of a change are made durable first; only then does the node switch to
//! the new epoch. Storage operations complete in order, so by that time everything issued under the old epoch has
//! completed too. [`ConfigurationNotice::Configured`] is therefore also this node's acknowledgement of the barrier that
//! a partition move waits for.
//!
//! The host delivers committed changes in order and without gaps, starting after the epoch of [`crate::Node::cluster`].
//! A duplicate is ignored. A gap is rejected with a notice that names the expected epoch. A partition configuration
//! received from a peer goes through the same queue, so a lagging node can learn that one partition and keep serving.
//!
//! State: a queue of at most 1,024 entries, and the entry being written. Both are lost in a crash; the host and
//! the peers resend.
//!
//! The barrier follows Scylla's topology coordinator. See scylladb#26864, where requests from the old epoch kept
//! running after a barrier that did not wait for them.

use crate::cluster::{Change, ClusterRow, ClusterState, PartitionConfig};
use crate::io::effect::ConfigurationNotice;
use crate::io::message::{Body, ConfigurationMessage};
use crate::io::storage_op::{Fact, StoreOutcome};
use crate::io::timers::ConfigurationTimer;
use crate::state::context::{Context, NodeState, is_durable};
use crate::types::coverage::sometimes;
use crate::types::id::{EntryId, Epoch, GroupId, NodeId, Owner, PartitionId, PartitionRef, StoreToken};
use crate::types::limits::Limit;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Configuration {
    queue: VecDeque<Entry>,
    persisting: Option<PendingWrite>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Entry {
    Committed {
        id: EntryId,
        known: Epoch,
        change: Change,
    },
    /// A snapshot from a peer: the cluster state after all changes through `up_to`.
    Snapshot {
        up_to: EntryId,
        rows: Vec<ClusterRow>,
    },
    /// One partition's configuration from a peer, which expects a confirmation once it is in effect.
    Learned {
        from: NodeId,
        config: PartitionConfig,
    },
}

/// The entry whose rows are being made durable.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PendingWrite {
    token: StoreToken,
    entry: Entry,
    rows: Vec<ClusterRow>,
}

/// The changes that have just taken effect, for the protocols that must react to them.
#[derive(Debug, Default)]
pub(crate) struct Reconfigured {
    /// Partitions whose replica set changed.
    pub(crate) partitions: BTreeSet<PartitionRef>,
    /// Members that joined, rejoined with a new incarnation, or left.
    pub(crate) members: Vec<NodeId>,
}

/// A replica's confirmation that it has applied the partition configuration sent to it.
pub(crate) struct ReplicaConfigured {
    pub(crate) replica: NodeId,
    pub(crate) group: GroupId,
    pub(crate) partition: PartitionId,
}

impl Configuration {
    /// Queues a committed change.
    pub(crate) fn on_committed(&mut self, cx: &mut Context<'_>, id: EntryId, known: Epoch, change: Change) {
        let wanted = self.next_epoch(cx.shared);
        if id.epoch < wanted {
            return sometimes!(cx, "configuration: a committed change is delivered twice");
        }
        if id.epoch > wanted || !self.has_capacity(cx.shared) {
            return cx.notice(ConfigurationNotice::Gap { wanted });
        }
        self.queue.push_back(Entry::Committed { id, known, change });
        self.persist_next(cx);
    }

    /// Queues a peer's snapshot, for a node that has missed more changes than any peer retains. It is accepted even if
    /// the queue is full: the Raft log accepts nothing new until the snapshot is applied, so there is at most one.
    pub(crate) fn catch_up(&mut self, cx: &mut Context<'_>, up_to: EntryId, rows: Vec<ClusterRow>) {
        if up_to.epoch >= self.next_epoch(cx.shared) {
            self.queue.push_back(Entry::Snapshot { up_to, rows });
            self.persist_next(cx);
        }
    }

    /// Returns whether the queue can accept another change.
    pub(crate) fn has_capacity(&self, shared: &NodeState) -> bool {
        !shared.config.limits.is_reached(Limit::QueuedChanges, self.queue.len())
    }

    /// Returns the epoch of the next expected change.
    pub(crate) fn next_epoch(&self, shared: &NodeState) -> Epoch {
        let entries = self.persisting.iter().map(|pending| &pending.entry).chain(&self.queue);
        let mut epochs = entries.filter_map(|entry| match entry {
            Entry::Committed { id, .. } | Entry::Snapshot { up_to: id, .. } => Some(id.epoch),
            Entry::Learned { .. } => None,
        });
        epochs.next_back().unwrap_or(shared.cluster.epoch()).next()
    }

    /// Returns the latest epoch among the partition configurations from peers, in effect or queued, or else zero.
    pub(crate) fn latest_learned(&self, shared: &NodeState) -> Epoch {
        let entries = self.persisting.iter().map(|pending| &pending.entry).chain(&self.queue);
        let queued = entries.filter_map(|entry| match entry {
            Entry::Learned { config, .. } => Some(config),
            Entry::Committed { .. } | Entry::Snapshot { .. } => None,
        });
        queued.chain(shared.cluster.learned()).map(|config| config.epoch).max().unwrap_or_default()
    }

    /// Queues a newer configuration of one partition, received from a peer.
    pub(crate) fn learn(&mut self, cx: &mut Context<'_>, from: NodeId, config: PartitionConfig) {
        if !cx.shared.cluster.accepts_config(&config) {
            return;
        }
        let (group, partition, epoch) = (config.group, config.partition, config.epoch);
        if cx.shared.cluster.replicas(group, partition).epoch >= epoch {
            return self.confirm(cx, from, group, partition);
        }
        let is_duplicate = |entry: &Entry| matches!(entry, Entry::Learned { from: by, config: known } if *by == from && *known == config);
        let is_queued = self.persisting.iter().map(|pending| &pending.entry).chain(&self.queue).any(is_duplicate);
        if is_queued || !self.has_capacity(cx.shared) {
            return sometimes!(cx, "configuration: a peer resends a partition configuration that is already queued");
        }
        self.queue.push_back(Entry::Learned { from, config });
        self.persist_next(cx);
    }

    /// Sends the current configuration of a partition to a replica that is behind.
    pub(crate) fn on_replica_behind(
        &mut self,
        cx: &mut Context<'_>,
        replica: NodeId,
        group: GroupId,
        partition: PartitionId,
    ) {
        let config = cx.shared.cluster.config_of(group, partition);
        cx.send(replica, Body::Configuration(ConfigurationMessage::Newer { config }));
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        message: ConfigurationMessage,
    ) -> Option<ReplicaConfigured> {
        match message {
            ConfigurationMessage::Newer { config } => {
                self.learn(cx, from, config);
                None
            }
            ConfigurationMessage::Configured { group, partition, epoch } => {
                let is_current = group_exists(&cx.shared.cluster, group, partition)
                    && cx.shared.cluster.replicas(group, partition).epoch <= epoch;
                is_current.then_some(ReplicaConfigured { replica: from, group, partition })
            }
        }
    }

    /// Starts persisting the rows of the next entry, unless a write is already in progress.
    fn persist_next(&mut self, cx: &mut Context<'_>) {
        while self.persisting.is_none()
            && let Some(entry) = self.queue.pop_front()
        {
            let mut recoveries = Vec::new();
            let rows = match &entry {
                Entry::Committed { id, known, change } => {
                    let (rows, error) = cx.shared.cluster.rows_for(*id, *known, change);
                    if let Some(error) = error {
                        cx.notice(ConfigurationNotice::Unfit { epoch: id.epoch, error });
                    }
                    rows
                }
                Entry::Snapshot { up_to, rows } => {
                    sometimes!(cx, "configuration: the cluster state is installed from a snapshot");
                    // Stored in the same write, so that a node can always tell others where its history forked.
                    let known = cx.shared.recoveries.leading_to(up_to.epoch, &cx.shared.config);
                    recoveries.extend(known.map(|(epoch, entry)| Fact::Entry { epoch, entry: entry.clone() }));
                    rows.clone()
                }
                Entry::Learned { from, config } => {
                    let (group, partition) = (config.group, config.partition);
                    if cx.shared.cluster.replicas(group, partition).epoch >= config.epoch {
                        sometimes!(cx, "configuration: a queued partition configuration is already known");
                        self.confirm(cx, *from, group, partition);
                        continue;
                    }
                    alloc::vec![ClusterRow::Learned(config.clone())]
                }
            };
            let token = cx.persist_all(Owner::Configuration, rows.iter().cloned().map(Fact::Cluster).chain(recoveries));
            self.persisting = Some(PendingWrite { token, entry, rows });
        }
    }

    /// Handles completion of an entry's write: applies the entry, or schedules a retry if the write failed.
    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) -> Reconfigured {
        let PendingWrite { token: expected, entry, rows } =
            self.persisting.take().expect("each storage operation completes exactly once");
        assert!(expected == token, "only one entry is persisted at a time");
        if !is_durable(&outcome) {
            sometimes!(cx, "configuration: persisting the rows of an entry fails");
            self.queue.push_front(entry);
            let retry_at = cx.instant() + cx.shared.config.resend_interval;
            cx.shared.timers.set(ConfigurationTimer::File, retry_at);
            return Reconfigured::default();
        }
        let mut changed = Reconfigured::default();
        let up_to = if let Entry::Committed { id, .. } | Entry::Snapshot { up_to: id, .. } = &entry {
            id.epoch
        } else {
            Epoch(0)
        };
        let learned: Vec<PartitionConfig> =
            cx.shared.cluster.learned().filter(|config| config.epoch <= up_to).cloned().collect();
        for row in rows {
            match &row {
                ClusterRow::Partition(config) | ClusterRow::Learned(config) => {
                    let (group, partition, epoch) = (config.group, config.partition, config.epoch);
                    // A peer may have sent a newer configuration while this change was queued; the newer one stays.
                    if cx.shared.cluster.replicas(group, partition).epoch < epoch {
                        changed.partitions.insert(PartitionRef::new(group, partition));
                    }
                }
                ClusterRow::Member(member) => {
                    if cx.shared.cluster.member_row(member.member.id) != Some(member) {
                        changed.members.push(member.member.id);
                    }
                }
                ClusterRow::Layout(_) | ClusterRow::Applied(_) | ClusterRow::Voters(_) | ClusterRow::Replaced(..) => {}
            }
            cx.shared.cluster.merge_row(row);
        }
        // After a forced recovery, the log may contradict a learned configuration without giving it a newer epoch.
        let is_replaced =
            |config: &&PartitionConfig| cx.shared.cluster.config_of(config.group, config.partition) != **config;
        changed
            .partitions
            .extend(learned.iter().filter(is_replaced).map(|config| PartitionRef::new(config.group, config.partition)));
        self.announce(cx, &entry, &changed);
        self.persist_next(cx);
        changed
    }

    /// Emits notices for the host and the oracles, or confirms to the peer that sent the entry.
    fn announce(&mut self, cx: &mut Context<'_>, entry: &Entry, changed: &Reconfigured) {
        match entry {
            Entry::Committed { id, .. } | Entry::Snapshot { up_to: id, .. } => {
                for &node in &changed.members {
                    let row = cx.shared.cluster.member_row(node).expect("a member that just changed has a row");
                    let (address, present) = (row.address.clone(), row.is_member());
                    cx.notice(ConfigurationNotice::Member { node, address, present });
                }
                cx.notice(ConfigurationNotice::Configured { epoch: id.epoch });
            }
            Entry::Learned { from, config } => {
                sometimes!(cx, "configuration: a partition configuration is learned from a peer");
                let (group, partition, epoch) = (config.group, config.partition, config.epoch);
                cx.notice(ConfigurationNotice::Learned { group, partition, epoch });
                self.confirm(cx, *from, group, partition);
            }
        }
    }

    fn confirm(&self, cx: &mut Context<'_>, to: NodeId, group: GroupId, partition: PartitionId) {
        let epoch = cx.shared.cluster.replicas(group, partition).epoch;
        cx.send(to, Body::Configuration(ConfigurationMessage::Configured { group, partition, epoch }));
    }

    /// Retries the failed write.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, ConfigurationTimer::File: ConfigurationTimer) {
        self.persist_next(cx);
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        assert!(
            self.queue.len() <= shared.config.limits.get(Limit::QueuedChanges) + 2,
            "the queue may exceed its bound only by one failed write and one snapshot"
        );
        let will_progress = || self.persisting.is_some() || shared.timers.is_set(ConfigurationTimer::File);
        assert!(self.queue.is_empty() || will_progress(), "queued entries need a write in progress or a retry timer");
    }
}

fn group_exists(cluster: &ClusterState, group: GroupId, partition: PartitionId) -> bool {
    cluster.groups().any(|(known, _)| known == group) && partition.0 < cluster.partitions()
}
