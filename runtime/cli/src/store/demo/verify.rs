//! Verifies the history of a demo.
//!
//! Register and chain keys are checked for linearizability. The final reads are part of the history,
//! so a lost acknowledged write is a violation like any other.
//!
//! The lww keys have R + W > N, and get three checks. The final read must be at least as new as every
//! acknowledged write. No read may be older than a version returned before it began. And no read may return a write
//! that an acknowledged write followed in real time; this holds because all nodes share one machine's clock, or know
//! that theirs is wrong.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::path::Path;

use quorate_checker::{
    History, KeyId, Kind, Operation, Options, Outcome, Time, Value, Verdict, check_history, describe, read_jsonl,
};
use quorate_core::types::keyspace::Mode;
use quorate_core::types::version::Version;

use super::keyspaces::Keyspaces;

/// The model against which lww keys are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LwwKeyModel {
    /// The guarantees of lww with R + W > N.
    Lww,
    /// Linearizability.
    Linearizable,
}

/// The result of the verification.
#[derive(Debug)]
pub(super) struct Verification {
    pub(super) verdict: Verdict,
    /// Descriptions of the violations, most severe first.
    pub(super) findings: Vec<String>,
    pub(super) operations: usize,
    pub(super) linearizable_keys: usize,
    pub(super) lww_keys: usize,
    /// The number of acknowledged writes to lww keys that were checked against the final reads.
    pub(super) writes_checked: usize,
}

impl Verification {
    /// Adds violations that were found outside the history.
    pub(super) fn add(&mut self, findings: impl Iterator<Item = String>) {
        let count_before = self.findings.len();
        self.findings.extend(findings);
        if self.findings.len() > count_before {
            self.verdict = Verdict::Violation;
        }
    }
}

pub(super) fn read_history(file: &Path) -> anyhow::Result<History> {
    Ok(read_jsonl(std::fs::File::open(file)?)?)
}

/// Checks a recorded history. `last_reader` names the client that performed the final reads, if there were any.
pub(super) fn verify_history(
    history: &History,
    keyspaces: Keyspaces,
    model: LwwKeyModel,
    last_reader: Option<&str>,
) -> Verification {
    let is_strict = |key: KeyId| model == LwwKeyModel::Linearizable || keyspaces.is_linearizable(history.key_name(key));
    let by_key = history.by_key();
    // The value of a sibling key does not come from a single write. The cart workload checks those keys.
    // Local keys do not have R + W > N.
    let is_checked = |key: &KeyId| {
        let name = history.key_name(*key);
        keyspaces.mode_of(name) != Mode::Siblings && !keyspaces.is_local(name) && !keyspaces.is_level_key(name)
    };
    let keys = (0..by_key.keys() as u32).map(KeyId).filter(is_checked);
    let (strict, lww): (Vec<_>, Vec<_>) = keys.partition(|key| is_strict(*key));
    let mut findings = Vec::new();
    let strict_verdict = check_linearizable(history, &strict, &mut findings);
    let mut writes_checked = 0;
    for key in &lww {
        let operations: Vec<_> = by_key.of(*key).iter().map(|id| history.operation(*id)).collect();
        let name = history.key_name(*key);
        if let Some(reader) = last_reader {
            let reader = history.clients().find(reader);
            let is_last = |operation: &Operation| Some(operation.client.0) == reader && operation.kind == Kind::Read;
            writes_checked += find_lost_writes(&operations, is_last, name, &mut findings);
        }
        find_stale_reads(&operations, name, history, &mut findings);
        find_hidden_writes(&operations, name, history, &mut findings);
    }
    let verdict = match (findings.is_empty(), strict_verdict) {
        (true, verdict) => verdict,
        (false, _) => Verdict::Violation,
    };
    Verification {
        verdict,
        findings,
        operations: history.len(),
        linearizable_keys: strict.len(),
        lww_keys: lww.len(),
        writes_checked,
    }
}

/// Checks the operations on `keys` for linearizability, and describes the first violation.
pub(super) fn check_linearizable(history: &History, keys: &[KeyId], findings: &mut Vec<String>) -> Verdict {
    let by_key = history.by_key();
    let operations: Vec<_> = keys.iter().flat_map(|key| by_key.of(*key)).copied().collect();
    let subset = history.subset(&operations);
    // A demo need not have such keys.
    let report = check_history(&subset, &Options { allow_unchecked: keys.is_empty(), ..Options::default() });
    if let Some(first) = report.first_violation(&subset) {
        findings.push(format!("{} is not linearizable: {}", subset.key_name(first.key), first.words));
        findings.extend(first.operations.iter().map(|id| format!("  {}", describe(&subset, *id))));
    }
    report.verdict
}

fn version_of(operation: &Operation) -> Option<Version> {
    let bytes = operation.version()?.as_bytes()?;
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

/// Compares the final reads of a key with its acknowledged writes. Returns the number of writes checked.
pub(super) fn find_lost_writes(
    operations: &[&Operation],
    is_last: impl Fn(&Operation) -> bool,
    key: &str,
    findings: &mut Vec<String>,
) -> usize {
    let is_write = |operation: &&&Operation| operation.kind == Kind::Write;
    let acknowledged: BTreeMap<Version, &Value> = (operations.iter().filter(is_write))
        .filter(|write| write.outcome == Outcome::Ok)
        .filter_map(|write| Some((version_of(write)?, &write.value)))
        .collect();
    let highest = acknowledged.last_key_value();
    let last: Vec<_> = operations.iter().filter(|read| is_last(read) && read.outcome == Outcome::Ok).collect();
    if last.is_empty() {
        findings.push(format!("{key} could not be read at the end"));
    }
    for read in last {
        let seen = version_of(read).unwrap_or_default();
        if let Some((highest, value)) = highest
            && *highest > seen
        {
            findings.push(format!(
                "{key} lost the acknowledged write of {value} ({highest}): its final value is {} ({seen})",
                read.value
            ));
        }
        let is_source = |write: &&&Operation| match version_of(write) {
            Some(version) => version == seen && write.value == read.value,
            // The write's coordinator died before it reported the version.
            None => write.outcome == Outcome::Unknown && write.value == read.value,
        };
        if !seen.is_absent() && !operations.iter().filter(is_write).any(|write| is_source(&write)) {
            findings.push(format!("{key} has the final value {} ({seen}), which no client wrote", read.value));
        }
    }
    acknowledged.len()
}

/// Finds a read that returned an older version than an operation that completed before the read began.
pub(super) fn find_stale_reads(operations: &[&Operation], key: &str, history: &History, findings: &mut Vec<String>) {
    let completed = operations.iter().filter(|operation| operation.outcome == Outcome::Ok);
    let mut by_start: Vec<(&Operation, Version)> =
        completed.map(|operation| (*operation, version_of(operation).unwrap_or_default())).collect();
    by_start.sort_by_key(|(operation, _)| operation.invoke);
    let mut ended: BinaryHeap<Reverse<(Time, usize)>> = BinaryHeap::new();
    let mut newest: Option<usize> = None;
    for (at, (operation, version)) in by_start.iter().enumerate() {
        while let Some(Reverse((ret, earlier))) = ended.peek()
            && *ret < operation.invoke
        {
            if newest.is_none_or(|newest| by_start[newest].1 < by_start[*earlier].1) {
                newest = Some(*earlier);
            }
            ended.pop();
        }
        if let Some(newest) = newest
            && operation.kind == Kind::Read
            && *version < by_start[newest].1
        {
            let before = describe_with_version(history, by_start[newest]);
            findings.push(format!("{key}: {}, after {before}", describe_with_version(history, (operation, *version))));
            return;
        }
        ended.push(Reverse((operation.ret, at)));
    }
}

/// Finds a read that returned a write although a later, non-overlapping write was acknowledged before the read began.
///
/// This is the effect of trusting a wrong clock. For its client the later write is lost, whatever the versions say.
pub(super) fn find_hidden_writes(operations: &[&Operation], key: &str, history: &History, findings: &mut Vec<String>) {
    let mut writes: Vec<(&Operation, Version)> = (operations.iter())
        .filter(|operation| operation.kind == Kind::Write && operation.outcome == Outcome::Ok)
        .filter_map(|write| Some((*write, version_of(write)?)))
        .collect();
    let ended: BTreeMap<Version, Time> = writes.iter().map(|(write, version)| (*version, write.ret)).collect();
    writes.sort_by_key(|(write, _)| write.ret);
    let mut reads: Vec<_> = (operations.iter())
        .filter(|operation| operation.kind == Kind::Read && operation.outcome == Outcome::Ok)
        .map(|read| (*read, version_of(read).unwrap_or_default()))
        .collect();
    reads.sort_by_key(|(read, _)| read.invoke);
    let mut writes = writes.into_iter().peekable();
    let mut latest: Option<(&Operation, Version)> = None;
    for (read, version) in reads {
        while let Some(write) = writes.next_if(|(write, _)| write.ret < read.invoke) {
            latest = latest.filter(|(latest, _)| latest.invoke >= write.0.invoke).or(Some(write));
        }
        let Some((write, hidden)) = latest else { continue };
        // A write that was never acknowledged may take effect at any time.
        let is_older = version.is_absent() || ended.get(&version).is_some_and(|ended| *ended < write.invoke);
        if is_older && version != hidden {
            let (read, write) =
                (describe_with_version(history, (read, version)), describe_with_version(history, (write, hidden)));
            findings.push(format!(
                "{key}: {read}, a value whose write had ended before {write} began and was acknowledged"
            ));
            return;
        }
    }
}

fn describe_with_version(history: &History, (operation, version): (&Operation, Version)) -> String {
    let verb = if operation.kind == Kind::Read { "read" } else { "wrote" };
    let ret = history.clock().show(operation.ret);
    format!("{} {verb} {} ({version}) at {ret}", history.client_name(operation.client), operation.value)
}

/// Returns whether all written values are distinct. The checks rely on this, and the demo's clients guarantee it.
#[cfg(test)]
pub(super) fn values_are_unique(history: &History) -> bool {
    let mut seen = std::collections::HashSet::new();
    let writes = history.operations().iter().filter(|operation| operation.kind == Kind::Write);
    writes.filter(|write| !write.value.is_absent()).all(|write| seen.insert(write.value.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verify_lines(lines: &str, model: LwwKeyModel) -> Verification {
        let history = read_jsonl(lines.as_bytes()).unwrap();
        assert!(values_are_unique(&history));
        verify_history(&history, Keyspaces { default_mode: Mode::Lww, has_local: false }, model, Some("last"))
    }

    const VALID_HISTORY: &str = r#"
{"p":"a","f":"put","k":"k","v":"1","inv":0,"ret":1,"r":"ok","ver":"10.n1.i1.1"}
{"p":"b","f":"put","k":"k","v":"2","inv":2,"ret":3,"r":"ok","ver":"20.n2.i1.1"}
{"p":"last","f":"get","k":"k","v":"2","inv":10,"ret":11,"r":"ok","ver":"20.n2.i1.1"}"#;

    #[test]
    fn valid_history_passes() {
        let result = verify_lines(VALID_HISTORY, LwwKeyModel::Lww);
        assert_eq!((result.verdict, result.writes_checked), (Verdict::Ok, 2), "{:?}", result.findings);
        assert_eq!(verify_lines(VALID_HISTORY, LwwKeyModel::Linearizable).verdict, Verdict::Ok);
    }

    #[test]
    fn each_kind_of_lww_violation_is_found() {
        let last = |line: &str| {
            VALID_HISTORY.lines().filter(|line| !line.contains("last")).collect::<Vec<_>>().join("\n") + "\n" + line
        };
        for (title, history, expected_text) in [
            (
                "an acknowledged write is lost",
                last(r#"{"p":"last","f":"get","k":"k","v":"1","inv":10,"ret":11,"r":"ok","ver":"10.n1.i1.1"}"#),
                "lost",
            ),
            (
                "the key is gone",
                last(r#"{"p":"last","f":"get","k":"k","v":null,"inv":10,"ret":11,"r":"ok","ver":"0.n0.i0.0"}"#),
                "lost",
            ),
            (
                "a value that was never written",
                last(r#"{"p":"last","f":"get","k":"k","v":"7","inv":10,"ret":11,"r":"ok","ver":"30.n1.i1.7"}"#),
                "no client wrote",
            ),
            (
                "the final read failed",
                last(r#"{"p":"last","f":"get","k":"k","inv":10,"ret":11,"r":"fail"}"#),
                "could not be read",
            ),
            (
                "a read returned an older version",
                format!(
                    "{VALID_HISTORY}\n{}",
                    r#"{"p":"c","f":"get","k":"k","v":"1","inv":5,"ret":6,"r":"ok","ver":"10.n1.i1.1"}"#
                ),
                "after b wrote",
            ),
            (
                "a later write is acknowledged and hidden by a version from the future",
                last(concat!(
                    r#"{"p":"c","f":"put","k":"k","v":"3","inv":4,"ret":5,"r":"ok","ver":"15.n1.i1.7"}"#,
                    "\n",
                    r#"{"p":"last","f":"get","k":"k","v":"2","inv":10,"ret":11,"r":"ok","ver":"20.n2.i1.1"}"#
                )),
                "whose write had ended before c wrote 3",
            ),
        ] {
            let result = verify_lines(&history, LwwKeyModel::Lww);
            assert_eq!(result.verdict, Verdict::Violation, "{title}");
            assert!(
                result.findings.iter().any(|finding| finding.contains(expected_text)),
                "{title}: {:?}",
                result.findings
            );
        }
    }

    #[test]
    fn indeterminate_write_may_be_the_final_value() {
        let history = format!(
            "{}\n{}\n{}",
            VALID_HISTORY.lines().filter(|line| !line.contains("last")).collect::<Vec<_>>().join("\n"),
            r#"{"p":"c","f":"put","k":"k","v":"3","inv":4,"ret":null,"r":"info"}"#,
            r#"{"p":"last","f":"get","k":"k","v":"3","inv":10,"ret":11,"r":"ok","ver":"30.n3.i1.1"}"#,
        );
        assert_eq!(verify_lines(&history, LwwKeyModel::Lww).verdict, Verdict::Ok);
    }

    #[test]
    fn register_keys_are_checked_for_linearizability() {
        let history = VALID_HISTORY
            .replace("\"k\":\"k\"", "\"k\":\"lin:k\"")
            .replace("\"v\":\"2\",\"inv\":10", "\"v\":\"1\",\"inv\":10");
        let history =
            history.replace(r#""inv":10,"ret":11,"r":"ok","ver":"20.n2.i1.1""#, r#""inv":10,"ret":11,"r":"ok""#);
        let result = verify_lines(&history, LwwKeyModel::Lww);
        assert_eq!((result.verdict, result.linearizable_keys), (Verdict::Violation, 1));
    }
}
