//! How a node comes to know what the cluster is: committed changes from its host, and single partitions from its peers.
//!
//! A clerk who files what arrives. Entries are filed one at a time, and a page counts only when it lies in the cabinet:
//! the rows of a change are made durable first, then the node acts under the new epoch, and until then under the old
//! one. Storage ends in the order in which it was asked, so by then everything that this node was asked to store before
//! has ended too: [`crate::effect::ConfigurationNotice::Configured`] is at the same time the node's part in the barrier
//! that a move waits for.
//!
//! The host passes committed changes in order and without gaps, from [`crate::Node::cluster`]'s epoch on. A repeat
//! changes nothing; a gap is refused, and the notice says which epoch is wanted. What a peer tells of one partition is
//! filed by the same hand: a node that is behind learns that one partition and goes on serving.
//!
//! State: what waits to be filed, at most [`WAITING_MAX`] entries, and what is on its way to the disk. Nothing here
//! survives a crash: the host and the peers tell again.
//!
//! Source: the barrier is that of Scylla's topology coordinator (scylladb#26864: requests of the old epoch ran on after
//! a barrier that did not wait for them).

use crate::cluster::{Change, ClusterRow, ClusterState, PartitionConfig};
use crate::io::effect::ConfigurationNotice;
use crate::io::message::{Body, ConfigurationMessage};
use crate::io::storage_op::{Fact, StoreOutcome};
use crate::io::timers::ConfigurationTimer;
use crate::state::context::{Context, NodeState, is_durable};
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{EntryId, Epoch, GroupId, NodeId, Owner, PartitionId, StoreToken};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The most entries that wait to be filed. What comes beyond is dropped: whoever sent it will see that it was not taken.
pub(crate) const WAITING_MAX: usize = 1_024;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Configuration {
    waiting: VecDeque<Entry>,
    filing: Option<Filing>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Entry {
    Committed {
        id: EntryId,
        known: Epoch,
        change: Change,
    },
    /// What all changes up to this one have made of the cluster, told by a peer.
    Caught {
        up: EntryId,
        rows: Vec<ClusterRow>,
    },
    /// Told by a peer, who wants to hear when it counts.
    Learned {
        from: NodeId,
        config: PartitionConfig,
    },
}

/// The entry whose rows are being made durable.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Filing {
    token: StoreToken,
    entry: Entry,
    rows: Vec<ClusterRow>,
}

/// What this node acts under from now on, for the protocols that must know.
#[derive(Debug, Default)]
pub(crate) struct Reconfigured {
    /// Partitions whose homes are others now.
    pub(crate) partitions: BTreeSet<(GroupId, PartitionId)>,
    /// Members that came, came back in a new life, or left.
    pub(crate) members: Vec<NodeId>,
}

/// A home acts under an epoch of a partition that it was told of.
pub(crate) struct HomeConfigured {
    pub(crate) home: NodeId,
    pub(crate) group: GroupId,
    pub(crate) partition: PartitionId,
}

impl Configuration {
    /// A change is committed.
    pub(crate) fn on_committed(&mut self, cx: &mut Context<'_>, id: EntryId, known: Epoch, change: Change) {
        let wanted = self.next(cx.shared);
        if id.epoch < wanted {
            return sometimes!(cx, "configuration: a change is told again");
        }
        if id.epoch > wanted || !self.has_room() {
            return cx.notice(ConfigurationNotice::Gap { wanted });
        }
        self.waiting.push_back(Entry::Committed { id, known, change });
        self.file(cx);
    }

    /// A peer tells what has become of the cluster, to a node that has missed more changes than anybody keeps. It is taken even
    /// where there is no room: the log hears nothing new until it is filed, and so tells of one at a time.
    pub(crate) fn catch_up(&mut self, cx: &mut Context<'_>, up: EntryId, rows: Vec<ClusterRow>) {
        if up.epoch >= self.next(cx.shared) {
            self.waiting.push_back(Entry::Caught { up, rows });
            self.file(cx);
        }
    }

    /// Whether another change would be taken.
    pub(crate) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    /// The epoch of the change that comes next.
    pub(crate) fn next(&self, shared: &NodeState) -> Epoch {
        let entries = self.filing.iter().map(|filing| &filing.entry).chain(&self.waiting);
        let mut read = entries.filter_map(|entry| match entry {
            Entry::Committed { id, .. } | Entry::Caught { up: id, .. } => Some(id.epoch),
            Entry::Learned { .. } => None,
        });
        read.next_back().unwrap_or(shared.cluster.epoch()).next()
    }

    /// A peer knows more of a partition than we do.
    pub(crate) fn learn(&mut self, cx: &mut Context<'_>, from: NodeId, config: PartitionConfig) {
        if !cx.shared.cluster.could_be(&config) {
            return;
        }
        let (group, partition, epoch) = (config.group, config.partition, config.epoch);
        if cx.shared.cluster.replicas(group, partition).epoch >= epoch {
            return self.confirm(cx, from, group, partition);
        }
        let same = |entry: &Entry| matches!(entry, Entry::Learned { from: by, config: known } if *by == from && *known == config);
        let is_known = self.filing.iter().map(|filing| &filing.entry).chain(&self.waiting).any(same);
        if is_known || self.waiting.len() >= WAITING_MAX {
            return sometimes!(cx, "configuration: a peer tells again what is on its way to the disk");
        }
        self.waiting.push_back(Entry::Learned { from, config });
        self.file(cx);
    }

    /// A home is behind what we know of a partition.
    pub(crate) fn on_behind(&mut self, cx: &mut Context<'_>, home: NodeId, group: GroupId, partition: PartitionId) {
        let config = cx.shared.cluster.partition_config(group, partition);
        cx.send(home, Body::Configuration(ConfigurationMessage::Newer { config }));
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        message: ConfigurationMessage,
    ) -> Option<HomeConfigured> {
        match message {
            ConfigurationMessage::Newer { config } => {
                self.learn(cx, from, config);
                None
            }
            ConfigurationMessage::Configured { group, partition, epoch } => {
                let known = group_exists(&cx.shared.cluster, group, partition)
                    && cx.shared.cluster.replicas(group, partition).epoch <= epoch;
                known.then_some(HomeConfigured { home: from, group, partition })
            }
        }
    }

    /// Makes the rows of the next entry durable, if none are on their way.
    fn file(&mut self, cx: &mut Context<'_>) {
        while self.filing.is_none()
            && let Some(entry) = self.waiting.pop_front()
        {
            let rows = match &entry {
                Entry::Committed { id, known, change } => {
                    let (rows, error) = cx.shared.cluster.rows_of(*id, *known, change);
                    if let Some(error) = error {
                        cx.notice(ConfigurationNotice::Unfit { epoch: id.epoch, error });
                    }
                    rows
                }
                Entry::Caught { rows, .. } => {
                    sometimes!(cx, "configuration: what has become of the cluster is learned as a whole");
                    rows.clone()
                }
                Entry::Learned { from, config } => {
                    let (group, partition) = (config.group, config.partition);
                    if cx.shared.cluster.replicas(group, partition).epoch >= config.epoch {
                        sometimes!(cx, "configuration: what a peer told is known by now");
                        self.confirm(cx, *from, group, partition);
                        continue;
                    }
                    alloc::vec![ClusterRow::Learned(config.clone())]
                }
            };
            let token = cx.persist_all(Owner::Configuration, rows.iter().cloned().map(Fact::Cluster));
            self.filing = Some(Filing { token, entry, rows });
        }
    }

    /// The rows of an entry are durable, or could not be made so.
    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) -> Reconfigured {
        let Filing { token: asked, entry, rows } = self.filing.take().expect("storage ends what was asked for, once");
        assert!(asked == token, "one entry is filed at a time");
        if !is_durable(&outcome) {
            sometimes!(cx, "configuration: rows could not be made durable");
            self.waiting.push_front(entry);
            let again = cx.instant() + cx.shared.config.resend_interval;
            cx.shared.timers.set(ConfigurationTimer::File, again);
            return Reconfigured::default();
        }
        let mut changed = Reconfigured::default();
        for row in rows {
            match &row {
                ClusterRow::Partition(config) | ClusterRow::Learned(config) => {
                    let (group, partition, epoch) = (config.group, config.partition, config.epoch);
                    // A peer told of a newer one while this change was waiting: what is known stays.
                    if cx.shared.cluster.replicas(group, partition).epoch < epoch {
                        changed.partitions.insert((group, partition));
                    }
                }
                ClusterRow::Member(member) => {
                    if cx.shared.cluster.member_row(member.member.id) != Some(member) {
                        changed.members.push(member.member.id);
                    }
                }
                ClusterRow::Read(_) | ClusterRow::Voters(_) | ClusterRow::Replaced(..) => {}
            }
            cx.shared.cluster.learn(row);
        }
        self.tell(cx, &entry, &changed);
        self.file(cx);
        changed
    }

    /// What the host, the oracles and the peer that told us want to know.
    fn tell(&mut self, cx: &mut Context<'_>, entry: &Entry, changed: &Reconfigured) {
        match entry {
            Entry::Committed { id, .. } | Entry::Caught { up: id, .. } => {
                for &node in &changed.members {
                    let row = cx.shared.cluster.member_row(node).expect("it has just changed");
                    let (address, present) = (row.address.clone(), row.is_member());
                    cx.notice(ConfigurationNotice::Member { node, address, present });
                }
                cx.notice(ConfigurationNotice::Configured { epoch: id.epoch });
            }
            Entry::Learned { from, config } => {
                sometimes!(cx, "configuration: a partition is learned from a peer");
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

    /// The time has come to try the disk again.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, ConfigurationTimer::File: ConfigurationTimer) {
        self.file(cx);
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(self.waiting.len() <= WAITING_MAX + 2, "beyond the bound: one that the disk refused, and one snapshot");
        let is_woken = || self.filing.is_some() || shared.timers.is_set(ConfigurationTimer::File);
        assert!(self.waiting.is_empty() || is_woken(), "what waits to be filed will be");
    }
}

fn group_exists(cluster: &ClusterState, group: GroupId, partition: PartitionId) -> bool {
    cluster.groups().any(|(known, _)| known == group) && partition.0 < cluster.partitions()
}

marks! {
    "configuration: a change is told again",
    "configuration: a partition is learned from a peer",
    "configuration: a peer tells again what is on its way to the disk",
    "configuration: rows could not be made durable",
    "configuration: what a peer told is known by now",
    "configuration: what has become of the cluster is learned as a whole",
}
