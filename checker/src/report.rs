//! The results of a check: verdicts, their certificates, and their cost.

use crate::Value;
use crate::history::{History, KeyId, NEVER, OperationId};
use crate::model::ModelKind;
use crate::model::rules::Identity;

/// The verdict on one key or on a whole history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Some order of the operations explains every result.
    Ok,
    /// No verdict was reached, for example because the budget was exhausted.
    Unknown,
    /// No order of the operations explains every result.
    Violation,
}

impl Verdict {
    /// Returns the name used in output.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Unknown => "unknown",
            Verdict::Violation => "violation",
        }
    }

    /// Returns the command-line exit code: 0, 1 or 3.
    pub fn exit_code(self) -> u8 {
        match self {
            Verdict::Ok => 0,
            Verdict::Violation => 1,
            Verdict::Unknown => 3,
        }
    }
}

/// Defines `Anomaly`. Each row has a one-line description, the variant, and the name used in output.
macro_rules! anomalies {
    ($(#[doc = $meaning:literal] $name:ident $word:literal,)*) => {
        /// The kind of a violation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Anomaly {
            $(#[doc = $meaning] $name,)*
        }

        impl Anomaly {
            /// All anomalies.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Returns the name used in output.
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $word,)* }
            }

            /// Returns a one-sentence description of the anomaly.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => $meaning.trim_start(),)* }
            }
        }
    };
}

anomalies! {
    /// An operation observed a value that was never written.
    NeverWritten "never-written",
    /// An operation observed a value whose only write definitely failed.
    AbortedRead "aborted-read",
    /// Two compare-and-sets both replaced the same write.
    SwappedTwice "swapped-twice",
    /// Compare-and-sets depend on each other in a cycle.
    SwapCycle "swap-cycle",
    /// An operation ended before the start of one that must precede it.
    Torn "torn",
    /// Two groups of operations must each precede the other.
    Overlap "overlap",
    /// A read is missing an element that must have been present.
    Missing "missing",
    /// Two reads are each missing an element that the other contains.
    Incomparable "incomparable",
    /// An element that was enqueued once was dequeued twice.
    TakenTwice "taken-twice",
    /// A queue returned the later of two elements first.
    OutOfOrder "out-of-order",
    /// A queue was reported empty while it held an element.
    NotEmpty "not-empty",
    /// A read returned a value that is not a possible sum of the amounts added.
    Sum "sum",
    /// An acknowledged element was never dequeued, or appears in no later read.
    Lost "lost",
    /// A known element is missing from a read but appears in a later one.
    Stale "stale",
    /// A read lists an element twice.
    ShownTwice "shown-twice",
    /// The same ID was issued twice.
    GivenTwice "given-twice",
    /// One offset of a log holds two different messages.
    OffsetTwice "offset-twice",
    /// One message appears at two offsets.
    Duplicate "duplicate",
    /// A version is older than one that was observed earlier.
    VersionBack "version-back",
    /// Two writes were acknowledged with the same version.
    VersionTwice "version-twice",
    /// Two clients held a lock at the same time.
    HeldTwice "held-twice",
    /// A lock was released by a client that did not hold it.
    NotHeld "not-held",
    /// A fencing token is not greater than an earlier one.
    TokenBack "token-back",
    /// An exhaustive search found no valid order.
    NoOrder "no-order",
}

/// A violation on one key: no order of its operations explains every result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key.
    pub key: KeyId,
    /// The kind of violation.
    pub anomaly: Anomaly,
    /// The counterexample, with the most relevant operations first. A near-linear method reports only a few, all
    /// necessary. A search reports all operations up to the point where it failed, unless the result is minimized.
    pub operations: Vec<OperationId>,
    /// The set or queue elements that the violation is restricted to. Empty if all elements matter.
    pub about: Vec<Value>,
    /// A one-sentence explanation.
    pub words: String,
}

/// The reason a key's verdict is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// The budget that was exhausted (`states`, `memory` or `time`), or another reason why the check stopped.
    pub budget: &'static str,
    /// The operations that returned up to this time have a valid order.
    pub proven_until: i64,
    /// The operations that were open when the search stopped.
    pub window: Vec<OperationId>,
}

impl Blocked {
    /// Returns the reason as text for the report.
    pub(crate) fn reason_text(&self) -> &'static str {
        match self.budget {
            "states" => "the state budget was exhausted",
            "memory" => "the memory budget was exhausted",
            "time" => "the time limit was reached",
            "a signal" => "interrupted by a signal",
            "a call that the model does not know" => "an operation is not supported by the model",
            other => other,
        }
    }
}

/// The algorithm that decided a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// The zones algorithm, which applies when every read is attributed to one write. Near-linear.
    Zones,
    /// Model-specific conditions for the existence of a valid order. Near-linear.
    Direct,
    /// A search over orders of the operations.
    Search,
}

impl Method {
    /// Returns the name used in output.
    pub fn name(self) -> &'static str {
        match self {
            Method::Zones => "zones",
            Method::Direct => "direct",
            Method::Search => "search",
        }
    }
}

/// The result for one key.
#[derive(Clone, Debug)]
pub struct KeyReport {
    /// The key.
    pub key: KeyId,
    /// Number of operations on the key.
    pub operations: usize,
    /// The model that the key was checked against.
    pub model: ModelKind,
    /// The verdict.
    pub verdict: Verdict,
    /// The algorithm that produced the verdict.
    pub method: Method,
    /// The failed precondition that made a search necessary although the model has a direct method.
    pub premise: Option<&'static str>,
    /// Notes that accompany the verdict: counts, and anything that was not checked.
    pub told: Vec<String>,
    /// How results were attributed to writes.
    pub identity: Identity,
    /// Number of states that the search explored.
    pub states: u64,
    /// An order that explains every result, if one was requested and found.
    pub witness: Option<Vec<OperationId>>,
    /// The counterexample, if the verdict is a violation.
    pub violation: Option<Violation>,
    /// The reason, if the verdict is unknown.
    pub blocked: Option<Blocked>,
}

/// The result for a whole history.
#[derive(Clone, Debug)]
pub struct Report {
    /// The worst verdict of all keys. It is unknown instead of ok if something is `unchecked`.
    pub verdict: Verdict,
    /// One report per key, in key order.
    pub keys: Vec<KeyReport>,
    /// Number of operations in the history.
    pub operations: usize,
    /// What the model or an option had to check but could not, in one sentence each. Empty with
    /// [`Options::allow_unchecked`](crate::Options::allow_unchecked).
    pub unchecked: Vec<String>,
}

impl Report {
    /// Returns the violations in key order.
    pub fn violations(&self) -> impl Iterator<Item = &Violation> {
        self.keys.iter().filter_map(|key| key.violation.as_ref())
    }

    /// Returns the violations sorted by the time of their last return.
    pub fn violations_by_time(&self, history: &History) -> Vec<&Violation> {
        let end = |violation: &&Violation| {
            let ends = violation.operations.iter().map(|id| history.operation(*id).end());
            (ends.filter(|end| *end != NEVER).max(), violation.key)
        };
        let mut violations: Vec<&Violation> = self.violations().collect();
        violations.sort_by_key(end);
        violations
    }

    /// Returns the violation with the earliest last return, which is usually the most useful one to read.
    pub fn first_violation(&self, history: &History) -> Option<&Violation> {
        let end = |violation: &Violation| {
            violation.operations.iter().map(|id| history.operation(*id).end()).filter(|end| *end < i64::MAX).max()
        };
        self.violations().min_by_key(|violation| (end(violation), violation.key))
    }
}

/// An anomaly and the operations that exhibit it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub(crate) anomaly: Anomaly,
    /// The smallest set of operations that shows the anomaly, in the order that the explanation expects.
    pub(crate) operations: Vec<OperationId>,
}
