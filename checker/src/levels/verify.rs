//! Verifies the evidence for weaker levels: witness orders that respect program order, and the operations that refute a
//! level. This module maps each level to its definition; the definitions are part of the certificate verifier.

use super::{Ladder, Level};
use crate::certificate::{CertificateError, HistoryVerifier, RequiredWrites, verify_sessions};
use crate::history::{History, OperationId};
use crate::model::rules::Rules;
use crate::options::Options;
use crate::report::Verdict;

/// Verifies each level's evidence independently of the code that found it. Returns the number of levels verified.
///
/// Evidence is skipped, neither counted nor rejected, if it has too many operations to try every order or concerns text
/// keys.
pub fn verify(history: &History, ladder: &Ladder, options: &Options) -> Result<usize, (Level, CertificateError)> {
    let rules = Rules { includes_eventual_reads: true, ..options.rules() };
    let by_key = history.by_key();
    let record = HistoryVerifier::new(history, &by_key, options.model, &rules);
    let holds = |report: &super::LevelReport| match (&report.witness, report.verdict) {
        (Some(order), _) => {
            let per_key = report.level != Level::Sequential;
            verify_sessions(history, options.model, &rules, order, per_key).map(|()| true)
        }
        (None, Verdict::Violation) => refute(&record, report.level, &report.operations),
        (None, _) => Ok(false),
    };
    let verified = ladder.levels.iter().map(|report| match holds(report) {
        Ok(is_verified) => Ok(usize::from(is_verified)),
        Err(refusal) => Err((report.level, refusal)),
    });
    verified.sum()
}

/// Verifies that `calls` refute `level`. Returns false if that cannot be decided.
fn refute(record: &HistoryVerifier<'_>, level: Level, calls: &[OperationId]) -> Result<bool, CertificateError> {
    // Linearizability has its own per-key certificates.
    if level == Level::Linearizable {
        return Ok(false);
    }
    record.check_operations_exist(calls)?;
    let is_refuted = record.has_thin_air_read(calls)
        || match level {
            Level::Linearizable => unreachable!("handled above"),
            Level::Sequential => {
                record.misses_required_write(calls, RequiredWrites::CausalPast) || record.has_order_cycle(calls)
            }
            Level::CausalConvergence => {
                record.misses_required_write(calls, RequiredWrites::CausalPast) || record.has_order_cycle(calls)
            }
            Level::Causal => record.misses_required_write(calls, RequiredWrites::CausalPast),
            Level::PerKeySequential => false,
            Level::ReadYourWrites => record.misses_required_write(calls, RequiredWrites::ReadYourWrites),
            Level::MonotonicReads => record.misses_required_write(calls, RequiredWrites::MonotonicReads),
            Level::MonotonicWrites => record.misses_required_write(calls, RequiredWrites::MonotonicWrites),
            Level::WritesFollowReads => record.misses_required_write(calls, RequiredWrites::WritesFollowReads),
            Level::NoThinAir => record.has_wrong_final_state(calls),
        };
    if is_refuted {
        return Ok(true);
    }
    if matches!(level, Level::Sequential | Level::PerKeySequential) {
        return match record.has_no_order(calls, level == Level::PerKeySequential) {
            Some(true) => Ok(true),
            Some(false) => Err(CertificateError::Orderable),
            None => Ok(false),
        };
    }
    if record.has_texts() { Ok(false) } else { Err(CertificateError::NotRecorded(level.name())) }
}
