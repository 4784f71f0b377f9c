//! The table of checked properties, and the types that report their violation.

use crate::exemption::Exemption;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};

/// Defines `Property` from a table. Each row has:
///
/// - a description of exactly one line, which users also see;
/// - a variant, and the name used in output and traces;
/// - `disks` if a lying or silently rolled-back disk excuses a violation, or `always` if it must hold in every run;
/// - `or` and a broader property, if stored traces expect its failures under that name. A new row has none.
macro_rules! properties {
    ($(#[doc = $meaning:literal] $property:ident $name:literal $excuse:ident $(or $stored:ident)?,)*) => {
        /// A property that the simulator checks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Property {
            $(#[doc = $meaning] #[serde(rename = $name)] $property,)*
        }

        impl Property {
            /// Every property.
            pub const ALL: &'static [Self] = &[$(Self::$property,)*];

            /// Returns the name used in output and traces.
            pub fn name(self) -> &'static str {
                match self { $(Self::$property => $name,)* }
            }

            /// Returns a one-sentence description.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$property => $meaning.trim_start(),)* }
            }

            /// Returns whether the property is waived once a disk has lost durable data without being detected.
            pub fn leans_on_disks(self) -> bool {
                match self { $(Self::$property => properties!(@ $excuse),)* }
            }

            /// Returns whether a violation of this property is the one that a trace expects under `name`. A trace of an
            /// earlier release may name a broader property, such as `available` for `stable-service`.
            pub fn is_expected_as(self, name: &str) -> bool {
                match self { $(Self::$property => name == $name $(|| name == Self::$stored.name())?,)* }
            }
        }
    };
    (@ disks) => { true };
    (@ always) => { false };
}

properties! {
    /// No two writes share a dot, and no version has two different contents.
    UniqueDots "unique-dots" disks,
    /// Data that was durable on a disk is recovered when its node restarts.
    NothingVanishes "nothing-vanishes" disks,
    /// A node's hybrid logical clock never goes back, even across restarts, and stays near its wall clock.
    ClockForward "clock-forward" disks,
    /// New writes get timestamps only from wall clocks that a majority has agreed with.
    TrustedStamps "trusted-stamps" disks,
    /// A new timestamp exceeds every clock value the node received before the request, except those far in the future.
    StampsFollow "stamps-follow" always,
    /// No write is acknowledged if a version with a far-future timestamp hides it.
    HiddenAck "hidden-ack" disks,
    /// After all faults have healed, all replicas of each key are equal.
    Converges "converges" always,
    /// Some reads ask all replicas. In a healed cluster, two of them repair every replica that answers in time.
    ReadsRepair "reads-repair" disks,
    /// The history of every key that is configured to be linearizable is linearizable.
    Linearizable "linearizable" disks,
    /// A quorum query reports every write that a quorum had stored before the query began.
    QuorumsMeet "quorums-meet" disks,
    /// An acknowledged write is durable on as many replicas as its consistency level requires.
    DurableAck "durable-ack" disks,
    /// Quorum reads never go back, and see every write that was acknowledged before they began.
    MonotonicReads "monotonic-reads" disks,
    /// A local quorum sees what a local quorum of its region, or an each_quorum, acknowledged or returned.
    RegionQuorum "region-quorum" disks,
    /// A read never returns less than the context that the client sent with it.
    SessionReads "session-reads" always,
    /// An operation takes effect at most once, however often its client retries.
    OneEffect "one-effect" always,
    /// The version that a replica reports for a key never decreases.
    VersionsForward "versions-forward" disks,
    /// Every acknowledged write survives, unless a later write legitimately replaces it.
    NoLostAck "no-lost-ack" disks,
    /// Hinted handoff delivers missed writes to a replica once it returns, without any reads.
    HintsArrive "hints-arrive" disks,
    /// A node's hint storage is bounded in bytes, even across restarts.
    HintBound "hint-bound" disks,
    /// A value expires at the deadline that its TTL sets, and not before.
    EndsOnTime "ends-on-time" disks,
    /// The Merkle hashes that replicas compare match the contents of their disks.
    HonestSums "honest-sums" disks,
    /// Anti-entropy between equal replicas detects that they are equal and transfers nothing.
    QuietAtRest "quiet-at-rest" disks,
    /// After all faults have healed, replicas converge without a message storm.
    NoStorm "no-storm" disks,
    /// An idle cluster sends no more messages than necessary.
    TrafficAtRest "traffic-at-rest" disks,
    /// All other members declare a crashed member dead within a bounded time.
    DetectionBound "detection-bound" disks,
    /// A member that has long been reachable is not considered dead, and a refuted claim never returns.
    NoFlapping "no-flapping" disks,
    /// A new replica is in sync only once it holds everything its sources held when it was created.
    WholeCopies "whole-copies" disks,
    /// A node stores only its own partitions, and expired or moved data eventually leaves its disk.
    NoLeftovers "no-leftovers" disks,
    /// A voter that has acknowledged a leader grants no vote while that leader's leases may be valid.
    VotesWait "votes-wait" always,
    /// Missed writes are sent to a replica no faster than it allows.
    PacedRepair "paced-repair" always,
    /// The bytes of the writes in flight at a node never exceed its limit.
    BoundedLoad "bounded-load" always,
    /// From one second into a network partition, each side serves every request it has the replicas for.
    Available "available" always,
    /// A node serves a local chain read only if it is a chain member in the latest configuration.
    MembersAlone "members-alone" disks,
    /// Every call is answered exactly once.
    AnsweredOnce "answered-once" always,
    /// No client request ends because of an epoch mismatch.
    NoStaleEpoch "no-stale-epoch" always,
    /// Every value that is read was written, and a failed write is never visible.
    NoInventedValue "no-invented-value" always,
    /// All nodes apply the same cluster changes in the same order, and each term has at most one leader.
    OneOrder "one-order" disks,
    /// After all faults have healed, the cluster serves requests within a bounded time.
    Liveness "liveness" disks,
    /// The write-ahead log reports data loss if and only if data was lost.
    HonestLog "honest-log" disks,
    /// A frame either arrives unchanged or is rejected.
    SoundFrames "sound-frames" always,
    /// No node panics.
    NoPanic "no-panic" always,

    // Operator commands and upgrades
    /// A command succeeds only if the cluster has been in the requested state.
    CommandOutcome "command-outcome" disks or OneOrder,
    /// No two members share a name.
    UniqueNames "unique-names" disks or OneOrder,
    /// After `recover`, a member with changes that were given up neither follows it nor is answered.
    RecoveryIsolation "recovery-isolation" disks or OneOrder,
    /// No change costs a partition its quorum, unless a disk was lost or declared lost.
    QuorumPreserved "quorum-preserved" always or Available,
    /// Following the advice of `cluster status` ends every command, in a healthy cluster.
    AdviceCompletes "advice-completes" disks or Liveness,
    /// No node receives a message that its build cannot read, or stores a row that its versions do not allow.
    VersionGate "version-gate" always or SoundFrames,
    /// A new keyspace takes no stored key from another.
    KeyspaceIsolation "keyspace-isolation" disks or NoLostAck,
    /// A phase ends only with a quorum of each replica set. For a register, that is a majority of each.
    JointQuorum "joint-quorum" disks or QuorumsMeet,
    /// A partition drops a replica only after the others hold its data.
    SafeShrink "safe-shrink" disks or WholeCopies,
    /// The rebalancer takes no member over its limit on concurrent moves.
    MoveLimit "move-limit" disks or NoStorm,
    /// The leader starts a move only for a reason that the manual gives, and aborts none whose target may still return.
    MoveRestraint "move-restraint" disks or NoFlapping,
    /// The leader aborts a move whose target stays down beyond the grace period.
    MoveAbort "move-abort" disks or Liveness,
    /// Every keyspace has at least one replica, and levels that its replicas can meet.
    ValidSettings "valid-settings" disks or OneOrder,

    // Chains
    /// Under any clocks, each chain update is what the model computes, and each response matches a current committed state.
    ChainModel "chain-model" disks or Linearizable,
    /// A chain deletes a value only once the head's clock has reached its deadline, plus the drift bound if another head set it.
    ChainExpiry "chain-expiry" disks or EndsOnTime,
    /// Updates and joining members keep each deadline. With accurate clocks, no request sees a value long after it.
    ChainDeadlines "chain-deadlines" disks or EndsOnTime,
    /// With accurate clocks, a healed chain deletes its overdue values without any request.
    ChainSweep "chain-sweep" disks or Liveness,

    /// A chain with fewer members than `chain_members_min` acknowledges no value.
    ChainMinimum "chain-minimum" disks or DurableAck,
    /// A joiner gets the client table, a full table evicts its longest idle client, and a watch is dated by the last commit.
    ChainBookkeeping "chain-bookkeeping" disks or WholeCopies,
    /// A member that was paused or receives nothing blames no other, and a silent member is probed until it answers.
    JustifiedExclusion "justified-exclusion" disks or NoFlapping,
    /// A leader excludes a member only after its lease and the drift margin have passed, by the leader's clock.
    LeaseWait "lease-wait" disks or MembersAlone,
    /// Leases are granted only among nodes with equal settings, and no other node is elected while one may be valid.
    LeaseSettings "lease-settings" disks or MembersAlone,
    /// A member whose exclusion waits for a lease gets no new one.
    ExclusionProgress "exclusion-progress" disks or Liveness,

    // Scans
    /// A key that is present throughout a scan is listed, with its siblings. That includes acknowledged chain writes.
    ScanComplete "scan-complete" disks or MonotonicReads,
    /// No page lists a version that was replaced or deleted before it was requested.
    ScanFresh "scan-fresh" disks or MonotonicReads,
    /// A page advances the cursor, keeps its limit, and lists only keys of its own range, each once and in order.
    ScanPaging "scan-paging" disks or MonotonicReads,
    /// Every listed value was written.
    ScanValues "scan-values" always or NoInventedValue,
    /// A scan completes in a healed cluster that has all its replicas.
    ScanTerminates "scan-terminates" disks or Liveness,

    // Tombstone GC and indexes
    /// A value that a purged tombstone covered never returns to a replica.
    NoResurrection "no-resurrection" disks or NoLostAck,
    /// The GC floor is never below a purged tombstone. New versions, new keyspaces, joins and sent configurations respect it.
    GcFloor "gc-floor" disks or NoLostAck,
    /// A purge stays at or below the GC floor, and deletes a value only on a replica that is being rebuilt.
    SafePurge "safe-purge" disks or NothingVanishes,
    /// A purge follows the confirmation of all replicas and a fence; with sloppy quorums, also a drain and a second fence.
    GcRound "gc-round" disks or NoLostAck,
    /// A collector pauses between the pages of a backlog, except for time between regions, or if it is more than a pass behind.
    GcPace "gc-pace" disks or NoStorm,
    /// A value at or below the floor is sent only in the epoch in which it was read, and by a node that may send it.
    OldValues "old-values" disks or NoLostAck,
    /// A new generation of a replica deletes its values at or below the floor before it changes any record.
    Screening "screening" disks or NoLostAck,
    /// A healed cluster purges its tombstones.
    GcCompletes "gc-completes" disks or NoLeftovers,
    /// Under a steady load without faults, a tombstone leaves each disk within three GC delays and three rounds.
    GcKeepsUp "gc-keeps-up" disks or NoLeftovers,
    /// Under such a load, an expired value leaves each disk within seconds, even if many expire together.
    ExpiryKeepsUp "expiry-keeps-up" disks or NoLeftovers,
    /// A damaged value is repaired without a restart, and its chain member keeps the partition.
    ValueRepair "value-repair" disks or Liveness,
    /// Lost rows are restored without an operator if an in-sync replica has them, however many replicas are damaged.
    RangeRepair "range-repair" disks or Liveness,
    /// The stored index of a partition matches its data rows.
    IndexConsistency "index-consistency" disks or HonestSums,

    // Transfers
    /// A streamed batch has all rows of its range and is stored whole, and a stream skips no range.
    StreamContents "stream-contents" disks or WholeCopies,
    /// A merge results in exactly the versions and events of its two inputs.
    ExactMerge "exact-merge" disks or NothingVanishes,
    /// A replay of the WAL restores every row that the tree had before the crash, or reports it as lost.
    ExactReplay "exact-replay" disks or HonestLog,
    /// A replay deletes only the hints that it has read, reuses no number, and retries a stuck partition last.
    HintReplay "hint-replay" disks or HintsArrive,

    // Requests
    /// A node refuses a request only for a reason that is true.
    JustifiedRefusal "justified-refusal" always or Available,
    /// A request fails or is indeterminate before its deadline only after a refusal, a lost peer or a change of replicas.
    JustifiedFailure "justified-failure" always or Available,
    /// A request uses a fallback replica only for one that is in doubt, and hints overflow only at their limits.
    JustifiedFallback "justified-fallback" disks or NoStorm,
    /// A quorum counts only replies to its own phase, and a call gets only the result of its own request.
    FreshReply "fresh-reply" disks or QuorumsMeet,
    /// A chain member answers a read only after all others have confirmed a round whose number it has never used before.
    FreshConfirmation "fresh-confirmation" disks or MembersAlone,
    /// A lease runs from the request that it answers, and counts only from the epoch that it names.
    FreshLease "fresh-lease" disks or MembersAlone,
    /// A TTL change, and a write that keeps the TTL, act on the value that a quorum has returned, as the client has asked.
    TtlChange "ttl-change" disks or EndsOnTime,
    /// A write does not wait for a second renewal of the timestamp bound.
    TimestampRenewal "timestamp-renewal" always or Available,
    /// A write is not forwarded to a silent replica while another answers.
    DelegateChoice "delegate-choice" always or Available,
    /// A read does not write back a result that its whole quorum has returned.
    NeedlessWriteBack "needless-write-back" disks or NoStorm,
    /// A client ID that no node has issued is refused.
    ClientIdCheck "client-id-check" always or Available,
    /// A write never gets the result of another write with the same request ID.
    RequestIdResult "request-id-result" disks or NoLostAck,
    /// The version of a write supersedes the context that its client sent.
    ContextSuperseded "context-superseded" disks or NothingVanishes,

    // Service under stable conditions
    /// A request succeeds if the nodes that it needs are healthy, whatever fault the others have.
    StableService "stable-service" always or Available,
    /// A request that fast nodes can serve waits for no slow one, beyond one hedge or resend.
    FaultLatency "fault-latency" always or Available,
    /// A member with a slow disk or link votes, serves as a source and is drained when the cluster needs it.
    SlowMemberUsed "slow-member-used" disks or Liveness,
    /// Once `can-stop` has called a member safe, every key can be written while it is down or its disk has failed or hangs.
    SafeStop "safe-stop" always or Available,
    /// The status calls a keyspace writable exactly if it is, and a link slow only if it is.
    TrueStatus "true-status" always or Available,
    /// A node whose disk has failed, hangs or is far slower than the others is not ready, and its peers know. No other node says so.
    DiskReadiness "disk-readiness" always or Available,
    /// A level whose replicas have long been unreachable fails at once.
    FailFast "fail-fast" always or Available,
    /// A level that spans the cluster counts no replica that only its region has confirmed.
    ConfirmedReplicas "confirmed-replicas" disks or QuorumsMeet,
    /// A member that has lost power still refuses an old disk, if it had time to save a later position after a write.
    SavedPositions "saved-positions" disks or NothingVanishes,
    /// Hints reach a reachable target in a time that follows from their size, the bandwidth and the round trip.
    HintDeadline "hint-deadline" disks or HintsArrive,
    /// Lost and dead replicas are restored in such a time, and those of a leaving member move.
    RebuildDeadline "rebuild-deadline" disks or Liveness,
    /// Voters return to the best spread over regions, zones and racks, and each dead one with a successor is replaced.
    VoterPlacement "voter-placement" disks or Liveness,
    /// Replicas return to the best spread over regions, zones and racks.
    ReplicaSpread "replica-spread" disks or Liveness,
    /// The status names exactly the failure domains whose loss would stop requests or the Raft log.
    CriticalDomains "critical-domains" always or Available,
    /// The members that a chain has in one region become adjacent. Its head sends no new update meanwhile.
    ChainPlacement "chain-placement" disks or Liveness,
    /// Replicas do not change while all members are healthy and at most one link is cut, nor voters while none is.
    StableLayout "stable-layout" disks or NoFlapping,
    /// Without faults, a value is sent to each other region once, and a chain update to each successor once.
    OneCopy "one-copy" disks or NoStorm,
    /// Without faults, local levels wait for no other region, and leased chain reads for no other node.
    LocalLatency "local-latency" always or Available,
    /// Transfers between regions keep their queues short, stream data once, and do not idle between replicas or partitions.
    TransferPace "transfer-pace" disks or NoStorm,
    /// A write to a chain that spans regions takes a relay after one try across a cut link.
    EarlyRelay "early-relay" always or Available,
    /// Once a member has stalled several times, the requests through other nodes no longer wait for it.
    RejoinBackoff "rejoin-backoff" disks or NoFlapping,
    /// Under overload the links stay in use, and 5 s after it every request succeeds again.
    OverloadRecovery "overload-recovery" always,
    /// Slow disks alone never leave a chain with one member.
    SlowChainKeepsTwo "slow-chain-keeps-two" always,
    /// A node's refutation is not displaced by other rumours.
    RefutationFirst "refutation-first" disks or NoFlapping,

    // The request path
    /// Scenario `resp`: commands on a linearizable key take effect in real-time order, and in the order of their connection.
    CommandOrder "command-order" disks or Linearizable,
    /// Scenario `resp`: a command, transaction or script takes effect whole and once, and not at all if it is refused.
    CommandEffect "command-effect" always or OneEffect,
    /// Scenario `resp`: a session never reads less than it has seen, also after it resumes on another node.
    SessionCommands "session-commands" always or SessionReads,
    /// Scenario `resp`: a key expires when its command says, even through a node whose clock is known to be wrong.
    CommandExpiry "command-expiry" disks or EndsOnTime,
    /// Scenario `resp`: listings and commands on many keys cover exactly the keys that exist.
    ListedKeys "listed-keys" disks or MonotonicReads,
    /// Scenario `resp`: the replies of a range ascend, and have exactly the keys within its bounds, with their values.
    RangeContents "range-contents" disks or MonotonicReads,
    /// Scenario `resp`: a script computes what Lua does, whichever scripts ran before it.
    ScriptResults "script-results" always or NoInventedValue,
    /// Scenario `resp`: every command gets a reply of its type, and fails only from the first fault until 15 s after the last.
    CommandService "command-service" always or Available,
    /// A test that `quorate-testing` runs finishes without a panic.
    ApplicationTest "application-test" always or NoPanic,

    // Node identity and elections
    /// A node with an intact disk never reuses a boot number.
    UniqueBoots "unique-boots" disks or UniqueDots,
    /// A node does not serve from a stale copy of its disk if enough peers remember a later state.
    RollbackDetection "rollback-detection" disks or NothingVanishes,
    /// A node reports its disk truthfully, remembers what its peers have reported, and waits for them after a restart.
    Handshake "handshake" disks or NothingVanishes,
    /// A node applies the committed changes that it learns of, and gives a new or lagging peer the means to.
    PeerCatchUp "peer-catch-up" disks or Liveness,
    /// A leader adds only voters that it has heard from, and removes one only if a majority of the rest is up to date.
    VoterChange "voter-change" disks or Liveness,
    /// The leader replaces a voter only after 30 s of silence, and not if that gives a region, zone or rack the majority.
    VoterRestraint "voter-restraint" disks or NoFlapping,
    /// A member with an intact disk is not fenced, unless it is removed.
    JustifiedFencing "justified-fencing" disks or Liveness,
    /// A connected majority of voters elects a leader within a bounded time.
    ElectionBound "election-bound" disks or Liveness,

    // What clients saw, by real time
    /// If write quorums meet, no read returns a write that ended before another acknowledged write began, under any clocks.
    LaterWriteWins "later-write-wins" disks or NoLostAck,
    /// Scenario `resp`: at most one command is told that it has removed a value, or met a condition.
    SingleWinner "single-winner" always or OneEffect,
    /// Scenario `resp`: after `MSET`s of the same keys have succeeded, all keys have the values of one.
    MsetWinner "mset-winner" always or OneEffect,
    /// Scenario `resp`: a pipeline shows nothing that the same commands could not show one at a time.
    PipelineOrder "pipeline-order" disks or Linearizable,
    /// A forced recovery keeps every acknowledged write that a remaining member holds in an intact and complete copy.
    RecoveryKeepsNewest "recovery-keeps-newest" disks or NoLostAck,
    /// A cluster that has lowered its replica count for lack of members raises it once it has grown.
    GrownReplicas "grown-replicas" disks or Liveness,
}

impl Property {
    /// Looks up a property by name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|property| property.name() == name)
    }

    /// Returns whether it bounds a cost, a pace or a delay, which an overloaded cluster exceeds without harm to its data.
    pub(crate) fn is_about_performance(self) -> bool {
        matches!(
            self,
            Self::NoStorm
                | Self::MoveLimit
                | Self::GcPace
                | Self::JustifiedFallback
                | Self::NeedlessWriteBack
                | Self::OneCopy
                | Self::TransferPace
                | Self::TrafficAtRest
                | Self::PacedRepair
                | Self::EarlyRelay
                | Self::FailFast
                | Self::FaultLatency
                | Self::SlowMemberUsed
                | Self::HintDeadline
                | Self::LocalLatency
                | Self::RebuildDeadline
                | Self::StableLayout
                | Self::StableService
        )
    }

    /// Returns whether its checks of a node's steps compare only what that process has received and sent, so that no other
    /// node's disk excuses them.
    pub(crate) fn is_about_one_process(self) -> bool {
        matches!(
            self,
            Self::Available
                | Self::JustifiedRefusal
                | Self::JustifiedFailure
                | Self::TimestampRenewal
                | Self::DelegateChoice
                | Self::DiskReadiness
                | Self::DetectionBound
                | Self::NoFlapping
                | Self::JustifiedExclusion
                | Self::MoveRestraint
                | Self::VoterRestraint
        )
    }

    /// Returns whether it protects acknowledged writes. The operation of a violation is then the write that was lost.
    pub(crate) fn is_about_lost_writes(self) -> bool {
        matches!(
            self,
            Self::NoLostAck
                | Self::KeyspaceIsolation
                | Self::NoResurrection
                | Self::GcFloor
                | Self::GcRound
                | Self::OldValues
                | Self::Screening
                | Self::RequestIdResult
                | Self::LaterWriteWins
                | Self::RecoveryKeepsNewest
        )
    }
}

/// A set of properties, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PropertySet([u64; Property::ALL.len().div_ceil(64)]);

impl PropertySet {
    pub(crate) fn insert(&mut self, property: Property) {
        self.0[property as usize / 64] |= 1 << (property as usize % 64);
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, added)| *own |= added);
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Property> {
        Property::ALL.iter().copied().filter(move |it| self.0[*it as usize / 64] >> (*it as usize % 64) & 1 == 1)
    }
}

/// The coverage point for a disk that lost durable data without being detected. From then on, the properties that
/// rely on disks are not checked for the nodes and keys that it can affect.
pub const UNDETECTED_DISK_LOSS: &str = "disk: data reported as durable may be lost without detection";

/// A violation of a property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Violation {
    /// The violated property.
    pub property: Property,
    /// The key involved, if any.
    pub key: Option<String>,
    /// A description of the violation, in one or two sentences.
    pub words: String,
    /// The simulated time of the violation, in microseconds.
    pub at: u64,
    /// The client operations involved.
    pub ops: Vec<u32>,
}

/// A violation as an oracle reports it, before its time and names are filled in.
pub(crate) struct PendingViolation {
    pub(crate) property: Property,
    pub(crate) message: String,
    /// The number of the key involved.
    pub(crate) key: Option<usize>,
    /// The operation involved, as an index into the operation table.
    pub(crate) op: Option<u32>,
    /// The earlier operation that it should have observed.
    pub(crate) other: Option<u32>,
    /// Whether a lying disk excuses this violation.
    pub(crate) relies_on_disks: bool,
    /// The exemption that excuses it, unless the plan has turned that off.
    pub(crate) exemption: Option<Exemption>,
}

pub(crate) type CheckResult = Result<(), PendingViolation>;

pub(crate) trait Excusable {
    /// Marks a violation as covered by `exemption`, if that `applies`.
    fn excused_by(self, exemption: Exemption, applies: bool) -> Self;
}

impl Excusable for CheckResult {
    fn excused_by(self, exemption: Exemption, applies: bool) -> Self {
        self.map_err(|found| PendingViolation { exemption: found.exemption.or(applies.then_some(exemption)), ..found })
    }
}

pub(crate) fn fail_check(property: Property, message: impl Into<String>) -> CheckResult {
    let relies_on_disks = property.leans_on_disks();
    Err(PendingViolation {
        property,
        message: message.into(),
        key: None,
        op: None,
        other: None,
        relies_on_disks,
        exemption: None,
    })
}

/// Converts a zero-based node index to its ID, e.g. 2 to `n3`.
pub(crate) fn node_id_at(node: usize) -> NodeId {
    NodeId(node as u32 + 1)
}

pub(crate) fn describe_versions(summary: impl Into<Summary>) -> String {
    let summary = summary.into();
    if summary.is_absent() { "nothing".to_owned() } else { format!("version {summary}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_may_expect_the_own_name_or_the_stored_one() {
        assert!(Property::StableService.is_expected_as("stable-service"));
        assert!(Property::StableService.is_expected_as("available"));
        assert!(!Property::StableService.is_expected_as("fault-latency"));
        assert!(!Property::Available.is_expected_as("stable-service"));
    }

    #[test]
    fn name_identifies_a_property_in_json_too() {
        for &property in Property::ALL {
            assert_eq!(Property::from_name(property.name()), Some(property));
            assert_eq!(serde_json::to_value(property).unwrap(), property.name());
        }
    }

    #[test]
    fn set_tells_all_properties_apart() {
        for &property in Property::ALL {
            let mut set = PropertySet::default();
            set.insert(property);
            assert_eq!(set.iter().collect::<Vec<_>>(), [property]);
        }
    }
}
