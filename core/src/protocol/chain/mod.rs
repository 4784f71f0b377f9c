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
//! | link, pending | one member's replica: unapplied updates and the results of recent requests |
//! | head | sequencing and evaluation of requests |
//! | propagation | updates on their way to the tail, and their commit |
//! | checkpoint | application of committed updates to the data rows |
//! | overlap, early | updates that members store while the head's own write is running |
//! | comparison | a restarted member's check that it has lost no update |
//! | retries | recognition of retries and of reused request ids |
//! | expiry | TTLs: deletion of overdue values by the head |
//! | watch | watches of a missing key across a purge |
//! | read | reads at any serving member |
//! | read_queue | reads that wait for a commit or a confirmation |
//! | read_errors | transient read errors and damaged values |
//! | lost_log | a member's part in the repair of lost rows |
//! | scan | a member's part in a quorum scan |
//! | requests | requests from this node's clients |
//! | relay | requests across a cut link |
//! | resend | resending of updates, and progress reports |
//! | inquiries | questions whether a value has arrived, before it is sent again |
//! | overload | refusal of writes that would wait too long in the members' send queues |
//! | timing | timers and windows, from the measured round trips |
//! | probes | which peers answer this node |
//! | eviction | removal and readmission of members |
//! | rejoin | an excluded replica's requests to be readmitted |
//! | join | catch-up of a returning member |
//! | fetch | the pages of rows that a member sends to a joiner |
//! | page_write | a joiner's write of one page |
//! | resume | a joiner's cursor, and the rows that it keeps |
//! | full_disk | reads and deletions on members without space |
//! | half_failed | members that must leave for their slowness, disk or clock |
//! | faulty_disk | requests of a node that cannot store the chain's configuration |
//! | members_min | the fewest members that acknowledge a write |
//! | mod | shared state, and the dispatch of messages and storage completions |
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

mod checkpoint;
mod comparison;
mod early;
mod eviction;
mod expiry;
mod faulty_disk;
mod fetch;
mod full_disk;
mod half_failed;
mod head;
mod inquiries;
mod join;
mod link;
mod lost_log;
mod members_min;
mod overlap;
mod overload;
mod page_write;
mod pending;
mod probes;
mod propagation;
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
use crate::io::message::{Body, ChainAnswer, ChainId, ChainMessage, ConfigurationMessage};
use crate::io::storage_op::{StoreError, StoreOutcome};
use crate::io::timers::ChainTimer;
use crate::state::context::{Context, NodeState};
use crate::types::coverage::sometimes;
use crate::types::id::{Key, NodeId, PartitionRef, RequestId, StoreToken};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
pub(crate) use checkpoint::step_bytes;
use fetch::Page;
use link::{Link, LinkState, WriteRequest};
pub(crate) use lost_log::LogSource;
use probes::{Contact, PROBE_ROUND};
use read_queue::ReadRequest;
use requests::ChainRequest;
use serde::{Deserialize, Serialize};
use timing::check_interval;

/// How long after the last read a member keeps renewing its read lease.
const LEASE_RENEWAL_WINDOW: Duration = Duration::from_secs(1);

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
    /// The members whose join was aborted, which may include this node, each with the time of the next try.
    rejoin_backoff: BTreeMap<NodeId, Instant>,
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
    /// Writing one WAL record of a fetched page that needs several.
    PagePart(page_write::PageWrite),
    /// Reading a key's metadata, for writes that do not depend on its value.
    MetadataForWrite(Key),
    /// Reading the metadata of a corrupt row, to learn whether only its value is damaged.
    CheckDamage,
    /// Reading the stubs up to this sequence number, which name the keys that a joiner has missed.
    FetchStubs(Page, u64),
    /// Reading one row for a joining member.
    FetchRow(Page, Key),
}

impl StorePurpose {
    fn is_read(&self) -> bool {
        match self {
            Self::Open
            | Self::ReadForWrite(_)
            | Self::Read(_)
            | Self::Fetch(_)
            | Self::Cursor
            | Self::MetadataForWrite(_)
            | Self::CheckDamage
            | Self::FetchStubs(..)
            | Self::FetchRow(..) => true,
            Self::Clear { .. }
            | Self::Update { .. }
            | Self::Checkpoint
            | Self::Rows { .. }
            | Self::PagePart(_)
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
        if matches!(message, ChainMessage::Order { .. } | ChainMessage::Read { .. } | ChainMessage::Append { .. }) {
            cx.shared.last_request_at = Some(cx.instant());
        }
        if message.proves_sender_receives() {
            self.on_peer_answered(cx, from);
        }
        if let Some(chain) = message.of()
            && !self.has_current_epoch(cx, from, chain, Some(&message))
        {
            return;
        }
        let partition_ref = message.of().map_or_default(|chain| PartitionRef::new(chain.group, chain.partition));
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
                self.on_write_request(cx, partition_ref, key, WriteRequest { from, request_id, named, write: *write });
            }
            ChainMessage::Read { request, key, is_for_metadata, .. } => {
                self.on_read_request(cx, partition_ref, ReadRequest { from, request, key, is_for_metadata })
            }
            ChainMessage::Answer { request, answer } if request.incarnation != cx.shared.sender.incarnation => {
                Self::relay_answer(cx, request, answer)
            }
            ChainMessage::Answer { request, answer } => self.on_answer(cx, request, answer),
            ChainMessage::Append { update, .. } => self.on_append(cx, partition_ref, from, *update),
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
            } else if matches!(message, Some(ChainMessage::Confirm { round: PROBE_ROUND, .. })) {
                // The sender must not take this node for silent while it persists the configuration.
                Self::send_keepalive(cx, partition, from);
            }
        } else if chain.epoch > current.epoch && !matches!(message, Some(ChainMessage::Behind { .. })) {
            sometimes!(cx, "chain: a message has an epoch that is not known yet");
            cx.send(from, Body::Chain(ChainMessage::Behind { of: current }));
            // It knows of no newer epoch, which is all that a read asks. A slow disk may need seconds to store this one.
            if let Some(&ChainMessage::Confirm { of, round }) = message
                && round != PROBE_ROUND
            {
                cx.send(from, Body::Chain(ChainMessage::Confirmed { of, round }));
            }
        }
        chain.epoch == current.epoch
    }

    fn answer(cx: &mut Context<'_>, to: NodeId, request: RequestId, answer: ChainAnswer) {
        cx.send(to, Body::Chain(ChainMessage::Answer { request, answer }));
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
                if has_checkpoint {
                    self.on_checkpoint_written(cx, partition, failed);
                } else if failed == Some(StoreError::Corrupt) {
                    self.on_log_corrupt(cx, partition);
                }
                self.on_written(cx, partition, at, failed.is_none());
            }
            StorePurpose::PagePart(page) => self.on_page_part_stored(cx, partition, page, failed),
            StorePurpose::Cursor => self.on_cursor_read(cx, partition, outcome),
            StorePurpose::DropRows => self.on_rows_dropped(cx, partition, outcome),
            StorePurpose::DeleteEarly => self.on_early_deleted(cx, partition, failed),
            StorePurpose::Discard => unreachable!("an excluded replica has no link"),
            StorePurpose::Checkpoint => self.on_checkpoint_written(cx, partition, failed),
            StorePurpose::ReadForWrite(key) => self.on_key_read(cx, partition, key, outcome),
            StorePurpose::MetadataForWrite(key) => self.on_metadata_read(cx, partition, key, outcome),
            StorePurpose::CheckDamage => self.on_damage_checked(cx, partition, outcome),
            StorePurpose::FetchStubs(page, up_to) => self.on_stubs_read(cx, partition, page, up_to, outcome),
            StorePurpose::FetchRow(page, key) => self.on_row_read(cx, partition, page, key, outcome),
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

    /// Handles an operation that has failed on corrupt rows. The member waits for their repair, if it can expect one.
    fn on_corrupt_rows(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        if !cx.expects_repair(partition) {
            self.mark_damaged(cx, partition);
        }
    }

    /// Like [`Self::on_corrupt_rows`], for a write to the update log. Only an open link has all of that in memory.
    fn on_log_corrupt(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        match self.has_log_in_memory(partition) {
            true => self.on_corrupt_rows(cx, partition),
            false => self.mark_damaged(cx, partition),
        }
    }

    /// Stops serving a partition after a read found corrupt data. Its updates and data rows may be lost.
    fn mark_damaged(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        sometimes!(cx, "chain: a member gives up its damaged copy");
        if cx.shared.damaged_partitions.contains_key(&partition) {
            cx.shared.losses.unusable.insert(partition);
        }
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

    /// Schedules a check if the failure detector has declared a member down. The transport does not report a member that
    /// stays connected, such as a fenced one, and an idle chain sends it nothing that could go unanswered.
    pub(crate) fn on_member_states(&mut self, cx: &mut Context<'_>) {
        if cx.shared.health.down_members().next().is_some() {
            self.schedule_check_if_needed(cx);
        }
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
        let has_failed = |node: NodeId| !cx.shared.health.is_reachable(node) || !cx.shared.health.is_preferred(node);
        let has_failed_member = |link: &Link| link.members.all().any(has_failed) && link.members.all().count() > 1;
        !self.requests.is_empty()
            || self.has_recent_reads(cx)
            || !self.excluded.is_empty()
            || !self.rejoin_requests.is_empty()
            || self.has_silent_peers()
            || self.links.values().any(|link| link.has_work() || has_failed_member(link))
            || cx.shared.reported_trust == Some(false)
                && self.links.iter().any(|(partition, link)| half_failed::has_wrong_head_clock(cx, *partition, link))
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
