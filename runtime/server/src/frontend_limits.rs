//! The front end's fixed limits on sizes and counts, which seeds of the scenario `resp` may lower.
//!
//! A limit that cannot be lowered stays a constant of its module, and `sim/constants.txt` gives the reason.

use quorate_core::types::scaling::{COUNT, ScaledLimits};

/// The limits of one front end.
pub type FrontendLimits = ScaledLimits<FrontendLimit>;

quorate_core::limit_table! {
    /// A fixed limit of the front end.
    pub enum FrontendLimit;

    /// Keys whose context a connection remembers. A `SET` of an evicted key creates a sibling.
    SessionKeys "session-keys" = 1_024 => &[4],
    /// Commands that are combined into one transaction. That bounds the time for which the head evaluates it, because each
    /// `APPEND` copies the value.
    CombinedSteps "combined-steps" = 128 => &[2, 3],
    /// The operand of such a command. It keeps the transaction within the core's limit on its size.
    CombinedOperandBytes "combined-operand-bytes" = 4 << 10 => COUNT,
    /// The reply of an `MGET` is streamed once it holds more than this.
    HeldReplyBytes "held-reply-bytes" = 6 << 20 => COUNT,
    /// The failures after which a write gives up its remaining keys. Each window of them might wait for a timeout.
    FailedKeys "failed-keys" = 2_048 => COUNT,

    /// The most recent `SCAN` cursors whose key is known.
    Bookmarks "bookmarks" = 4_096 => &[1, 2],
    /// A reply to a scan or a range ends with the entry that takes it beyond this size.
    ScanReplyBytes "scan-reply-bytes" = 1 << 20 => &[1, 40],
    /// A reply to a scan ends after about this many pages, however few keys matched.
    ScanReads "scan-reads" = 2_048 => COUNT,
    /// A reply to a range ends after this many pages.
    RangePages "range-pages" = 32 => COUNT,
    /// Pages that one listing reads at once.
    RoundPages "round-pages" = 32 => COUNT,
    /// Rows per storage read, in a scan of the local replicas.
    LocalReadBytes "local-read-bytes" = 256 << 10 => &[1, 100],
    /// Keys in one reply to such a scan.
    LocalReplyBytes "local-reply-bytes" = 1 << 20 => &[1, 20],
    /// Partitions that it reads for one reply.
    LocalPartitions "local-partitions" = 256 => COUNT,

    /// The replies after which a batch of scripts leaves its remaining calls to the next one.
    ScriptBatchBytes "script-batch-bytes" = 4 << 20 => &[1],
    /// Consecutive commits without a conflict after which the scripts on a key pause, in case another node keeps losing.
    ScriptCommits "script-commits" = 16 => COUNT,
}
