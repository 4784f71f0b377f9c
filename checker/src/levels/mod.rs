//! Checkers for consistency levels weaker than linearizability.
//!
//! The hierarchy is: linearizable > sequential > causal convergence > causal > the four session guarantees > no
//! thin-air reads.
//!
//! Linearizability, per-key sequential consistency (weaker than sequential, incomparable with causal) and read
//! [`staleness`] are checked per key. The other levels are checked over the whole history, from session order and the
//! reads-from relation. If a result could come from more than one write, the checker searches for a single order, and
//! levels that need more information are unknown. One table says which levels are [`defined`] for which data type.
//! Convergence and lost writes are checked from final replica dumps ([`eventual`]) or from final reads.

mod by_search;
mod causal;
mod check;
mod convergence;
pub mod eventual;
mod final_reads;
mod inclusion;
mod observed_writes;
mod origin;
mod per_key;
mod real_time;
mod relation;
mod sequential;
mod session;
pub mod staleness;
mod subset_sums;
mod table;
mod topological;
mod verify;

use std::fmt::Write;

use crate::explain::timeline::timeline;
use crate::format::write::{push_json_operation, push_quoted};
use crate::history::{History, OperationId};
use crate::options::Options;
use crate::report::{Report, Verdict};
use check::LevelChecker;
pub(crate) use convergence::count_final_values;
pub use staleness::Staleness;
pub use table::{CheckMethod, Object, Undefined, defined};
pub use verify::verify;

/// A consistency level for a whole history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// A total order that respects real time explains every result.
    Linearizable,
    /// A total order that respects each client's program order explains every result.
    Sequential,
    /// Causal, and all clients agree on the order of each key's writes (CCv).
    CausalConvergence,
    /// Every result reflects all the writes that causally precede it (CC).
    Causal,
    /// Each key has a total order that respects each client's program order (coherence).
    PerKeySequential,
    /// A client sees its own writes.
    ReadYourWrites,
    /// A client never reads an older value than one it has already read.
    MonotonicReads,
    /// A client's writes become visible in the order it issued them.
    MonotonicWrites,
    /// A write is visible only together with the writes that its client had read before.
    WritesFollowReads,
    /// Eventual consistency: every value read was written, and the final reads of a key agree and lose no write.
    NoThinAir,
}

impl Level {
    /// All levels, strongest first.
    pub const ALL: [Level; 10] = [
        Level::Linearizable,
        Level::Sequential,
        Level::CausalConvergence,
        Level::Causal,
        Level::PerKeySequential,
        Level::ReadYourWrites,
        Level::MonotonicReads,
        Level::MonotonicWrites,
        Level::WritesFollowReads,
        Level::NoThinAir,
    ];

    /// Returns the name used in output.
    pub fn name(self) -> &'static str {
        match self {
            Level::Linearizable => "linearizable",
            Level::Sequential => "sequential",
            Level::CausalConvergence => "causal-convergence",
            Level::Causal => "causal",
            Level::PerKeySequential => "per-key-sequential",
            Level::ReadYourWrites => "read-your-writes",
            Level::MonotonicReads => "monotonic-reads",
            Level::MonotonicWrites => "monotonic-writes",
            Level::WritesFollowReads => "writes-follow-reads",
            Level::NoThinAir => "eventual",
        }
    }

    /// Parses a level name. `session` maps to one of the four session guarantees; asking for any of them checks all
    /// four.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "session" => Some(Level::WritesFollowReads),
            "ccv" => Some(Level::CausalConvergence),
            "coherence" => Some(Level::PerKeySequential),
            other => Level::ALL.into_iter().find(|level| level.name() == other),
        }
    }

    fn is_session(self) -> bool {
        matches!(
            self,
            Level::ReadYourWrites | Level::MonotonicReads | Level::MonotonicWrites | Level::WritesFollowReads
        )
    }
}

/// The result for one level.
#[derive(Clone, Debug)]
pub struct LevelReport {
    /// The level checked.
    pub level: Level,
    /// Whether the level holds.
    pub verdict: Verdict,
    /// The explanation of a violation or of an unknown verdict.
    pub words: String,
    /// The operations that demonstrate a violation.
    pub operations: Vec<OperationId>,
    /// A witness order, if one was constructed: across all keys, or key by key.
    pub witness: Option<Vec<OperationId>>,
}

impl LevelReport {
    fn ok(level: Level) -> Self {
        LevelReport { level, verdict: Verdict::Ok, words: String::new(), operations: Vec::new(), witness: None }
    }

    fn unknown(level: Level, reason: &str) -> Self {
        LevelReport {
            level,
            verdict: Verdict::Unknown,
            words: reason.to_string(),
            operations: Vec::new(),
            witness: None,
        }
    }

    fn violation(level: Level, violation: LevelViolation) -> Self {
        LevelReport {
            level,
            verdict: Verdict::Violation,
            words: violation.description,
            operations: violation.operations,
            witness: None,
        }
    }
}

/// A violation of a level: its description and the operations that demonstrate it.
#[derive(Clone, Debug)]
pub(crate) struct LevelViolation {
    pub(crate) description: String,
    pub(crate) operations: Vec<OperationId>,
}

/// The reason a level was not shown to hold.
#[derive(Clone, Debug)]
pub(crate) enum LevelFailure {
    /// The level is violated.
    Violation(LevelViolation),
    /// The check was inconclusive, for this reason.
    Unknown(&'static str),
}

/// Maximum states explored in a search for an order across keys, regardless of the budget.
const STATES_MAX: u64 = 2_000_000;

/// The results for the consistency levels of one history, strongest first.
#[derive(Clone, Debug)]
pub struct Ladder {
    /// The results for the requested levels, strongest first.
    pub levels: Vec<LevelReport>,
    /// Read staleness, aggregated over all keys.
    pub staleness: Option<Staleness>,
}

impl Ladder {
    /// Returns the verdict for a level. For a session guarantee, returns the worst verdict of all four.
    pub fn verdict(&self, asked: Level) -> Verdict {
        let wanted = |report: &&LevelReport| report.level == asked || asked.is_session() && report.level.is_session();
        self.levels.iter().filter(wanted).map(|report| report.verdict).max().unwrap_or(Verdict::Unknown)
    }

    /// Returns the strongest level that holds. The session guarantees are mutually incomparable.
    pub fn strongest(&self) -> Option<Level> {
        self.levels.iter().find(|report| report.verdict == Verdict::Ok).map(|report| report.level)
    }

    /// Returns the strongest level that is violated.
    pub fn first_broken(&self) -> Option<&LevelReport> {
        self.levels.iter().find(|report| report.verdict == Verdict::Violation)
    }

    /// Makes those of `levels` that hold unknown, because their check has gaps.
    pub(crate) fn withhold(&mut self, levels: &[Level]) {
        for report in self.levels.iter_mut().filter(|report| report.verdict == Verdict::Ok) {
            if levels.contains(&report.level) {
                *report = LevelReport::unknown(report.level, INCOMPLETE);
            }
        }
    }

    pub(crate) fn text(&self, history: &History) -> String {
        let mut text = String::from("levels\n");
        let mut drawn: &[OperationId] = &[];
        for report in &self.levels {
            let explanation = if report.words.is_empty() { String::new() } else { format!("  {}", report.words) };
            let line = format!("  {:<20} {:<9}{explanation}", report.level.name(), report.verdict.name());
            let _ = writeln!(text, "{}", line.trim_end());
            // A linearizability violation already has its own timeline, and consecutive levels can share one.
            if report.level == Level::Linearizable {
                drawn = &report.operations;
            } else if report.verdict == Verdict::Violation && drawn != report.operations {
                drawn = &report.operations;
                for line in timeline(history, &drawn[..drawn.len().min(MAX_TIMELINE_OPERATIONS)]).lines() {
                    let _ = writeln!(text, "      {line}");
                }
            }
        }
        if let Some(staleness) = &self.staleness {
            text.push_str(&staleness.text(history));
        }
        text
    }

    pub(crate) fn json(&self, history: &History) -> String {
        let mut json = String::from("{\"strongest\":");
        match self.strongest() {
            Some(level) => push_quoted(level.name(), &mut json),
            None => json.push_str("null"),
        }
        json.push_str(",\"each\":[");
        for (at, report) in self.levels.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            let (level, verdict) = (report.level.name(), report.verdict.name());
            let _ = write!(json, "{comma}{{\"level\":\"{level}\",\"verdict\":\"{verdict}\",\"words\":");
            push_quoted(&report.words, &mut json);
            json.push_str(",\"operations\":[");
            for (at, id) in report.operations.iter().take(100).enumerate() {
                if at > 0 {
                    json.push(',');
                }
                push_json_operation(history, *id, &mut json);
            }
            json.push_str("]}");
        }
        json.push(']');
        if let Some(staleness) = &self.staleness {
            json.push_str(",\"staleness\":");
            json.push_str(&staleness.json());
        }
        json.push('}');
        json
    }
}

/// The explanation of a level that is unknown because the check has gaps.
const INCOMPLETE: &str = "no violation was found, but the check is incomplete";

/// Maximum number of operations in one level's timeline.
const MAX_TIMELINE_OPERATIONS: usize = 12;

/// Checks one level, or all four session guarantees if it is one of them. The level must be [`defined`] for the
/// history's data types.
pub fn check_level(history: &History, report: &Report, options: &Options, level: Level) -> Ladder {
    let checker = LevelChecker::new(history, report, options);
    let wanted = |other: &Level| *other == level || level.is_session() && other.is_session();
    Ladder {
        levels: checker.defined_levels().filter(wanted).map(|level| checker.check_level(level)).collect(),
        staleness: None,
    }
}

/// Checks every level that is defined for the history's data types.
pub fn ladder(history: &History, report: &Report, options: &Options) -> Ladder {
    let checker = LevelChecker::new(history, report, options);
    let levels = checker.defined_levels().map(|level| checker.check_level(level)).collect();
    let staleness = checker.has_registers().then(|| staleness::measure(history, options));
    Ladder { levels, staleness }
}

/// Returns the linearizability verdict with the reads at eventual levels included, and a read of a value that no
/// operation produced, if there is one.
pub(crate) fn check_weak_reads(
    history: &History,
    report: &Report,
    options: &Options,
) -> (Verdict, Option<LevelViolation>) {
    let checker = LevelChecker::new(history, report, options);
    let verdict = checker.complete_report().verdict;
    match (verdict != Verdict::Ok).then(|| checker.check_thin_air()) {
        Some(Err(LevelFailure::Violation(violation))) => (Verdict::Violation, Some(violation)),
        Some(Ok(()) | Err(LevelFailure::Unknown(_))) | None => (verdict, None),
    }
}

fn linearizable(history: &History, report: &Report) -> LevelReport {
    let level = Level::Linearizable;
    match (report.verdict, report.first_violation(history)) {
        (Verdict::Ok, _) => LevelReport::ok(level),
        (Verdict::Violation, Some(violation)) => {
            let (description, operations) = (violation.words.clone(), violation.operations.clone());
            LevelReport::violation(level, LevelViolation { description, operations })
        }
        (Verdict::Unknown, _) if !report.unchecked.is_empty() => LevelReport::unknown(level, INCOMPLETE),
        (Verdict::Violation, None) | (Verdict::Unknown, _) => LevelReport::unknown(level, "the budget ran out"),
    }
}
