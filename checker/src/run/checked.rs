//! What was judged and what was found, for whoever draws it.

use crate::history::{History, KeyId, OperationId};
use crate::levels::Ladder;
use crate::report::{KeyReport, Report, Verdict};
use crate::run::criterion::Asked;
use crate::txn::{self, TxnReport};

/// A judged history with its findings.
#[derive(Debug, Default)]
pub struct Judged {
    /// What was judged.
    pub history: History,
    /// What each key came to. Transactions span keys, so that they have none.
    pub keys: Vec<KeyReport>,
    /// What breaks the promise that was asked for, the earliest first.
    pub findings: Vec<Finding>,
}

/// Something that is wrong, and what shows it.
#[derive(Clone, Debug)]
pub struct Finding {
    /// Its name in output: an anomaly, or a level that does not hold.
    pub name: String,
    /// The key that it is about, if it is one.
    pub key: Option<KeyId>,
    /// What happened, in one sentence.
    pub words: String,
    /// The operations that show it.
    pub operations: Vec<OperationId>,
}

impl Judged {
    /// What was found out about calls. Whoever asks for a weaker level reads about that one.
    pub(super) fn of_calls(history: &History, report: &Report, ladder: Option<&Ladder>, asked: Asked) -> Self {
        let violations = report.violations_by_time(history).into_iter().map(|violation| Finding {
            name: violation.anomaly.name().to_string(),
            key: Some(violation.key),
            words: violation.words.clone(),
            operations: violation.operations.clone(),
        });
        let levels = ladder.map(|ladder| &ladder.levels[..]).unwrap_or_default().iter();
        let broken = levels.filter(|level| level.verdict == Verdict::Violation).map(|level| Finding {
            name: level.level.name().to_string(),
            key: None,
            words: level.words.clone(),
            operations: level.operations.clone(),
        });
        let findings = match asked {
            Asked::Weaker(_) => broken.collect(),
            Asked::Linearizable | Asked::Strongest | Asked::Isolation(_) => violations.chain(broken).collect(),
        };
        Judged { history: History::new(), keys: report.keys.clone(), findings }
    }

    /// What was found out about transactions at one level.
    pub(super) fn of_transactions(report: &TxnReport, level: txn::Level) -> Self {
        let findings = report.against(level).map(|finding| Finding {
            name: finding.anomaly.name(),
            key: None,
            words: finding.words.clone(),
            operations: finding.operations.clone(),
        });
        Judged { findings: findings.collect(), ..Judged::default() }
    }
}

#[cfg(test)]
mod tests {
    use crate::levels::Level;
    use crate::{Asked, FileVerdict, RunOptions, Source, run};

    fn judged(asked: Asked, keep: bool) -> FileVerdict {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/histories/stale-read.jsonl");
        let options = RunOptions { asked, keep, ..RunOptions::default() };
        run(&[Source::from_argument(file)], &options, &|_| {}).files.remove(0).outcome.expect("it can be judged")
    }

    #[test]
    fn who_draws_a_history_is_given_all_of_it_with_what_is_wrong() {
        assert!(judged(Asked::Linearizable, false).judged.is_none(), "only when asked");
        let found = judged(Asked::Linearizable, true).judged.expect("asked");
        let [finding] = &found.findings[..] else { panic!("{:?}", found.findings) };
        assert_eq!((found.history.len(), found.keys.len(), finding.operations.len()), (3, 1, 3));
        assert_eq!((finding.name.as_str(), finding.key), ("overlap", Some(found.keys[0].key)));
        let weaker = judged(Asked::Weaker(Level::Causal), true).judged.expect("asked");
        assert!(weaker.findings.iter().all(|finding| finding.name != "overlap"), "{:?}", weaker.findings);
    }
}
