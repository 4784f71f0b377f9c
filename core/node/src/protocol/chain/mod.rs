//! Chain replication: linearizable keys with compare-and-set.
//!
//! The *head* assigns each request of a partition a sequence number and evaluates its condition. Every member persists
//! the resulting update and forwards it to its successor. An update that the *tail* has persisted is *committed*, since
//! all members have it. Only then is the client answered and the update applied to the data rows.
//!
//! ```text
//! client ─ coordinator ─ head ─ member ─ tail       each persists before it forwards
//!              └── reply ───┴── committed ──┘       the tail notifies all other members
//! ```
//!
//! | file | contents |
//! |---|---|
//! | link | one member's replica: unapplied updates and the results of recent requests |
//! | head | sequencing and evaluation of requests |
//! | overlap, early | updates that members store while the head's own write is running |
//! | retries | recognition of retries and of reused request ids |
//! | expiry | TTLs: deletion of overdue values by the head |
//! | watch | watches of a missing key across a purge |
//! | read | reads at any serving member |
//! | read_queue | reads that wait for a commit or a confirmation |
//! | read_errors | retries after transient read errors |
//! | scan | a member's part in a quorum scan |
//! | requests | requests from this node's clients |
//! | relay | requests across a cut link |
//! | resend | resending of updates, and progress reports |
//! | timing | timers and windows, from the measured round trips |
//! | probes | which peers answer this node |
//! | eviction | removal and readmission of members |
//! | rejoin | an excluded replica's requests to be readmitted |
//! | join | catch-up of a returning member |
//! | fetch | the pages of rows that a member sends to a joiner |
//! | resume | a joiner's cursor, and the rows that it keeps |
//! | full_disk | reads and deletions on members without space |
//! | mod | propagation of updates, and shared state |
//!
//! The cluster metadata defines the members, and they accept only messages of their current epoch. A successor's
//! history is always a prefix of its predecessor's. When a member is removed, the rest can therefore continue with what
//! they hold: every acknowledged update is on all of them, and any other update that they hold is safe to apply.
//!
//! State: one replica per partition, storage operations in flight, client requests and unresponsive members. Updates,
//! their results and the checkpoint are on disk, and are reloaded after a restart.
//!
//! Sources: van Renesse and Schneider, *Chain Replication for Supporting High Throughput and Availability* (OSDI 2004);
//! Terrace and Freedman, *Object Storage on CRAQ* (USENIX ATC 2009), for reads at every member.

mod early;
mod eviction;
mod expiry;
mod fetch;
mod full_disk;
mod head;
mod join;
mod link;
mod overlap;
mod probes;
mod read;
mod read_errors;
mod read_queue;
mod rejoin;
mod relay;
mod requests;
mod resend;
mod resume;
mod retries;
mod scan;
mod timing;
mod watch;

use crate::cluster::ClusterState;
use crate::cluster::Metadata;
use crate::io::effect::ChainNotice;
use crate::io::message::{Body, ChainAnswer, ChainId, ChainMessage, ConfigurationMessage, ObservedValue};
use crate::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::ChainTimer;
use crate::state::context::{Context, NodeState};
use crate::types::chain_update::{Update, row_at, update_range};
use crate::types::coverage::sometimes;
use crate::types::dedup::row_of;
use crate::types::id::{Key, NodeId, Owner, PartitionRef, RequestId, StoreToken};
use crate::types::non_empty::NonEmpty;
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use fetch::Page;
use link::{Link, LinkState, PendingCheckpoint, PendingUpdate, WriteRequest, WriteState};
use overlap::OVERLAPPED_WRITE_TIME_MIN;
use probes::{Contact, PROBE_ROUND};
use read_queue::ReadRequest;
use rejoin::Backoff;
use requests::ChainRequest;
use serde::{Deserialize, Serialize};
use timing::{check_interval, has_version_3};

/// How long after the last read a member keeps renewing its read lease.
const LEASE_RENEWAL_WINDOW: Duration = Duration::from_secs(1);

/// Maximum number of idle partitions whose committed updates are applied per timer tick.
const APPLY_PARTITIONS_MAX: usize = 16;

/// Maximum bytes of updates sent to the successor in one burst.
const BURST_BYTES_MAX: usize = 1 << 20;

/// The chain replication state of this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Chain {
    links: BTreeMap<PartitionRef, Link>,
    last_instance: u64,
    /// Partitions whose chain this node is assigned to but currently excluded from.
    excluded: BTreeSet<PartitionRef>,
    in_flight: BTreeMap<StoreToken, (ReplicaInstance, StorePurpose)>,
    /// Bytes of updates not yet applied to the data rows.
    unapplied_bytes: usize,
    request_counter: u64,
    requests: BTreeMap<u64, ChainRequest>,
    request_bytes: usize,
    /// The time since which each member has been unreachable.
    unreachable_since: BTreeMap<NodeId, Instant>,
    /// Whether and when each peer has answered.
    contacts: BTreeMap<NodeId, Contact>,
    /// The time of this node's last rejoin request.
    last_rejoin_at: Option<Instant>,
    /// The partition of that request.
    last_rejoin_partition: Option<PartitionRef>,
    /// For each partition, the excluded member that wants to rejoin and the time of its last request.
    rejoin_requests: BTreeMap<PartitionRef, (NodeId, Instant)>,
    /// Members that are not readmitted for a while, which may include this node.
    rejoin_backoff: BTreeMap<NodeId, Backoff>,
    /// The time of the last read on this node.
    last_read_at: Option<Instant>,
    /// The time of the last proposed configuration change.
    last_proposed_at: Option<Instant>,
    /// The time for which the next check is scheduled.
    next_check_at: Option<Instant>,
}

/// Identifies the replica instance that issued a storage operation.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ReplicaInstance {
    partition: PartitionRef,
    instance: u64,
}

/// The purpose of a storage operation in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum StorePurpose {
    /// Loading the update rows from the start.
    Open,
    /// Deleting updates that are not known to be committed, or that follow a gap.
    Clear { from: u64 },
    /// Writing an update, possibly with a checkpoint.
    Update { at: u64, has_checkpoint: bool },
    /// Writing a checkpoint.
    Checkpoint,
    /// Reading a key to evaluate a write.
    ReadForWrite(Key),
    /// Reading a key for a client.
    Read(ReadRequest),
    /// Reading rows for a joining member.
    Fetch(Page),
    /// Writing rows fetched while joining.
    Rows { resume: Option<Key>, has_checkpoint: bool },
    /// Reading a joiner's cursor.
    Cursor,
    /// Deleting the data rows of a joiner that is behind the GC floor or a forced recovery.
    DropRows,
    /// Deleting a row of an excluded replica. Nothing waits for it.
    Discard,
    /// Deleting early updates that do not belong to the chain.
    DeleteEarly,
}

impl StorePurpose {
    fn is_read(&self) -> bool {
        match self {
            Self::Open | Self::ReadForWrite(_) | Self::Read(_) | Self::Fetch(_) | Self::Cursor => true,
            Self::Clear { .. }
            | Self::Update { .. }
            | Self::Checkpoint
            | Self::Rows { .. }
            | Self::DropRows
            | Self::DeleteEarly
            | Self::Discard => false,
        }
    }
}

/// Returns the id of a partition's chain at this node's current epoch.
fn chain_id(cluster: &ClusterState, PartitionRef { group, id: partition }: PartitionRef) -> ChainId {
    ChainId { group, partition, epoch: cluster.partition_epoch(group, partition) }
}

impl Chain {
    /// Recovers the local chain replicas. Requests are numbered from `request_counter`.
    pub(crate) fn recover(shared: &NodeState, request_counter: u64) -> Self {
        let mut chain = Self { request_counter, ..Self::default() };
        if shared.cluster.has_chains() {
            let partitions: Vec<PartitionRef> =
                shared.cluster.each_partition().filter(|partition| shared.cluster.is_chain(partition.group)).collect();
            partitions.into_iter().for_each(|partition| chain.sync_membership(shared, partition, Instant::ZERO));
        }
        chain
    }

    /// Returns whether a key belongs to a chain keyspace.
    pub(crate) fn owns_key(shared: &NodeState, key: &Key) -> bool {
        let cluster = &shared.cluster;
        let is_chain = |keyspace| cluster.is_chain(cluster.group_of_keyspace(keyspace));
        cluster.has_chains() && cluster.keyspace_number(key.bytes()).is_some_and(is_chain) && !cluster.is_fenced(key)
    }

    /// Returns whether there is work to do after a restart.
    pub(crate) fn has_work(&self) -> bool {
        !self.links.is_empty() || !self.excluded.is_empty()
    }

    /// Returns whether any accepted update is, or may be, not yet applied to the data rows.
    pub(crate) fn has_unapplied_updates(&self) -> bool {
        let has_updates = |link: &Link| !link.updates.is_empty() || !link.flow.early.updates.is_empty();
        self.links.values().any(|link| link.stage == LinkState::Opening || has_updates(link))
    }

    /// See [`crate::Node::unapplied_keys`].
    pub(crate) fn unapplied_keys(&self, partition: PartitionRef) -> Option<BTreeMap<Key, bool>> {
        self.links.get(&partition).filter(|link| link.stage == LinkState::Open).map(Link::unapplied_keys)
    }

    /// Returns whether a request or an update for a key of the keyspace being added may still be under way here.
    pub(crate) fn has_reserved_keys(&self, NodeState { cluster, me, .. }: &NodeState) -> bool {
        let is_reserved = |key: &Key| cluster.is_reserved(key.bytes());
        let is_enclosing_head =
            |link: &&Link| Some(link.chain.group) == cluster.enclosing_group() && link.members.head() == Some(*me);
        let may_hold_one = |link: &Link| {
            let updated = link.updates.values().map(|entry| &entry.update.key);
            link.stage != LinkState::Open || updated.chain(link.awaiting_read.keys()).any(is_reserved)
        };
        // A member that restarts as the head takes its early updates into the chain.
        let may_hold_early = |link: &Link| {
            Some(link.chain.group) == cluster.enclosing_group()
                && (matches!(link.stage, LinkState::Opening | LinkState::Verifying)
                    || link.flow.early.updates.values().any(|entry| is_reserved(&entry.update.key)))
        };
        self.requests.values().any(|request| is_reserved(&request.key))
            || self.links.values().any(may_hold_early)
            || self.links.values().filter(is_enclosing_head).any(may_hold_one)
    }

    /// Returns the number of client requests awaiting a reply.
    pub(crate) fn open_requests(&self) -> usize {
        self.requests.len()
    }

    /// Returns the number of partitions that this node should serve but does not yet.
    pub(crate) fn out_of_sync_partitions(&self) -> usize {
        self.excluded.len() + self.links.values().filter(|link| matches!(link.stage, LinkState::Joining(_))).count()
    }

    /// Returns whether the read lease should be renewed. It is renewed only while this node serves reads.
    pub(crate) fn wants_lease(&self, cx: &Context<'_>) -> bool {
        self.has_recent_reads(cx) && cx.shared.lease.needs_renewal(cx.instant(), &cx.shared.config)
    }

    fn has_recent_reads(&self, cx: &Context<'_>) -> bool {
        self.last_read_at.is_some_and(|at| cx.instant() < at + LEASE_RENEWAL_WINDOW)
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: ChainMessage) {
        if message.proves_sender_receives() {
            self.on_peer_answered(cx, from);
        }
        if let Some(chain) = message.of()
            && !self.has_current_epoch(cx, from, chain, Some(&message))
        {
            return;
        }
        let partition_ref =
            message.of().map_or_else(Default::default, |chain| PartitionRef::new(chain.group, chain.partition));
        if let Some(target) = self.relay_target(cx, partition_ref, from, &message) {
            return cx.send(target, Body::Chain(message));
        }
        match message {
            // The key is going, or has gone, to a new keyspace, which the coordinator did not know.
            ChainMessage::Order { key, .. }
                if cx
                    .shared
                    .cluster
                    .locate_served(&key)
                    .is_none_or(|location| location.group != partition_ref.group) =>
            {
                Self::send_keepalive(cx, partition_ref, from)
            }
            ChainMessage::Order { request_id, named, key, write, .. } => {
                self.on_write_request(cx, partition_ref, key, WriteRequest { from, request_id, named, write });
            }
            ChainMessage::Read { request, key, .. } => {
                self.on_read_request(cx, partition_ref, ReadRequest { from, request, key })
            }
            ChainMessage::Answer { request, answer } if request.incarnation != cx.shared.sender.incarnation => {
                Self::relay_answer(cx, request, answer)
            }
            ChainMessage::Answer { request, answer } => self.on_answer(cx, request, answer),
            ChainMessage::Append { update, .. } => self.on_append(cx, partition_ref, from, update),
            ChainMessage::Committed { up_to, .. } => self.on_committed(cx, partition_ref, from, up_to),
            ChainMessage::Ready { up_to, stored, .. } => self.on_ready(cx, partition_ref, from, (up_to, stored)),
            ChainMessage::Confirm { of: chain, round } => {
                self.on_head_suspected(cx, partition_ref, from);
                cx.send(from, Body::Chain(ChainMessage::Confirmed { of: chain, round }));
                if round == PROBE_ROUND {
                    self.report_progress(cx, partition_ref, from);
                }
            }
            ChainMessage::Confirmed { round, .. } => self.on_confirmed(cx, partition_ref, from, round),
            ChainMessage::Knock { .. } => drop(self.rejoin_requests.insert(partition_ref, (from, cx.instant()))),
            ChainMessage::Fetch { above, after, .. } => self.on_fetch(cx, partition_ref, from, above, after),
            ChainMessage::Rows { after, rows, resume, base, .. } => {
                self.on_rows(cx, partition_ref, from, (after, resume), rows, base);
            }
            ChainMessage::Behind { .. } => {}
        }
        self.schedule_check_if_needed(cx);
    }

    /// Returns whether a message has this node's epoch for the chain. On a mismatch, the side that is behind gets the
    /// newer configuration.
    fn has_current_epoch(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        chain: ChainId,
        message: Option<&ChainMessage>,
    ) -> bool {
        let cluster = &cx.shared.cluster;
        if !cluster.has_partition(chain.group, chain.partition) || !cluster.is_chain(chain.group) {
            return false;
        }
        let current = chain_id(cluster, PartitionRef::new(chain.group, chain.partition));
        if chain.epoch < current.epoch {
            sometimes!(cx, "chain: a message has a stale epoch");
            let config = cx.shared.cluster.config_of(chain.group, chain.partition);
            cx.send(from, Body::Configuration(ConfigurationMessage::Newer { config }));
            let partition = PartitionRef::new(chain.group, chain.partition);
            if matches!(message, Some(ChainMessage::Behind { .. })) {
                self.on_peer_behind(cx, partition, from);
            } else if matches!(message, Some(ChainMessage::Confirm { round: PROBE_ROUND, .. })) && has_version_3(cx) {
                // The sender must not take this node for silent while it persists the configuration.
                Self::send_keepalive(cx, partition, from);
            }
        } else if chain.epoch > current.epoch && !matches!(message, Some(ChainMessage::Behind { .. })) {
            sometimes!(cx, "chain: a message has an epoch that is not known yet");
            cx.send(from, Body::Chain(ChainMessage::Behind { of: current }));
        }
        chain.epoch == current.epoch
    }

    fn answer(cx: &mut Context<'_>, to: NodeId, request: RequestId, answer: ChainAnswer) {
        cx.send(to, Body::Chain(ChainMessage::Answer { request, answer }));
    }

    /// Handles an update from the predecessor.
    fn on_append(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: NodeId, update: Update) {
        let me = cx.shared.me;
        let Some(link) = self.links.get_mut(&partition) else { return };
        if !link.accepts_updates() || link.members.predecessor(me) != Some(from) {
            return;
        }
        let at = update.sequence();
        if at <= link.last_sequence() {
            if let Some(entry) = link.updates.get(&at) {
                assert!(
                    entry.update.version == update.version,
                    "all members must have the same update at a sequence number"
                );
            }
            // A duplicate means that the predecessor is waiting for a response: report progress.
            let chain = link.chain;
            let reply = match at <= link.committed {
                true => ChainMessage::Committed { of: chain, up_to: link.committed },
                false => ChainMessage::Ready { of: chain, up_to: link.last_sequence(), stored: link.stored },
            };
            return cx.send(from, Body::Chain(reply));
        }
        sometimes!(cx, at > link.last_sequence() + 1, "chain: an update arrives out of order");
        let next = link.accept_or_buffer(update);
        self.accept_in_order(cx, partition, next);
    }

    /// Accepts the predecessor's next update, and the buffered ones that follow it.
    fn accept_in_order(&mut self, cx: &mut Context<'_>, partition: PartitionRef, mut next: Option<Update>) {
        while let Some(update) = next {
            let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
            if link.flow.early.conflicts_with(&update) {
                sometimes!(cx, "chain: an update replaces an early one");
                link.flow.early.mark_obsolete();
                link.buffer(update);
                return self.delete_obsolete(cx, partition);
            }
            self.accept_update(cx, partition, update, None);
            next = self.links.get_mut(&partition).expect("the link was found above").pop_buffered();
        }
    }

    /// Accepts and persists the next update. The same write may apply committed updates to the data rows.
    fn accept_update(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        update: Update,
        requester: Option<(NodeId, Option<ObservedValue>)>,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        self.unapplied_bytes += update.bytes();
        if let Some(expires_at) = update.expires_at().filter(|_| link.members.head() == Some(cx.shared.me)) {
            expiry::schedule_sweep(cx, partition, expires_at);
        }
        let at = update.sequence();
        if link.committed == link.last_sequence() {
            (link.successor_seen_at, link.resend_at) = (cx.instant(), cx.instant() + cx.shared.config.resend_interval);
        }
        link.append(update, requester);
        if link.members.head() == Some(cx.shared.me) {
            Self::send_early(cx, link, at);
        }
        match link.flow.early.updates.remove(&at).filter(|early| early.disk != WriteState::Failed) {
            None => self.write(cx, partition, at),
            Some(PendingUpdate { disk, sent_at, .. }) => {
                let entry = link.updates.get_mut(&at).expect("the update was just appended");
                (entry.disk, entry.sent_at) = (disk, sent_at);
                if disk == WriteState::Durable {
                    sometimes!(cx, "chain: an update is already durable when it arrives");
                    self.forward_durable(cx, partition);
                }
            }
        }
        self.schedule_check_if_needed(cx);
    }

    fn write(&mut self, cx: &mut Context<'_>, partition: PartitionRef, at: u64) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let row = row_at(update_range(partition.group, partition.id), at);
        let entry = link.entry_mut(at).expect("only an accepted or early update is written");
        entry.sent_at = cx.instant();
        let value = entry.update.encode();
        let mut steps = NonEmpty::one(Step::Put { row, value });
        if link.should_apply() {
            steps.more = apply_steps(link).unwrap_or_default();
        }
        let has_checkpoint = !steps.more.is_empty();
        let token = cx.store(Owner::Chain, StoreOp::Apply { steps });
        self.in_flight.insert(
            token,
            (ReplicaInstance { partition, instance: link.instance }, StorePurpose::Update { at, has_checkpoint }),
        );
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (ReplicaInstance { partition, instance }, purpose) =
            self.in_flight.remove(&token).expect("each storage operation completes exactly once");
        if self.links.get(&partition).is_none_or(|link| link.instance != instance) {
            if let StorePurpose::Read(reader) = purpose {
                Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
            }
            return;
        }
        let failed = match outcome {
            StoreOutcome::Failed { error } => Some(error),
            StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => None,
        };
        match purpose {
            purpose if purpose.is_read() && failed == Some(StoreError::Io) => {
                self.on_transient_error(cx, partition, purpose)
            }
            StorePurpose::Open => self.on_opened(cx, partition, outcome),
            StorePurpose::Clear { from } => self.on_cleared(cx, partition, from, outcome),
            StorePurpose::Update { at, has_checkpoint } => {
                if has_checkpoint || failed == Some(StoreError::Corrupt) {
                    self.on_checkpoint_written(cx, partition, failed);
                }
                self.on_written(cx, partition, at, failed.is_none());
            }
            StorePurpose::Cursor => self.on_cursor_read(cx, partition, outcome),
            StorePurpose::DropRows => self.on_rows_dropped(cx, partition, outcome),
            StorePurpose::DeleteEarly => self.on_early_deleted(cx, partition, failed),
            StorePurpose::Discard => unreachable!("an excluded replica has no link"),
            StorePurpose::Checkpoint => self.on_checkpoint_written(cx, partition, failed),
            StorePurpose::ReadForWrite(key) => self.on_key_read(cx, partition, key, outcome),
            StorePurpose::Read(reader) => self.on_read(cx, partition, reader, outcome),
            StorePurpose::Fetch(page) => self.on_fetched(cx, partition, page, outcome),
            StorePurpose::Rows { resume, has_checkpoint } => {
                if has_checkpoint {
                    self.on_base_written(cx, partition, failed);
                }
                self.on_rows_stored(cx, partition, resume, failed);
            }
        }
        self.schedule_check_if_needed(cx);
    }

    /// Handles completion of an update's write, successful or not.
    fn on_written(&mut self, cx: &mut Context<'_>, partition: PartitionRef, at: u64, is_durable: bool) {
        let Some(link) = self.links.get_mut(&partition).filter(|link| link.stage != LinkState::Damaged) else { return };
        let entry = link.entry_mut(at).expect("an update cannot commit before it is durable here");
        entry.disk = if is_durable { WriteState::Durable } else { WriteState::Failed };
        if is_durable {
            link.flow.write_time = cx.instant().since(entry.sent_at);
            link.flow.is_disk_fast = link.flow.write_time < OVERLAPPED_WRITE_TIME_MIN;
        }
        if at > link.last_sequence() {
            // An early update is written again, if need be, when it is accepted.
            return self.delete_obsolete(cx, partition);
        }
        if !is_durable {
            sometimes!(cx, "chain: writing an update fails");
            link.failing_since.get_or_insert(cx.instant());
            return;
        }
        self.forward_durable(cx, partition);
    }

    /// Advances the durable end of the log after an update has become durable, and forwards the updates that it passes.
    fn forward_durable(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let from = link.stored;
        if from == link.committed {
            // The successor's time runs from here, however long the local write took.
            (link.successor_seen_at, link.resend_at) = (cx.instant(), cx.instant() + cx.shared.config.resend_interval);
        }
        while link.updates.get(&(link.stored + 1)).is_some_and(|entry| entry.disk == WriteState::Durable) {
            link.stored += 1;
        }
        if link.stored == link.last_sequence() {
            link.failing_since = None;
        }
        self.forward(cx, partition, from);
    }

    /// Forwards the durable updates after sequence number `from` to the successor. On the tail, commits them instead.
    fn forward(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: u64) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let (chain, me, up_to) = (link.chain, cx.shared.me, link.stored);
        let Some(next) = link.members.successor(me) else {
            if link.members.all().next_back() == Some(me) && up_to > link.committed {
                cx.trace_request(|| ChainNotice::Committed { of: chain, up_to });
                let others = link.members.all().filter(|member| *member != me);
                others.for_each(|member| cx.send(member, Body::Chain(ChainMessage::Committed { of: chain, up_to })));
                self.commit(cx, partition, up_to);
            }
            return;
        };
        if from >= up_to {
            return;
        }
        let mut bytes = 0;
        for (at, PendingUpdate { update, sent_at, .. }) in link.updates.range_mut(from + 1..=up_to) {
            // The successor reports its progress after these, which triggers the next burst.
            if bytes > BURST_BYTES_MAX {
                break;
            }
            bytes += update.bytes();
            (link.sent_up_to, *sent_at) = (*at, cx.instant());
            cx.send(next, Body::Chain(ChainMessage::Append { of: chain, update: update.clone() }));
        }
    }

    /// Handles the tail's notification that all updates up to `up_to` are committed.
    fn on_committed(&mut self, cx: &mut Context<'_>, partition: PartitionRef, from: NodeId, up_to: u64) {
        let Some(link) = self.links.get_mut(&partition) else { return };
        if Some(from) == link.members.successor(cx.shared.me) {
            link.successor_seen_at = cx.instant();
        }
        // Never commit beyond the local log, which may have lost updates undetected.
        let up_to = up_to.min(link.stored);
        if up_to > link.committed && matches!(link.stage, LinkState::Open | LinkState::Joining(_)) {
            self.commit(cx, partition, up_to);
        }
    }

    /// Marks all updates up to `up_to` as committed, and answers the requests waiting for them.
    fn commit(&mut self, cx: &mut Context<'_>, partition: PartitionRef, up_to: u64) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let from = core::mem::replace(&mut link.committed, up_to);
        (link.successor_seen_at, link.resend_at) = (cx.instant(), cx.instant() + cx.shared.config.resend_interval);
        for (_, entry) in link.updates.range_mut(from + 1..=up_to) {
            Self::reply_committed(cx, entry);
        }
        self.announce_deletions(cx, partition, from);
        self.wake_readers(cx, partition);
    }

    /// Applies committed updates on partitions that have no new write to carry them. Handles few partitions at a time,
    /// because clients wait meanwhile.
    fn apply_idle_partitions(&mut self, cx: &mut Context<'_>) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        let is_due = |link: &Link| link.committed > link.checkpoint.settled && now >= link.applied_at + resend;
        let waiting = self.links.iter().filter(|(_, link)| is_due(link));
        let mut waiting: Vec<(Instant, PartitionRef)> =
            waiting.map(|(partition, link)| (link.applied_at, *partition)).collect();
        waiting.sort_unstable();
        waiting.into_iter().take(APPLY_PARTITIONS_MAX).for_each(|(_, partition)| self.apply_committed(cx, partition));
    }

    /// Applies one partition's committed updates to the data rows.
    fn apply_committed(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let Some(steps) = apply_steps(link).and_then(NonEmpty::of) else { return };
        self.write_checkpoint(cx, partition, steps);
    }

    fn write_checkpoint(&mut self, cx: &mut Context<'_>, partition: PartitionRef, steps: NonEmpty<Step>) {
        let link = &self.links[&partition];
        assert!(link.pending_checkpoint.is_some(), "the next checkpoint must be set before it is written");
        let token = cx.store(Owner::Chain, StoreOp::Apply { steps });
        self.in_flight
            .insert(token, (ReplicaInstance { partition, instance: link.instance }, StorePurpose::Checkpoint));
    }

    /// Handles completion of an operation that may have written a checkpoint.
    fn on_checkpoint_written(&mut self, cx: &mut Context<'_>, partition: PartitionRef, failed: Option<StoreError>) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        if failed == Some(StoreError::Corrupt) {
            return self.mark_damaged(cx, partition);
        }
        let Some(checkpoint) = link.pending_checkpoint.take() else { return };
        link.applied_at = cx.instant();
        if failed.is_none() {
            let before = link.unapplied_bytes;
            link.install_checkpoint(checkpoint);
            self.unapplied_bytes -= before - link.unapplied_bytes;
            self.continue_fetch(cx, partition);
        }
    }

    /// Stops serving a partition after a read found corrupt data. Its updates and data rows may be lost.
    fn mark_damaged(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        // A new instance id makes the storage operations still in flight obsolete.
        self.last_instance += 1;
        (link.instance, link.stage) = (self.last_instance, LinkState::Damaged);
        (link.pending_checkpoint, link.failing_since) = (None, Some(cx.instant()));
        link.awaiting_read.clear();
        link.pending_reads.refuse_all().for_each(|(to, refusal)| cx.send(to, refusal));
    }

    /// Schedules a check after a peer became unreachable, since it may have to be removed from a chain.
    pub(crate) fn on_peer_lost(&mut self, cx: &mut Context<'_>) {
        self.schedule_check_if_needed(cx);
    }

    fn schedule_check_if_needed(&mut self, cx: &mut Context<'_>) {
        if !cx.shared.timers.is_set(ChainTimer::Look) && self.needs_check(cx) {
            self.schedule_check(cx);
        }
    }

    fn schedule_check(&mut self, cx: &mut Context<'_>) {
        let at = cx.instant() + check_interval(cx);
        self.next_check_at = Some(at);
        cx.shared.timers.set(ChainTimer::Look, at);
    }

    fn needs_check(&self, cx: &Context<'_>) -> bool {
        let is_unreachable = |node: NodeId| !cx.shared.reachability.is_reachable(node);
        let has_unreachable_member =
            |link: &Link| link.members.all().any(is_unreachable) && link.members.all().count() > 1;
        !self.requests.is_empty()
            || self.has_recent_reads(cx)
            || !self.excluded.is_empty()
            || !self.rejoin_requests.is_empty()
            || self.has_silent_peers()
            || self.links.values().any(|link| link.has_work() || has_unreachable_member(link))
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        assert!(
            self.requests.is_empty() || shared.timers.is_set(ChainTimer::Look),
            "pending requests have a timer set"
        );
    }

    /// Checks the invariants of every local replica.
    pub(crate) fn check_all_invariants(&self) {
        self.links.values().for_each(Link::check_invariants);
        assert!(self.links.values().map(|link| link.unapplied_bytes).sum::<usize>() == self.unapplied_bytes);
    }
}

/// Returns the steps that apply all committed updates and advance the checkpoint. Returns `None` if there are none or a
/// checkpoint is already being written.
fn apply_steps(link: &mut Link) -> Option<Vec<Step>> {
    let (from, up_to) = (link.checkpoint.settled, link.committed);
    if up_to == from
        || link.pending_checkpoint.is_some()
        || !matches!(link.stage, LinkState::Open | LinkState::Joining(_))
    {
        return None;
    }
    let next = link.checkpoint_at(up_to);
    let range = update_range(link.chain.group, link.chain.partition);
    let mut steps = Vec::from([Step::Settle { range, after: from, up_to }]);
    steps.extend(checkpoint_steps(link.chain, &next));
    link.pending_checkpoint = Some(next);
    Some(steps)
}

/// Returns the steps that write a checkpoint and the client rows that change with it.
fn checkpoint_steps(
    chain: ChainId,
    PendingCheckpoint { checkpoint, clients }: &PendingCheckpoint,
) -> impl Iterator<Item = Step> {
    let range = update_range(chain.group, chain.partition);
    let checkpoint = Step::Put { row: row_at(range, 0), value: checkpoint.encode() };
    let clients = clients.iter().map(move |(client, results)| match (row_of(range, client), results) {
        (row, Some(results)) => Step::Put { row, value: results.encode() },
        (row, None) => Step::Delete { row },
    });
    core::iter::once(checkpoint).chain(clients)
}
