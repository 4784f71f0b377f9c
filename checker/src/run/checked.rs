//! A checked history and its findings, for visualization.

use crate::history::{History, KeyId, OperationId};
use crate::levels::Ladder;
use crate::report::{KeyReport, Report, Verdict};
use crate::run::criterion::RequestedLevel;
use crate::txn::{self, Assessment};

/// A checked history with its findings.
#[derive(Debug, Default)]
pub struct CheckedHistory {
    /// The history that was checked.
    pub history: History,
    /// The result for each key. Empty for transactions, which span keys.
    pub keys: Vec<KeyReport>,
    /// The violations of the requested consistency level, earliest first.
    pub findings: Vec<Finding>,
}

/// A violation and its evidence.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The name shown in output: an anomaly, or a violated consistency level.
    pub name: String,
    /// The affected key, if the finding concerns a single key.
    pub key: Option<KeyId>,
    /// A one-sentence description.
    pub words: String,
    /// The operations that demonstrate the violation.
    pub operations: Vec<OperationId>,
}

impl CheckedHistory {
    /// Collects the findings for non-transactional operations. If a weaker level was requested, only level violations
    /// are included.
    pub(super) fn from_operations(
        history: &History,
        report: &Report,
        ladder: Option<&Ladder>,
        asked: RequestedLevel,
    ) -> Self {
        let violations = report.violations_by_time(history).into_iter().map(|violation| Finding {
            name: violation.anomaly.name().to_string(),
            key: Some(violation.key),
            words: violation.words.clone(),
            operations: violation.operations.clone(),
        });
        let levels = ladder.map_or_default(|ladder| &ladder.levels[..]).iter();
        let violated = levels.filter(|level| level.verdict == Verdict::Violation).map(|level| Finding {
            name: level.level.name().to_string(),
            key: None,
            words: level.words.clone(),
            operations: level.operations.clone(),
        });
        let findings = match asked {
            RequestedLevel::Weaker(_) => violated.collect(),
            RequestedLevel::Linearizable | RequestedLevel::Strongest | RequestedLevel::Isolation(_) => {
                violations.chain(violated).collect()
            }
        };
        CheckedHistory { history: History::new(), keys: report.keys.clone(), findings }
    }

    /// Collects the findings for transactions at one isolation level.
    pub(super) fn from_transactions(assessment: &Assessment, level: txn::Level) -> Self {
        let findings = assessment.against(level).into_iter().map(|finding| Finding {
            name: finding.anomaly.name(),
            key: None,
            words: finding.words.clone(),
            operations: finding.distinct_operations(),
        });
        let no_order = assessment.no_order(level).map(|violation| Finding {
            name: violation.anomaly.name().to_string(),
            key: None,
            words: violation.words.clone(),
            operations: violation.operations.clone(),
        });
        CheckedHistory { findings: findings.chain(no_order).collect(), ..CheckedHistory::default() }
    }
}

#[cfg(test)]
mod tests {
    use crate::levels::Level;
    use crate::{FileVerdict, RequestedLevel, RunOptions, Source, run};

    fn check_stale_read(asked: RequestedLevel, keep: bool) -> FileVerdict {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/histories/stale-read.jsonl");
        let options = RunOptions { asked, keep, ..RunOptions::default() };
        run(&[Source::from_argument(file)], &options, &|_| {})
            .files
            .remove(0)
            .outcome
            .expect("the history can be checked")
    }

    #[test]
    fn keep_option_returns_history_and_findings() {
        assert!(
            check_stale_read(RequestedLevel::Linearizable, false).judged.is_none(),
            "the history is kept only on request"
        );
        let found = check_stale_read(RequestedLevel::Linearizable, true).judged.expect("`keep` was set");
        let [finding] = &found.findings[..] else { panic!("{:?}", found.findings) };
        assert_eq!((found.history.len(), found.keys.len(), finding.operations.len()), (3, 1, 3));
        assert_eq!((finding.name.as_str(), finding.key), ("overlap", Some(found.keys[0].key)));
        let weaker = check_stale_read(RequestedLevel::Weaker(Level::Causal), true).judged.expect("`keep` was set");
        assert!(weaker.findings.iter().all(|finding| finding.name != "overlap"), "{:?}", weaker.findings);
    }
}
