//! What a judge answers: verdicts, what they rest on, and what they cost.

use crate::Value;
use crate::history::{History, KeyId, NEVER, OperationId};
use crate::model::ModelKind;
use crate::model::rules::Identity;

/// The answer, for one key or for a whole history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Some order explains every answer.
    Ok,
    /// The budget ended before an answer was found.
    Unknown,
    /// No order explains every answer.
    Violation,
}

impl Verdict {
    /// The word used in output.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Unknown => "unknown",
            Verdict::Violation => "violation",
        }
    }

    /// The exit code of the command line: 0, 1 or 3.
    pub fn exit_code(self) -> u8 {
        match self {
            Verdict::Ok => 0,
            Verdict::Violation => 1,
            Verdict::Unknown => 3,
        }
    }
}

/// One row for each kind of violation: what it means, its name here, and the word used in output.
macro_rules! anomalies {
    ($(#[doc = $meaning:literal] $name:ident $word:literal,)*) => {
        /// What kind of violation it is.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Anomaly {
            $(#[doc = $meaning] $name,)*
        }

        impl Anomaly {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The word used in output.
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $word,)* }
            }

            /// What it means, in one sentence.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => $meaning.trim_start(),)* }
            }
        }
    };
}

anomalies! {
    /// An answer shows a value that nobody wrote.
    NeverWritten "never-written",
    /// An answer shows a value whose only write definitely failed.
    AbortedRead "aborted-read",
    /// Two compare-and-sets both replaced the same write.
    SwappedTwice "swapped-twice",
    /// Compare-and-sets that only stand on each other.
    SwapCycle "swap-cycle",
    /// An operation was over before one began that must come first.
    Torn "torn",
    /// Two groups of operations must each come before the other.
    Overlap "overlap",
    /// A read lacks an element that was surely there.
    Missing "missing",
    /// Two reads of which each lacks an element of the other.
    Incomparable "incomparable",
    /// An element that was put in once was taken twice.
    TakenTwice "taken-twice",
    /// A queue gave the later of two elements first.
    OutOfOrder "out-of-order",
    /// A queue was found empty while an element was inside.
    NotEmpty "not-empty",
    /// A read shows what no sum of the amounts added can be.
    Sum "sum",
    /// What was acknowledged to have gone in never came out, or is in no later read.
    Lost "lost",
    /// An element that was known is missing from a read, and there later.
    Stale "stale",
    /// A read lists an element twice.
    ShownTwice "shown-twice",
    /// An id was given out twice.
    GivenTwice "given-twice",
    /// An offset of a log holds two messages.
    OffsetTwice "offset-twice",
    /// A message stands at two offsets.
    Duplicate "duplicate",
    /// A version is older than one that was known before.
    VersionBack "version-back",
    /// Two held a lock at once.
    HeldTwice "held-twice",
    /// A lock was given back by who did not hold it.
    NotHeld "not-held",
    /// A later token of a fenced lock is not greater.
    TokenBack "token-back",
    /// A search tried every order.
    NoOrder "no-order",
}

/// A key that no order explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key.
    pub key: KeyId,
    /// What kind of violation.
    pub anomaly: Anomaly,
    /// Operations that cannot be ordered, the telling ones first. From the near-linear judge they are few and all
    /// needed; from a search they are those that it had before it gave up, until minimised.
    pub operations: Vec<OperationId>,
    /// The elements that it is about, where no other of the set or queue plays a part; none where all do.
    pub about: Vec<Value>,
    /// The same in one sentence.
    pub words: String,
}

/// Why a key stayed unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// Which budget ended.
    pub budget: &'static str,
    /// Everything that returned up to this time has an order.
    pub proven_until: i64,
    /// Operations that were open where the search got stuck.
    pub window: Vec<OperationId>,
}

impl Blocked {
    /// The same in words.
    pub(crate) fn why(&self) -> &'static str {
        match self.budget {
            "states" => "it had looked at all the states that it may",
            "memory" => "it had taken all the memory that it may",
            "time" => "its time was over",
            "a signal" => "a signal ended it",
            other => other,
        }
    }
}

/// How a key was judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// Every answer named its write: near-linear.
    Zones,
    /// Conditions under which such an object has an order: near-linear.
    Direct,
    /// A search over orders.
    Search,
}

impl Method {
    /// The word used in output.
    pub fn name(self) -> &'static str {
        match self {
            Method::Zones => "zones",
            Method::Direct => "direct",
            Method::Search => "search",
        }
    }
}

/// What was found out about one key.
#[derive(Clone, Debug)]
pub struct KeyReport {
    /// The key.
    pub key: KeyId,
    /// How many operations it has.
    pub operations: usize,
    /// Which object it was judged as.
    pub model: ModelKind,
    /// The answer.
    pub verdict: Verdict,
    /// How it was found.
    pub method: Method,
    /// Why a search had to decide where there is a direct method for the object.
    pub premise: Option<&'static str>,
    /// What a reader should know beside the verdict: counts, and what was not judged.
    pub told: Vec<String>,
    /// How answers were tied to writes.
    pub identity: Identity,
    /// States that a search looked at.
    pub states: u64,
    /// One order that explains every answer, if asked for and found.
    pub witness: Option<Vec<OperationId>>,
    /// Why no order explains every answer.
    pub violation: Option<Violation>,
    /// Why there is no answer.
    pub blocked: Option<Blocked>,
}

/// What was found out about a history.
#[derive(Clone, Debug)]
pub struct Report {
    /// The worst verdict of all keys.
    pub verdict: Verdict,
    /// One report per key, in order of key.
    pub keys: Vec<KeyReport>,
    /// How many operations were judged.
    pub operations: usize,
}

impl Report {
    /// The violations, in order of key.
    pub fn violations(&self) -> impl Iterator<Item = &Violation> {
        self.keys.iter().filter_map(|key| key.violation.as_ref())
    }

    /// The violations, earliest last return first.
    pub fn violations_by_time(&self, history: &History) -> Vec<&Violation> {
        let end = |violation: &&Violation| {
            let ends = violation.operations.iter().map(|id| history.operation(*id).end());
            (ends.filter(|end| *end != NEVER).max(), violation.key)
        };
        let mut violations: Vec<&Violation> = self.violations().collect();
        violations.sort_by_key(end);
        violations
    }

    /// The first violation by time of its last return: what a reader wants to see first.
    pub fn first_violation(&self, history: &History) -> Option<&Violation> {
        let end = |violation: &Violation| {
            violation.operations.iter().map(|id| history.operation(*id).end()).filter(|end| *end < i64::MAX).max()
        };
        self.violations().min_by_key(|violation| (end(violation), violation.key))
    }
}

/// A violation in operations: what, and which.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub(crate) anomaly: Anomaly,
    /// The smallest set that shows it, in the order in which words want it.
    pub(crate) operations: Vec<OperationId>,
}
