//! Verifies the evidence for weaker levels: witness orders that respect program order, and the operations that refute a
//! level. This module maps each level to its definition; the definitions are part of the certificate verifier.

use super::{Ladder, Level};
use crate::certificate::{Due, Record, Refusal, verify_sessions};
use crate::history::{History, OperationId};
use crate::model::rules::Rules;
use crate::options::Options;
use crate::report::Verdict;

/// Verifies each level's evidence independently of the code that found it. Returns the number of levels verified.
///
/// Evidence is skipped, neither counted nor rejected, if it has too many operations to try every order or concerns text
/// keys.
pub fn verify(history: &History, ladder: &Ladder, options: &Options) -> Result<usize, (Level, Refusal)> {
    let rules = Rules { eventual_too: true, ..options.rules() };
    let by_key = history.by_key();
    let record = Record::new(history, &by_key, options.model, &rules);
    let holds = |report: &super::LevelReport| match (&report.witness, report.verdict) {
        (Some(order), _) => {
            let per_key = report.level != Level::Sequential;
            verify_sessions(history, options.model, &rules, order, per_key).map(|()| true)
        }
        (None, Verdict::Violation) => refute(&record, report.level, &report.operations),
        (None, _) => Ok(false),
    };
    let verified = ladder.levels.iter().map(|report| match holds(report) {
        Ok(held) => Ok(usize::from(held)),
        Err(refusal) => Err((report.level, refusal)),
    });
    verified.sum()
}

/// Verifies that `calls` refute `level`. Returns false if that cannot be decided.
fn refute(record: &Record<'_>, level: Level, calls: &[OperationId]) -> Result<bool, Refusal> {
    // Linearizability has its own per-key certificates.
    if level == Level::Linearizable {
        return Ok(false);
    }
    record.are_known(calls)?;
    let is_shown = record.shows_thin_air(calls)
        || match level {
            Level::Linearizable => unreachable!("handled above"),
            Level::Sequential => record.misses(calls, Due::Past) || record.disagrees(calls),
            Level::CausalConvergence => record.misses(calls, Due::Past) || record.disagrees(calls),
            Level::Causal => record.misses(calls, Due::Past),
            Level::PerKeySequential => false,
            Level::ReadYourWrites => record.misses(calls, Due::Own),
            Level::MonotonicReads => record.misses(calls, Due::Read),
            Level::MonotonicWrites => record.misses(calls, Due::Earlier),
            Level::WritesFollowReads => record.misses(calls, Due::Followed),
            Level::NoThinAir => record.ends_wrong(calls),
        };
    if is_shown {
        return Ok(true);
    }
    if matches!(level, Level::Sequential | Level::PerKeySequential) {
        return match record.has_no_order(calls, level == Level::PerKeySequential) {
            Some(true) => Ok(true),
            Some(false) => Err(Refusal::Orderable),
            None => Ok(false),
        };
    }
    if record.has_texts() { Ok(false) } else { Err(Refusal::NotRecorded(level.name())) }
}
