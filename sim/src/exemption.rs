//! Exemptions: the failures that an oracle excuses, and the situations that no run has.
//!
//! An oracle that tolerates a failure reports it all the same, with `Excusable::excused_by`. A sweep thus counts the
//! runs in which the store really failed, and a plan with [`quorate_traces::Plan::strict`] fails there. The world
//! asks `Context::is_exempt` before it leaves out a fault or a check.
//!
//! A failing seed ends in a fix of the store, a more exact oracle, or a row in this table.

use serde::{Deserialize, Serialize};

/// Why an exemption exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExemptionClass {
    /// No store could do better.
    Impossible = 1,
    /// The manual states the limit, and it is intended.
    Stated,
    /// The store should do better. The corpus has a trace that fails without the exemption.
    Weakness,
    /// The simulator differs from the server.
    ModelGap,
    /// The manual promises it, and runs meet it, but no oracle looks.
    Unchecked,
}

impl ExemptionClass {
    /// Returns the name used in output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Impossible => "impossible",
            Self::Stated => "stated limit",
            Self::Weakness => "weakness",
            Self::ModelGap => "model gap",
            Self::Unchecked => "unchecked",
        }
    }
}

/// Defines `Exemption` from a table. Each entry has a reason (exactly one line, also shown to users), a variant, a name,
/// a class, and either `counted`, if it takes effect at some step of a run, or `fixed`, if it is built into every run.
macro_rules! exemptions {
    ($(#[doc = $reason:literal] $exemption:ident $name:literal $class:ident $scope:ident,)*) => {
        /// Something that the simulator does not require of the store.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Exemption {
            $(#[doc = $reason] $exemption,)*
        }

        impl Exemption {
            /// Every exemption.
            pub const ALL: &'static [Self] = &[$(Self::$exemption,)*];

            /// Returns the name used in output, traces and `--strict`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$exemption => $name,)*
                }
            }

            /// Returns what is excused, and why.
            pub fn reason(self) -> &'static str {
                match self {
                    $(Self::$exemption => $reason.trim_start(),)*
                }
            }

            /// Returns the class.
            pub fn class(self) -> ExemptionClass {
                match self {
                    $(Self::$exemption => ExemptionClass::$class,)*
                }
            }

            /// Returns whether sweeps count it, and a plan can turn it off.
            pub fn is_counted(self) -> bool {
                match self {
                    $(Self::$exemption => exemptions!(@ $scope),)*
                }
            }
        }
    };
    (@ counted) => { true };
    (@ fixed) => { false };
}

exemptions! {
    /// A disk has lost durable data, and the members that confirm it had no time to save a later position. That excuses its node, the quorum keys that it has held or that have moved, and findings without a key. Chains are excused only if it is their last serving member or one of two old ones, if Raft has forked, if the disk lies about syncs, with read leases, or before cluster version 4.
    UndetectedLoss "undetected-loss" Impossible counted,
    /// An operator has accepted a loss with `recover`, so reads may miss earlier writes. One that an intact and complete replica holds must still survive.
    ForcedRecovery "forced-recovery" Impossible counted,
    /// Reads need not return a write once the disks that had to hold it are damaged.
    LostHolders "lost-holders" Impossible counted,
    /// A damaged value is not repaired if no in-sync replica has an intact copy. The run makes it readable again.
    NoIntactCopy "no-intact-copy" Impossible counted,
    /// A session read fails if the replicas that it can reach are behind its context.
    SessionBehind "session-behind" Impossible counted,
    /// A request need not succeed if the disks and links that it needs are too slow for its timeout.
    SlowHardware "slow-hardware" Impossible counted,
    /// A replica that was given up while it was cut off answers requests of less than a majority, until it learns of that.
    UnawareReplica "unaware-replica" Impossible counted,
    /// A run that must stay live damages the WALs or whole disks of only a minority of each replica set. Rows may be damaged on all.
    DamagedMajority "damaged-majority" Impossible fixed,
    /// Single requests, elections and failure detection have deadlines only if the delays of the hardware are bounded.
    UnboundedDelay "unbounded-delay" Impossible fixed,
    /// A read need not see a write if their quorums need not meet.
    DisjointQuorums "disjoint-quorums" Impossible fixed,

    /// A move by `down_after` loses the writes that only the absent member had to hold.
    SkippedSource "skipped-source" Stated counted,
    /// A forced recovery continues from a complete copy, so it loses the writes that only a replica holds which was still rejoining. Such a write has lost every serving member that stored it.
    UnfinishedJoin "unfinished-join" Stated counted,
    /// Bit rot in the last batch of a WAL, or in its commit marker, looks like a torn write.
    TailRot "tail-rot" Stated counted,
    /// A bootstrap needs every member, so no disk is lost before it ends. If a partition begins before that, or before the first leader has finalized the cluster version, neither side need serve.
    Bootstrap "bootstrap" Stated counted,
    /// A fallback replica refuses writes once its hint quota is used up, and a write whose hints exceed one WAL record.
    HintQuota "hint-quota" Stated counted,
    /// A forwarded write is indeterminate if the table of retries has evicted a later one.
    EvictedRetry "evicted-retry" Stated counted,
    /// A node counts toward a quorum 3 s after it has returned. After any change, a forwarded write may fail for 4 s, and a request on a chain for 5 s, or 10 s with several regions.
    Settling "settling" Stated counted,
    /// A forwarded write is indeterminate if its delegate stalls while it holds the write. A second delegate would create a duplicate sibling.
    StalledDelegate "stalled-delegate" Stated counted,
    /// A chain waits for a link that is slow by less than a quarter of the request timeout, or by half of it between regions.
    MildSlowness "mild-slowness" Stated counted,
    /// A request that stores a value, or may write one back, needs a quorum of disks with space.
    FullReplicas "full-replicas" Stated counted,
    /// The first value that meets a full chain member waits for its exclusion, which may take two election timeouts.
    FullChainMember "full-chain-member" Stated counted,
    /// A replica whose clock is off, or was until just now, need not acknowledge writes with timestamps. Its own clients need not be served unless its clock is the only wrong one.
    WrongClock "wrong-clock" Stated counted,
    /// A chain need not serve a coordinator that no single relay connects to its members.
    CutLinks "cut-links" Stated counted,
    /// After a rebuild or an overflow of hints, a backlog stays listed until its holder's anti-entropy round reaches the target.
    AwaitedComparison "awaited-comparison" Stated counted,
    /// Most reads ask only a quorum, and cannot repair the other replicas. In runs that check read repair, every read asks all.
    SpareReplicas "spare-replicas" Stated counted,
    /// If the network's own round trips can exceed a quarter of the request timeout, an idle cluster may keep reporting slow links.
    SlowNetwork "slow-network" Stated counted,
    /// While a voter's place is vacant, a swap of voters waits if the new voter would give a domain the majority.
    VacantVoter "vacant-voter" Stated counted,
    /// A replica without an index compares only its first rows with a peer's key list. Its own round of anti-entropy repairs the others.
    UnindexedRows "unindexed-rows" Stated counted,
    /// Moves and voter changes wait while a link between two running members is cut.
    MovesNeedLinks "moves-need-links" Stated fixed,
    /// With `chain_members_min = 1`, a write may be on one disk alone, so such chains meet no damage.
    SingleDiskChain "single-disk-chain" Stated fixed,
    /// A chain keeps out a member that was slow or full, or has kept stalling, for up to 100 election timeouts.
    RejoinDelay "rejoin-delay" Stated fixed,
    /// Runs that ask for read leases, which are off by default, have clock rates within 1% and suspend no machine. The scenario `slow-clock` shows what happens otherwise.
    LeaseClocks "lease-clocks" Stated fixed,
    /// A value may expire early or late by the error of the clocks.
    TtlError "ttl-error" Stated fixed,

    /// A voter that restarts during a split votes only once a majority of all members has confirmed its disk.
    UnconfirmedVoter "unconfirmed-voter" Weakness counted,
    /// A chain whose last member loses its disk is not restored from its former members. The run ends there.
    LastChainMember "last-chain-member" Weakness counted,
    /// A chain write that returns what it has found may fail, or be indeterminate, if its head changes while it is open. Only the old head knew that value.
    ChangedHead "changed-head" Weakness counted,
    /// A chain does not let its writes wait for a joiner with a slow disk. If only such a member can take a replica, the move ends in a pause between that chain's writes.
    SlowJoiner "slow-joiner" Weakness counted,

    /// Single requests have no deadline in runs whose timeouts are scaled to their network, or that have full send queues, read errors, damaged values, slow reads, triggers or an operator. A lossy network lifts all deadlines while it lasts.
    UnmeasuredFaults "unmeasured-faults" Unchecked fixed,
    /// A new hint restarts the deadline of its target's hints. After a slow link, only the work that needs a slow member has a deadline, and after a fault of unknown effect no background work has.
    LapsedDeadlines "lapsed-deadlines" Unchecked fixed,
    /// The search for an order of a key's operations stops after 2 million states, which a long run with hundreds of indeterminate writes on one key can reach. Its responses since the last finished search are then not checked for linearizability, so the run ends as unknown.
    SearchBudget "search-budget" Unchecked counted,

    /// Damage to a tree is a range of rows or single values, never a file or the node's own metadata. A stale block is refused at once, as by its digest, and old rows show when the loss ends.
    RowDamage "row-damage" ModelGap fixed,
    /// A tree needs no space to compact, and never stalls writes.
    TreeSpace "tree-space" ModelGap fixed,
    /// Nodes have no addresses, and neither dial nor authenticate each other.
    Dialling "dialling" ModelGap fixed,
    /// Only the scenario `resp` runs the request path. It has no logins, gRPC or HTTP.
    RequestPath "request-path" ModelGap fixed,
    /// A simulated operator readmits a member that has lost its disk, in place of `replace_after`.
    ReplaceAfter "replace-after" ModelGap fixed,
    /// GC and expiry have deadlines under load only in realistic runs without faults. In others they must finish once the cluster is idle.
    ShortRuns "short-runs" ModelGap fixed,
    /// A monotonic clock continues across a restart.
    MonotonicClock "monotonic-clock" ModelGap fixed,
    /// No run limits the rate of rebuilds, and the order of hint replay is checked only without anti-entropy.
    RepairPacing "repair-pacing" ModelGap fixed,
    /// An old build is today's code at an older cluster version, an old disk is one without an index, and an added keyspace of another mode gets no requests.
    OldBuilds "old-builds" ModelGap fixed,
}

impl Exemption {
    /// The names of earlier releases whose failures are no longer excused. Turning one off changes nothing.
    const WITHDRAWN: [&str; 2] = ["overtaken-write", "damage-needs-restart"];

    /// Checks the name of an exemption that a plan turns off.
    ///
    /// # Errors
    /// Returns a message if there is none, or if it is built into every run.
    pub fn parse_strict(name: &str) -> Result<String, String> {
        match Self::ALL.iter().find(|exemption| exemption.name() == name) {
            Some(exemption) if exemption.is_counted() => Ok(name.to_owned()),
            Some(_) => Err(format!("the exemption '{name}' is built into every run, and cannot be turned off")),
            None if Self::WITHDRAWN.contains(&name) => Ok(name.to_owned()),
            None => Err(format!("unknown exemption '{}'; see: quorate sim list", name.escape_debug())),
        }
    }
}

/// A set of exemptions, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExemptionSet(u64);

const _: () = assert!(Exemption::ALL.len() <= u64::BITS as usize);

impl ExemptionSet {
    pub(crate) fn with(self, exemption: Exemption) -> Self {
        Self(self.0 | 1 << exemption as u32)
    }

    pub(crate) fn contains(self, exemption: Exemption) -> bool {
        self.with(exemption) == self
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Exemption> {
        Exemption::ALL.iter().copied().filter(move |exemption| self.contains(*exemption))
    }
}

/// The exemptions that a run may use, and those that it has used.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Exemptions {
    pub(crate) allowed: ExemptionSet,
    pub(crate) used: ExemptionSet,
}

impl Exemptions {
    pub(crate) fn without(strict: &[String]) -> Self {
        let allowed = Exemption::ALL.iter().copied().filter(|it| strict.iter().all(|name| name != it.name()));
        Self { allowed: allowed.fold(ExemptionSet::default(), ExemptionSet::with), used: ExemptionSet::default() }
    }

    /// Counts a use of `exemption`. Returns false if the plan has turned it off.
    pub(crate) fn apply(&mut self, exemption: Exemption) -> bool {
        assert!(exemption.is_counted(), "an exemption that a step applies must be listed as counted");
        let is_allowed = self.allowed.contains(exemption);
        if is_allowed {
            self.used = self.used.with(exemption);
        }
        is_allowed
    }
}
