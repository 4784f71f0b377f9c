//! The core's fixed limits on sizes and counts, which a simulated run may lower; see `scaling.rs`.
//!
//! A limit that cannot be lowered stays a constant of its module, and `sim/constants.txt` gives the reason. Traces name
//! the limits that they lower, so a released name must stay.

use super::scaling::{BYTES, COUNT, ScaledLimits};

/// The limits of a node and its store. All members of a cluster must have the same.
pub type Limits = ScaledLimits<Limit>;

crate::limit_table! {
    /// A fixed limit of the core.
    pub enum Limit;

    // Requests
    /// Answered reads that wait for late replies, each with its value. Beyond it, the next read repairs a late replica.
    LingeringReads "lingering-reads" = 1_024 => COUNT,
    /// Answered writes that wait for late acks. Beyond it, a silent replica gets a hint at once.
    LingeringWrites "lingering-writes" = 4_096 => COUNT,
    /// The records that background read repair sends per second, and its bucket's capacity. The last one may exceed it.
    ReadRepairBytes "read-repair-bytes" = 8 << 20 => &[1],
    /// One in this many partial reads asks all replicas. It is a prime, so that a client that cycles through a few keys
    /// has each of them repaired.
    FullReadInterval "full-read-interval" = 31 => &[2, 3],
    /// The size of the table of future versions. Beyond it, the lowest keys are evicted.
    FutureVersionBytes "future-version-bytes" = 4 << 20 => &[1],
    /// Replies with a value that are tracked in one send queue. Beyond it, a resent read is answered again.
    QueuedValues "queued-values" = 512 => &[1],
    /// Keys and values in a reply to a scan or in its page, unless it has a single key.
    ScanPageBytes "scan-page-bytes" = 1 << 20 => BYTES,
    /// Scans in flight on a coordinator, and on a replica.
    Scans "scans" = 1_024 => &[1, 2],
    /// The sum of the bytes that those scans read.
    ScanBytes "scan-bytes" = 64 << 20 => &[1, 600],

    // Hints
    /// Concurrent senders of hints to one receiver.
    HintSenders "hint-senders" = 2 => &[1],
    /// The base window of a replay in records. The cost of small records depends more on their number than on their size.
    ReplayRecords "replay-records" = 128 => COUNT,
    /// Records that a region forwards and that are tracked at once, at any distance. Beyond it, they are replayed directly.
    FanoutRecords "fanout-records" = 16_384 => &[1],
    /// Hints read per scan.
    HintScanBytes "hint-scan-bytes" = 64 << 10 => BYTES,
    /// Records read per scan, in the replay of a whole partition.
    ReplayScanBytes "replay-scan-bytes" = 1 << 20 => BYTES,
    /// Delivered hints that are deleted together. A batch is split if it would exceed the size of a log record.
    HintDeletes "hint-deletes" = 64 => COUNT,
    /// A fallback replica's records that one step deletes.
    FallbackDeleteBytes "fallback-delete-bytes" = 1 << 20 => BYTES,

    // Anti-entropy and indexes
    /// Records read per scan that rebuilds Merkle hashes. Other users of the disk wait behind it.
    HashScanBytes "hash-scan-bytes" = 256 << 10 => BYTES,
    /// The size of a key list, and of the records that one scan reads for it.
    KeyListBytes "key-list-bytes" = 256 << 10 => &[1],
    /// The largest page of a hash index.
    IndexPageBytes "index-page-bytes" = 64 << 10 => BYTES,
    /// Partitions that are compared at once. The leaf hashes of each take up to 2 KiB.
    DiffPartitions "diff-partitions" = 64 => &[1],
    /// Key lists that a distant peer has to answer. Each may make it scan a page of data.
    DiffLists "diff-lists" = 16 => &[1],
    /// Rows per step of an index backfill. Other writes wait behind each step.
    BackfillBytes "backfill-bytes" = 64 << 10 => BYTES,

    // Rebuilds and moves
    /// Partitions that a rebuild requests at once.
    RebuildPartitions "rebuild-partitions" = 64 => COUNT,
    /// Partitions that are streamed at once, from sources at any distance.
    Streams "streams" = 32 => COUNT,
    /// The batch size of a node that keeps time for its clients, whose requests wait while a batch is applied. It is also
    /// the smallest batch from a distant source.
    StreamBatchBytes "stream-batch-bytes" = 32 << 10 => BYTES,
    /// A source's scans in flight, for all targets.
    StreamScans "stream-scans" = 64 => &[1],
    /// The unanswered pulls after which a stream makes room for another partition.
    StreamPulls "stream-pulls" = 6 => COUNT,
    /// Partitions whose lost rows are fetched at once.
    RangeRepairs "range-repairs" = 8 => &[1],
    /// A paced chunk of the deletion of a moved partition. The host applies it in one turn of its event loop.
    CleanupBytes "cleanup-bytes" = 128 << 10 => BYTES,

    // Chains
    /// Clients that a partition tracks.
    ChainClients "chain-clients" = 512 => COUNT,
    /// Results that are kept per client.
    ChainResults "chain-results" = 16 => COUNT,
    /// Applied updates that a partition's log keeps as stubs.
    ChainStubs "chain-stubs" = 256 => &[1, 3, 8],
    /// The largest applied update that is kept whole.
    WholeUpdateBytes "whole-update-bytes" = 256 => &[1],
    /// Rows of the update log that one step reads or deletes.
    ChainLogBytes "chain-log-bytes" = 1 << 20 => BYTES,
    /// Committed updates that are applied together.
    UnappliedUpdates "unapplied-updates" = 32 => COUNT,
    /// The size at which committed updates are applied, however few they are.
    UnappliedBytes "unapplied-bytes" = 64 << 10 => BYTES,
    /// Idle partitions whose committed updates are applied per timer tick.
    IdleApplies "idle-applies" = 16 => &[1],
    /// Buffered updates that have arrived out of order. Further ones are dropped, and the predecessor resends them.
    OutOfOrderBytes "out-of-order-bytes" = 4 << 20 => &[1, 60],
    /// Updates that are sent to the successor in one burst.
    BurstBytes "burst-bytes" = 1 << 20 => BYTES,
    /// A link's early updates. A restarted member verifies only this many, so a later release must not lower it.
    EarlyUpdates "early-updates" = 64 => &[1, 2],
    /// The size of an early update. The head sends a second copy, which would take longer than a sync if it were large.
    /// A later release must not lower it either.
    EarlyUpdateBytes "early-update-bytes" = 4 << 10 => &[12, 20],
    /// Requests that wait at a paused head. The coordinators of further ones resend them.
    PausedRequests "paused-requests" = 64 => &[1],
    /// Pages of scans of one partition that wait for the next confirmation round. Beyond it, the oldest is dropped.
    UnconfirmedPages "unconfirmed-pages" = 16 => &[1],
    /// A member's partitions with a join in progress. Each join briefly delays that partition's updates.
    ConcurrentJoins "concurrent-joins" = 32 => COUNT,
    /// Partitions that send rejoin requests at once, round-robin. There may be thousands, and no more could join.
    RejoinRequests "rejoin-requests" = 64 => COUNT,

    // Expiry and GC
    /// The first chunk of the expiry index that a step processes: a few hundred values. Other operations wait behind it.
    ExpiryBytes "expiry-bytes" = 4 << 10 => &[1, 40],
    /// The same for a sweep of a chain partition, whose deletes take a round trip through the chain.
    ChainExpiryBytes "chain-expiry-bytes" = 16 << 10 => &[1, 40],
    /// A sweep of a chain that deletes keys of this total size may have left others behind.
    ExpiryBacklogBytes "expiry-backlog-bytes" = 4 << 10 => &[1, 40],
    /// Operations of expiry in flight. Each resend interval of lag allows one more, and doubles the chunks.
    ExpiryOperations "expiry-operations" = 4 => &[1, 2],
    /// Partitions that expiry examines per input.
    ExpiryPartitions "expiry-partitions" = 64 => COUNT,
    /// Rows of the tombstone index per scan, whose tombstones are all read at once.
    GcScanBytes "gc-scan-bytes" = 32 << 10 => &[1],
    /// A page of tombstones, which is one message and costs a round trip.
    GcPageBytes "gc-page-bytes" = 256 << 10 => &[1],
    /// Tombstones per storage operation. Client writes wait behind each one.
    GcSteps "gc-steps" = 128 => &[1, 2],
    /// Partitions in one round.
    GcRoundPartitions "gc-round-partitions" = 64 => COUNT,
    /// The approximate memory of one round.
    GcRoundBytes "gc-round-bytes" = 16 << 20 => &[1, 400],
    /// Rows that screening examines at a time.
    ScreeningBytes "screening-bytes" = 64 << 10 => &[1, 60],

    // Raft and membership
    /// Partitions in one change, so that the change fits in a log record.
    ChangePartitions "change-partitions" = 256 => COUNT,
    /// Entries that stay in memory before applied ones are dropped. A node that is further behind gets a snapshot.
    RaftLogBytes "raft-log-bytes" = 1 << 20 => BYTES,
    /// Applied entries that one flush deletes.
    RaftDeletes "raft-deletes" = 256 => COUNT,
    /// Raft messages that wait for the disk, which may hang for days. Older ones to the same node are dropped, as if they were lost.
    DeferredMessages "deferred-messages" = 256 => COUNT,
    /// Changes that wait to be applied. Further ones are dropped, and their sender sees that they were not applied.
    QueuedChanges "queued-changes" = 1_024 => COUNT,
    /// Pending writes above which repeated introductions are dropped. A peer sends one for every rejected message, so with
    /// a stalled disk they would pile up without bound.
    PeerWrites "peer-writes" = 256 => COUNT,
    /// Rumours on one ping or ack. Two places are for the urgent ones.
    Rumours "rumours" = 16 => &[2, 3],
    /// Relayed probes that are remembered.
    RelayedProbes "relayed-probes" = 64 => COUNT,

    // Recovery of the store
    /// WAL records after which a replay writes a batch to the tree. That bounds its memory.
    RecoveryRecords "recovery-records" = 1_024 => COUNT,
    /// Changed rows after which it does.
    RecoveryRows "recovery-rows" = 16_384 => &[1, 3, 8],
    /// New losses after which each further one takes its whole range. A tree checks every read against every loss.
    LostSpans "lost-spans" = 1_024 => &[0, 1],
}
