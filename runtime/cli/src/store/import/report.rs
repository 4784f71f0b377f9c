//! The verdict on a finished import, as text or JSON.

use std::time::Duration;

use clap::Args;
use quorate_server::client::text_or_base64;
use serde_json::json;

use super::counters::Changes;
use super::state::State;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit};
use crate::shared::units::{format_duration, grouped};
use crate::store::error_reply::printable;

const SOURCE_CHANGES: &str = "whether the source has evicted or changed keys";
const TARGET_LOSS: &str = "whether the target was flushed meanwhile";
const EXTRA_SIBLINGS: &str = "whether keys of siblings keyspaces have kept an earlier value or a duplicate";

/// The flags that accept a copy which is not known to be complete.
#[derive(Args, Debug, Default)]
pub(super) struct Accepted {
    /// Exit with 0 although some keys cannot be copied
    #[arg(long)]
    skip_incompatible: bool,
    /// Exit with 0 although the source has evicted or changed keys during the import
    #[arg(long)]
    accept_source_changes: bool,
    /// Exit with 0 although a check of the copy was not possible, for example without the source's INFO
    #[arg(long)]
    accept_unchecked: bool,
}

pub(super) struct Report {
    pub(super) state: State,
    /// What has happened to the source since the first attempt began, if it is known.
    pub(super) changes: Option<Changes>,
    /// The questions about the source that stay open without `INFO`.
    pub(super) unchecked: Vec<&'static str>,
}

/// A reason why the copy is not known to be complete.
struct Gap {
    exit: Exit,
    advice: &'static str,
}

impl Report {
    pub(super) fn print(&self, console: &Console, took: Duration, accepted: &Accepted) -> CommandResult {
        self.state.keys.assert_balanced();
        self.warnings().iter().for_each(|warning| console.print_diagnostic("warning", warning));

        let gaps = self.gaps(accepted);
        let text = if console.format == Format::Text { self.text(console, took, &gaps) } else { self.json(took) };
        console.print(&ResultFile::default(), &(text + "\n"))?;
        Ok(exit(&gaps))
    }

    /// Returns the gaps that no flag has accepted, worst first.
    fn gaps(&self, accepted: &Accepted) -> Vec<Gap> {
        let mut gaps = Vec::new();
        if self.state.keys.skipped() > 0 && !accepted.skip_incompatible {
            gaps.push(Gap { exit: Exit::Violation, advice: "--skip-incompatible accepts that" });
        }
        if self.changes.is_some_and(|changes| changes != Changes::default()) && !accepted.accept_source_changes {
            let advice = "the source has changed, which --accept-source-changes accepts";
            gaps.push(Gap { exit: Exit::Violation, advice });
        }
        if self.open_questions().next().is_some() && !accepted.accept_unchecked {
            gaps.push(Gap { exit: Exit::Unknown, advice: "checks are missing, which --accept-unchecked accepts" });
        }
        gaps
    }

    fn warnings(&self) -> Vec<String> {
        let Changes { evicted_keys, writes } = self.changes.unwrap_or_default();
        let mut warnings = Vec::new();
        if evicted_keys > 0 {
            warnings.push(format!(
                "the source has evicted at least {} keys during the import (evicted_keys), and the target may lack \
                 them; raise its maxmemory to prevent that",
                grouped(evicted_keys)
            ));
        }
        if writes > 0 {
            warnings.push(format!(
                "the source has had at least {} writes or deletes during the import, and the target may lack them; \
                 stop its writers, and import again with --overwrite",
                grouped(writes)
            ));
        }
        warnings.extend(self.open_questions().map(|(question, need)| format!("could not check {question}; {need}")));
        warnings
    }

    /// Returns each check that was not possible, with what it needs.
    fn open_questions(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let of_source = self.changes.is_none().then_some(SOURCE_CHANGES).into_iter().chain(self.unchecked.clone());
        let flush = (TARGET_LOSS, "that needs the rights to read and write all keys");
        let siblings = (EXTRA_SIBLINGS, "that needs all replicas, so import again with --overwrite once they are up");
        of_source
            .map(|question| (question, "that needs the source's INFO command"))
            .chain(self.state.sentinel.is_none().then_some(flush))
            .chain((self.state.copied_without_all_replicas > 0).then_some(siblings))
    }

    fn text(&self, console: &Console, took: Duration, gaps: &[Gap]) -> String {
        let (tally, skipped_keys) = (&self.state.keys, &self.state.skipped_keys);
        let keys = skipped_keys.iter().map(|(key, reason)| format!("skipped {}: {reason}", key.escape_ascii()));
        let counts = tally
            .skipped_by_reason()
            .iter()
            .map(|(reason, count)| format!("{} skipped in all: {reason}", grouped(*count)));
        let vanished = (tally.vanished() > 0)
            .then(|| format!("{} vanished: expired, deleted or evicted after the listing", grouped(tally.vanished())));
        let lines: String = keys.chain(counts).chain(vanished).map(|line| printable(&line) + "\n").collect();

        let label = match exit(gaps) {
            Exit::Ok => "OK",
            Exit::Unknown => "UNKNOWN",
            _ => "FAIL",
        };
        let advice: String = gaps.iter().map(|gap| format!("; {}", gap.advice)).collect();
        let (copied, skipped, took) = (grouped(tally.copied()), grouped(tally.skipped()), format_duration(took));
        lines + &console.color_verdict(&format!("{label}  copied {copied} keys in {took}, skipped {skipped}{advice}"))
    }

    fn json(&self, took: Duration) -> String {
        let State { keys: tally, skipped_keys, copied_without_all_replicas, .. } = &self.state;
        let keys = skipped_keys.iter().map(|(key, reason)| json!({"key": text_or_base64(key), "reason": reason}));
        let object = json!({
            "schema": "quorate.import/1", "copied_keys": tally.copied(), "skipped_by_reason": tally.skipped_by_reason(),
            "skipped_keys": keys.collect::<Vec<_>>(), "elapsed_ms": took.as_millis() as u64,
            "keys_without_all_replicas": copied_without_all_replicas, "listed_keys": tally.listed(),
            "vanished_keys": tally.vanished(), "evicted_keys": self.changes.map(|changes| changes.evicted_keys),
            "source_writes": self.changes.map(|changes| changes.writes),
            "unchecked": self.open_questions().map(|(question, _)| question).collect::<Vec<_>>(),
        });
        object.to_string()
    }
}

fn exit(gaps: &[Gap]) -> Exit {
    gaps.first().map_or(Exit::Ok, |gap| gap.exit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::transfer::tally::Outcome;

    type AddGap = fn(&mut Report);

    fn complete() -> Report {
        let mut state = State::default();
        state.sentinel = Some(String::new());
        Report { state, changes: Some(Changes::default()), unchecked: Vec::new() }
    }

    #[test]
    fn only_its_own_flag_accepts_a_gap() {
        let [skipped, changed, unchecked] = [0, 1, 2];
        let cases: [(AddGap, Exit, usize); 7] = [
            (|it| it.state.keys.record(Outcome::Skipped("a hash"), 1), Exit::Violation, skipped),
            (|it| it.changes = Some(Changes { evicted_keys: 1, writes: 0 }), Exit::Violation, changed),
            (|it| it.changes = Some(Changes { evicted_keys: 0, writes: 1 }), Exit::Violation, changed),
            (|it| it.changes = None, Exit::Unknown, unchecked),
            (|it| it.unchecked.push("whether the source's clock is right"), Exit::Unknown, unchecked),
            (|it| it.state.sentinel = None, Exit::Unknown, unchecked),
            (|it| it.state.copied_without_all_replicas = 1, Exit::Unknown, unchecked),
        ];
        assert!(complete().warnings().is_empty() && complete().gaps(&Accepted::default()).is_empty());

        for (at, (add_gap, code, own_flag)) in cases.into_iter().enumerate() {
            let mut report = complete();
            add_gap(&mut report);
            assert_eq!(report.warnings().len(), usize::from(own_flag != skipped), "case {at}");
            for flag in [skipped, changed, unchecked] {
                let accepted = Accepted {
                    skip_incompatible: flag == skipped,
                    accept_source_changes: flag == changed,
                    accept_unchecked: flag == unchecked,
                };
                let expected = if flag == own_flag { Exit::Ok } else { code };
                assert_eq!(exit(&report.gaps(&accepted)), expected, "case {at}, flag {flag}");
            }
        }
    }
}
