//! Renders reports as text and as JSON.
//!
//! The JSON contains what a visualization needs: the operations of each anomaly, the surrounding operations on the same
//! key, and the explanation. Both formats are bounded in size, even for a history of ten million operations.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use crate::escape::{escape, escape_leading_name};
use crate::explain::describe;
use crate::explain::timeline::{label, timeline};
use crate::format::print::{format_duration, pluralize};
use crate::format::read::Format;
use crate::format::write::{push_json_operation, push_json_time_decimals, push_quoted};
use crate::history::{History, KeyId, NEVER, OperationId};
use crate::levels::eventual::EndReport;
use crate::levels::{Ladder, Level};
use crate::model::rules::Identity;
use crate::report::{Blocked, KeyReport, Method, Report, Verdict, Violation};
use crate::run::coverage::Coverage;
use crate::run::criterion::RequestedLevel;
use crate::run::stream::CheckedStream;

/// Maximum number of anomalies shown in full.
const SHOWN_MAX: usize = 3;
/// Maximum number of operations drawn in an anomaly's timeline.
const DRAWN_MAX: usize = 24;
/// Maximum number of operations listed in the line below an anomaly's timeline.
const LISTED_OPERATIONS_MAX: usize = 8;
/// Maximum number of anomalies in the JSON.
const JSON_ANOMALIES_MAX: usize = 100;
/// Maximum number of operations around an anomaly in the JSON.
const SURROUNDING_OPERATIONS_MAX: usize = 400;
/// Maximum number of keys listed in the JSON, worst verdict first.
const JSON_KEYS_MAX: usize = 1_000;
/// Maximum length of a history that is included in full in the JSON.
const JSON_FULL_HISTORY_MAX: usize = 2_000;

/// The results for one history, ready to be rendered.
pub(crate) struct HistoryView<'a> {
    pub(crate) name: &'a str,
    pub(crate) format: Format,
    pub(crate) history: &'a History,
    /// Notes from the parser about what it inferred or skipped.
    pub(crate) notes: &'a [String],
    /// Remarks appended to the verdict on the last line.
    pub(crate) remarks: &'a [String],
    pub(crate) coverage: &'a Coverage,
    pub(crate) report: &'a Report,
    pub(crate) requested: RequestedLevel,
    pub(crate) ladder: Option<&'a Ladder>,
    pub(crate) end: Option<&'a EndReport>,
    pub(crate) verdict: Verdict,
    pub(crate) verified: usize,
    /// Whether counterexamples were minimized.
    pub(crate) minimized: bool,
    pub(crate) elapsed: Duration,
}

/// Returns the `key NAME` prefix of a heading, or an empty string for the unnamed key of a single-object history.
fn key_prefix(history: &History, key: KeyId) -> String {
    match history.key_name(key) {
        "" => String::new(),
        name => format!("key {}  ", escape(name)),
    }
}

fn summarize_level(ladder: &Ladder, level: Level) -> String {
    match ladder.verdict(level) {
        Verdict::Ok => level.name().to_string(),
        Verdict::Violation => format!("not {}", level.name()),
        Verdict::Unknown => format!("could not determine whether it is {}", level.name()),
    }
}

fn count_keys(report: &Report, predicate: impl Fn(&KeyReport) -> bool) -> usize {
    report.keys.iter().filter(|key| predicate(key)).count()
}

impl HistoryView<'_> {
    /// Returns the violations, earliest first.
    fn violations(&self) -> Vec<&Violation> {
        self.report.violations_by_time(self.history)
    }

    fn blocked(&self) -> impl Iterator<Item = (&KeyReport, &Blocked)> {
        self.report.keys.iter().filter_map(|key| Some((key, key.blocked.as_ref()?)))
    }

    pub(crate) fn text(&self) -> String {
        let (history, report) = (self.history, self.report);
        let mut text = String::new();
        let (zones, search) = (
            count_keys(report, |key| key.method != Method::Search),
            count_keys(report, |key| key.method == Method::Search),
        );
        let _ = writeln!(
            text,
            "{}  {}  {}, {}, {}  (near-linear {zones}, search {search})",
            escape_leading_name(self.name),
            self.format.name(),
            pluralize(history.len(), "operation"),
            pluralize(report.keys.len(), "key"),
            pluralize(history.clients().len(), "client"),
        );
        for note in self.notes {
            let _ = writeln!(text, "  {note}");
        }
        self.coverage.write_text(&mut text);
        self.write_search_reasons(&mut text);
        for key in self.report.keys.iter().filter(|key| !key.told.is_empty()).take(SHOWN_MAX) {
            let _ = writeln!(text, "  {}{}", key_prefix(self.history, key.key), key.told.join("; "));
        }
        let versions = count_keys(report, |key| key.identity == Identity::Version);
        if versions > 0 {
            let _ = writeln!(text, "  results matched to writes by version on {}", pluralize(versions, "key"));
        }
        // If a weaker level was requested, only the violations of that level are shown.
        let violations =
            if matches!(self.requested, RequestedLevel::Weaker(_)) { Vec::new() } else { self.violations() };
        for violation in violations.iter().take(SHOWN_MAX) {
            self.write_violation(violation, &mut text);
        }
        if violations.len() > SHOWN_MAX {
            let _ = writeln!(text, "  … and {} more keys", violations.len() - SHOWN_MAX);
        }
        for (key, blocked) in self.blocked().take(SHOWN_MAX) {
            let until = describe_proven_prefix(history, blocked.proven_until);
            let calls = pluralize(key.operations, "operation");
            let _ = write!(text, "UNKNOWN  {}{calls}: {}", key_prefix(history, key.key), blocked.reason_text());
            if key.states > 0 {
                let (states, open) = (key.states, blocked.window.len());
                let _ = write!(text, " after {states} states; {until}, {open} operations open at that point");
            }
            text.push('\n');
            for id in blocked.window.iter().take(SHOWN_MAX) {
                let _ = writeln!(text, "    open: {}", describe(history, *id));
            }
        }
        if self.verified > 0 {
            let _ = writeln!(text, "  {} verified", pluralize(self.verified, "certificate"));
        }
        if let Some(ladder) = self.ladder {
            text.push_str(&ladder.text(history));
        }
        if let Some(end) = self.end {
            text.push_str(&end.text(history));
        }
        let verdict_label = match self.verdict {
            Verdict::Ok => "OK",
            Verdict::Violation => "FAIL",
            Verdict::Unknown => "UNKNOWN",
        };
        let remarks: String = self.remarks.iter().map(|remark| format!("; {remark}")).collect();
        let _ = writeln!(
            text,
            "{verdict_label}  {}: {}{remarks}, {}",
            escape(self.name),
            self.conclusion(),
            format_duration(self.elapsed)
        );
        text
    }

    /// Appends the reasons why keys needed a search although their model has a direct method.
    fn write_search_reasons(&self, text: &mut String) {
        let mut premises: BTreeMap<&str, usize> = BTreeMap::new();
        for premise in self.report.keys.iter().filter_map(|key| key.premise) {
            *premises.entry(premise).or_default() += 1;
        }
        for (premise, keys) in premises {
            let _ = writeln!(text, "  search was needed on {}: {premise}", pluralize(keys, "key"));
        }
    }

    /// Groups the keys by the name of their workload checker. `None` is the linearizability check.
    fn keys_by_check(&self) -> BTreeMap<Option<&'static str>, Vec<&KeyReport>> {
        let mut groups: BTreeMap<_, Vec<&KeyReport>> = BTreeMap::new();
        for key in &self.report.keys {
            groups.entry(key.model.is_workload().then(|| key.model.name())).or_default().push(key);
        }
        groups
    }

    /// Returns the result of each check that ran on some key.
    fn summarize_keys(&self) -> String {
        let groups = self.keys_by_check();
        let summarize = |(workload, keys): (&Option<&str>, &Vec<&KeyReport>)| {
            let verdict = keys.iter().map(|key| key.verdict).max().expect("a group has a key");
            let share = format!("{} of {} keys", keys.iter().filter(|key| key.verdict == verdict).count(), keys.len());
            let scope = if groups.len() > 1 { format!(" on {}", pluralize(keys.len(), "key")) } else { String::new() };
            match (verdict, workload) {
                (Verdict::Ok, None) => format!("linearizable{scope}"),
                (Verdict::Ok, Some(name)) => format!("passes the {name} check{scope}"),
                (Verdict::Violation, None) => format!("{share} not linearizable"),
                (Verdict::Violation, Some(name)) => format!("fails the {name} check on {share}"),
                (Verdict::Unknown, None) => format!("no verdict on {share}"),
                (Verdict::Unknown, Some(name)) => format!("no verdict of the {name} check on {share}"),
            }
        };
        if groups.is_empty() {
            return "no client operations".to_string();
        }
        groups.iter().map(summarize).collect::<Vec<String>>().join("; ")
    }

    /// Returns a short summary of the verdict.
    fn conclusion(&self) -> String {
        let operations_summary = match (self.requested, self.ladder) {
            _ if self.coverage.tally.is_empty() && self.verdict == Verdict::Unknown => {
                "nothing was checked".to_string()
            }
            (RequestedLevel::Isolation(_), _) | (_, None) => self.summarize_keys(),
            (RequestedLevel::Linearizable, Some(ladder)) => summarize_level(ladder, Level::Linearizable),
            (RequestedLevel::Weaker(level), Some(ladder)) => summarize_level(ladder, level),
            (RequestedLevel::Strongest, Some(ladder)) => match ladder.strongest() {
                Some(level) => format!("strongest level that holds: {}", level.name()),
                None if ladder.levels.is_empty() => format!("{}; no level is defined", self.summarize_keys()),
                None if ladder.levels.iter().all(|level| level.verdict == Verdict::Violation) => {
                    "no level holds".to_string()
                }
                None => "no level is known to hold".to_string(),
            },
        };
        match self.end.map(|end| end.verdict) {
            None | Some(Verdict::Ok) => operations_summary,
            Some(Verdict::Violation) => format!("{operations_summary}; the final replica state is incorrect"),
            Some(Verdict::Unknown) => {
                format!("{operations_summary}; could not determine whether the final replica state is correct")
            }
        }
    }

    fn write_violation(&self, violation: &Violation, text: &mut String) {
        let key = key_prefix(self.history, violation.key);
        let _ = writeln!(text, "FAIL  {key}({})\n  {}", violation.anomaly.name(), violation.words);
        let drawn = &violation.operations[..violation.operations.len().min(DRAWN_MAX)];
        for line in timeline(self.history, drawn).lines() {
            let _ = writeln!(text, "    {line}");
        }
        if violation.operations.len() <= LISTED_OPERATIONS_MAX {
            let names: Vec<String> = violation.operations.iter().map(|id| label(self.history, *id)).collect();
            let _ = writeln!(text, "    ✗ no order of {{{}}} is valid", names.join(", "));
        }
        if violation.operations.len() > DRAWN_MAX {
            let more = violation.operations.len() - DRAWN_MAX;
            let minimize_hint = if self.minimized { "" } else { " (use --minimize for a smaller counterexample)" };
            let _ = writeln!(text, "    … and {more} more operations{minimize_hint}");
        }
    }

    pub(crate) fn json(&self) -> String {
        let mut json = String::from("{\"schema\":\"quorate.check/1\",\"file\":");
        push_quoted(self.name, &mut json);
        let _ = write!(
            json,
            ",\"format\":\"{}\",\"verdict\":\"{}\",\"exit\":{},\"operations\":{},\"keys\":{},\"clients\":{},\"clock\":\"{}\",\"us\":{}",
            self.format.name(),
            self.verdict.name(),
            self.verdict.exit_code(),
            self.history.len(),
            self.report.keys.len(),
            self.history.clients().len(),
            self.history.clock().name(),
            self.elapsed.as_micros()
        );
        push_json_time_decimals(self.history, &mut json);
        let method = |wanted: Method| count_keys(self.report, |key| key.method == wanted);
        let verdict = |wanted: Verdict| count_keys(self.report, |key| key.verdict == wanted);
        let _ = write!(
            json,
            ",\"by_method\":{{\"zones\":{},\"direct\":{},\"search\":{}}},\"by_verdict\":{{\"ok\":{},\"violation\":{},\"unknown\":{}}},\"verified\":{verified}",
            method(Method::Zones),
            method(Method::Direct),
            method(Method::Search),
            verdict(Verdict::Ok),
            verdict(Verdict::Violation),
            verdict(Verdict::Unknown),
            verified = self.verified,
        );
        self.coverage.write_json(&mut json);
        let checks: Vec<String> = match (self.requested, self.ladder) {
            (RequestedLevel::Weaker(_) | RequestedLevel::Strongest, Some(ladder)) if !ladder.levels.is_empty() => {
                ladder.levels.iter().map(|found| found.level.name().to_string()).collect()
            }
            _ => self.keys_by_check().into_keys().map(|check| check.unwrap_or("linearizable").to_string()).collect(),
        };
        for (name, texts) in [("checks", &checks[..]), ("notes", self.notes), ("remarks", self.remarks)] {
            let _ = write!(json, ",\"{name}\":[");
            for (at, text) in texts.iter().enumerate() {
                json.push_str(if at > 0 { "," } else { "" });
                push_quoted(text, &mut json);
            }
            json.push(']');
        }
        json.push_str(",\"violations\":[");
        let by_key = self.history.by_key();
        for (at, violation) in self.violations().into_iter().take(JSON_ANOMALIES_MAX).enumerate() {
            json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
            push_quoted(self.history.key_name(violation.key), &mut json);
            let _ = write!(json, ",\"anomaly\":\"{}\",\"words\":", violation.anomaly.name());
            push_quoted(&violation.words, &mut json);
            json.push_str(",\"operations\":");
            self.write_operations_json(&violation.operations, &mut json);
            json.push_str(",\"around\":");
            self.write_operations_json(&self.surrounding_operations(violation, by_key.of(violation.key)), &mut json);
            json.push('}');
        }
        json.push_str("],\"unknown\":[");
        for (at, (key, blocked)) in self.blocked().take(JSON_ANOMALIES_MAX).enumerate() {
            json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
            push_quoted(self.history.key_name(key.key), &mut json);
            let _ = write!(json, ",\"budget\":\"{}\",\"states\":{},\"proven_until\":", blocked.budget, key.states);
            match blocked.proven_until {
                i64::MIN => json.push_str("null"),
                until => json.push_str(&until.to_string()),
            }
            json.push_str(",\"window\":");
            self.write_operations_json(&blocked.window, &mut json);
            json.push('}');
        }
        json.push(']');
        if let Some(ladder) = self.ladder {
            json.push_str(",\"levels\":");
            json.push_str(&ladder.json(self.history));
        }
        if let Some(end) = self.end {
            json.push_str(",\"end\":");
            json.push_str(&end.json(self.history));
        }
        self.write_keys_json(&mut json);
        if self.history.len() <= JSON_FULL_HISTORY_MAX {
            json.push_str(",\"history\":[");
            for id in 0..self.history.len() as OperationId {
                if id > 0 {
                    json.push(',');
                }
                push_json_operation(self.history, id, &mut json);
            }
            json.push(']');
        }
        json.push('}');
        json
    }

    /// Appends the per-key results, worst verdict first and then most operations first, with witness orders if
    /// available.
    fn write_keys_json(&self, json: &mut String) {
        let mut keys: Vec<&KeyReport> = self.report.keys.iter().collect();
        keys.sort_by_key(|key| std::cmp::Reverse((key.verdict, key.operations)));
        json.push_str(",\"each_key\":[");
        for (at, key) in keys.into_iter().take(JSON_KEYS_MAX).enumerate() {
            json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
            push_quoted(self.history.key_name(key.key), json);
            let _ = write!(
                json,
                ",\"model\":\"{}\",\"verdict\":\"{}\",\"method\":\"{}\",\"operations\":{},\"states\":{}",
                key.model.name(),
                key.verdict.name(),
                key.method.name(),
                key.operations,
                key.states
            );
            for (at, note) in key.told.iter().enumerate() {
                json.push_str(if at > 0 { "," } else { ",\"told\":[" });
                push_quoted(note, json);
            }
            json.push_str(if key.told.is_empty() { "" } else { "]" });
            let includes_history = self.history.len() <= JSON_FULL_HISTORY_MAX;
            if let Some(witness) = key.witness.as_ref().filter(|_| includes_history) {
                let _ = write!(json, ",\"witness\":{witness:?}");
            }
            json.push('}');
        }
        json.push(']');
    }

    /// Returns the other operations of the key that overlap the time span of an anomaly.
    fn surrounding_operations(&self, violation: &Violation, of_key: &[OperationId]) -> Vec<OperationId> {
        let operations = || violation.operations.iter().map(|id| self.history.operation(*id));
        let first = operations().map(|operation| operation.invoke).min().unwrap_or(0);
        let last = operations().map(|operation| operation.end()).filter(|end| *end != NEVER).max().unwrap_or(NEVER);
        let overlaps = |id: &&OperationId| {
            let operation = self.history.operation(**id);
            operation.invoke <= last && operation.end() >= first && !violation.operations.contains(id)
        };
        of_key.iter().filter(overlaps).take(SURROUNDING_OPERATIONS_MAX).copied().collect()
    }

    fn write_operations_json(&self, ids: &[OperationId], json: &mut String) {
        json.push('[');
        for (at, id) in ids.iter().take(SURROUNDING_OPERATIONS_MAX).enumerate() {
            if at > 0 {
                json.push(',');
            }
            push_json_operation(self.history, *id, json);
        }
        json.push(']');
    }
}

fn describe_proven_prefix(history: &History, until: i64) -> String {
    match until {
        i64::MIN => "no prefix was proven linearizable".to_string(),
        until => format!("operations that returned up to {} are linearizable", history.show_time(until)),
    }
}

/// Returns the JSON report for an input that could not be read.
pub(crate) fn error_json(name: &str, exit_code: u8, error: &str) -> String {
    let mut json = String::from("{\"schema\":\"quorate.check/1\",\"file\":");
    push_quoted(name, &mut json);
    let verdict = if exit_code == Verdict::Unknown.exit_code() { "\"unknown\"" } else { "null" };
    let _ = write!(json, ",\"verdict\":{verdict},\"exit\":{exit_code},\"error\":");
    push_quoted(error, &mut json);
    json.push('}');
    json
}

/// Renders the result of a streaming check as text.
pub(super) fn stream_text(name: &str, checked: &CheckedStream, remarks: &[String], elapsed: Duration) -> String {
    let CheckedStream { report, details, coverage, .. } = checked;
    let name = escape_leading_name(name);
    let mut text = String::new();
    let _ = writeln!(
        text,
        "{name}  stream  {} operations, {} keys, at most {} items in memory at once",
        report.operations,
        report.keys.len(),
        report.held_max
    );
    for (illegal, time) in report.illegal.iter().zip(&details.times).take(SHOWN_MAX) {
        let others: Vec<String> =
            illegal.others.iter().filter(|other| **other != u64::MAX).map(|line| format!("line {line}")).collect();
        let _ = writeln!(
            text,
            "FAIL  key {}  ({})\n  the operation that began on line {} and returned at {} cannot be ordered with {}",
            escape(report.keys.name(illegal.key.0)),
            illegal.anomaly.name(),
            illegal.call,
            time,
            if others.is_empty() { "operations that completed earlier".to_string() } else { others.join(", ") }
        );
    }
    let status = report.standing;
    if status.undecided_keys > 0 || status.unjudged_calls > 0 {
        let _ = writeln!(
            text,
            "  not checked: {} keys with ambiguous repeated values, {} failed swaps that did not report the value \
             they saw",
            status.undecided_keys, status.unjudged_calls
        );
    }
    coverage.write_text(&mut text);
    let remarks: String = remarks.iter().map(|remark| format!("; {remark}")).collect();
    let _ = match report.verdict {
        Verdict::Ok => writeln!(text, "OK  {name}: linearizable{remarks}, {}", format_duration(elapsed)),
        Verdict::Violation => {
            writeln!(text, "FAIL  {name}: {} illegal returns{remarks}, {}", status.illegal, format_duration(elapsed))
        }
        Verdict::Unknown => {
            let reason = match (report.ended, status.verdict()) {
                (Some(by), Verdict::Ok) => format!("linearizable until the check was stopped by {by}"),
                (Some(by), _) => format!("some operations could not be checked, and the check was stopped by {by}"),
                (None, Verdict::Ok) if coverage.tally.is_empty() => "nothing was checked".to_string(),
                (None, Verdict::Ok) => "linearizable".to_string(),
                (None, _) => "some operations could not be checked".to_string(),
            };
            writeln!(text, "UNKNOWN  {name}: {reason}{remarks}, {}", format_duration(elapsed))
        }
    };
    text
}

/// Renders the result of a streaming check as JSON.
pub(super) fn stream_json(name: &str, checked: &CheckedStream, remarks: &[String], elapsed: Duration) -> String {
    let CheckedStream { report, coverage, .. } = checked;
    let mut json = String::from("{\"schema\":\"quorate.check/1\",\"file\":");
    push_quoted(name, &mut json);
    let status = report.standing;
    let _ = write!(
        json,
        ",\"format\":\"jsonl\",\"stream\":true,\"verdict\":\"{}\",\"exit\":{},\"operations\":{},\"keys\":{},\"us\":{},\"held_max\":{},\"undecided_keys\":{},\"unjudged_calls\":{},\"illegal\":[",
        report.verdict.name(),
        report.verdict.exit_code(),
        report.operations,
        report.keys.len(),
        elapsed.as_micros(),
        report.held_max,
        status.undecided_keys,
        status.unjudged_calls
    );
    for (at, illegal) in report.illegal.iter().enumerate() {
        json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
        push_quoted(report.keys.name(illegal.key.0), &mut json);
        let lines: Vec<String> =
            illegal.others.iter().filter(|other| **other != u64::MAX).map(u64::to_string).collect();
        let _ = write!(
            json,
            ",\"anomaly\":\"{}\",\"line\":{},\"ret\":{},\"lines\":[{}]}}",
            illegal.anomaly.name(),
            illegal.call,
            illegal.at,
            lines.join(",")
        );
    }
    for (at, remark) in remarks.iter().enumerate() {
        json.push_str(if at > 0 { "," } else { "],\"remarks\":[" });
        push_quoted(remark, &mut json);
    }
    json.push_str("],\"checks\":[\"linearizable\"]");
    coverage.write_json(&mut json);
    json.push('}');
    json
}
