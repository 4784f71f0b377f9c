//! Renders reports as text and as JSON.
//!
//! The JSON contains what a visualization needs: the operations of each anomaly, the surrounding operations on the same
//! key, and the explanation. Both formats are bounded in size, even for a history of ten million operations.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use crate::explain::describe;
use crate::explain::timeline::{label, timeline};
use crate::format::print::{counted, show_took};
use crate::format::read::{Format, StreamReport};
use crate::format::write::{put_operation, put_text};
use crate::history::{Clock, History, KeyId, NEVER, OperationId};
use crate::levels::Ladder;
use crate::levels::eventual::EndReport;
use crate::model::rules::Identity;
use crate::report::{Blocked, KeyReport, Method, Report, Verdict, Violation};
use crate::run::criterion::Asked;

/// Maximum number of anomalies shown in full.
const SHOWN_MAX: usize = 3;
/// Maximum number of operations drawn in an anomaly's timeline.
const DRAWN_MAX: usize = 24;
/// Maximum number of operations listed in the line below an anomaly's timeline.
const NAMED_MAX: usize = 8;
/// Maximum number of anomalies in the JSON.
const JSON_ANOMALIES_MAX: usize = 100;
/// Maximum number of operations around an anomaly in the JSON.
const AROUND_MAX: usize = 400;
/// Maximum number of keys listed in the JSON, worst verdict first.
const JSON_KEYS_MAX: usize = 1_000;
/// Maximum length of a history that is included in full in the JSON.
const JSON_WHOLE_MAX: usize = 2_000;

/// The results for one history, ready to be rendered.
pub(crate) struct Shown<'a> {
    pub(crate) name: &'a str,
    pub(crate) format: Format,
    pub(crate) history: &'a History,
    /// Notes from the parser about what it inferred or skipped.
    pub(crate) notes: &'a [String],
    /// Remarks appended to the verdict on the last line.
    pub(crate) remarks: &'a [String],
    pub(crate) report: &'a Report,
    pub(crate) asked: Asked,
    pub(crate) ladder: Option<&'a Ladder>,
    pub(crate) end: Option<&'a EndReport>,
    pub(crate) verdict: Verdict,
    pub(crate) verified: usize,
    /// Whether counterexamples were minimized.
    pub(crate) minimized: bool,
    pub(crate) took: Duration,
}

/// Returns the `key NAME` prefix of a heading, or an empty string for the unnamed key of a single-object history.
fn key_in_title(history: &History, key: KeyId) -> String {
    match history.key_name(key) {
        "" => String::new(),
        name => format!("key {name}  "),
    }
}

fn count(report: &Report, is: impl Fn(&KeyReport) -> bool) -> usize {
    report.keys.iter().filter(|key| is(key)).count()
}

impl Shown<'_> {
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
        let (zones, search) =
            (count(report, |key| key.method != Method::Search), count(report, |key| key.method == Method::Search));
        let _ = writeln!(
            text,
            "{}  {}  {}, {}, {}  (near-linear {zones}, search {search})",
            self.name,
            self.format.name(),
            counted(history.len(), "operation"),
            counted(report.keys.len(), "key"),
            counted(history.clients().len(), "client"),
        );
        for note in self.notes {
            let _ = writeln!(text, "  {note}");
        }
        self.show_premises(&mut text);
        for key in self.report.keys.iter().filter(|key| !key.told.is_empty()).take(SHOWN_MAX) {
            let _ = writeln!(text, "  {}", key.told.join("; "));
        }
        let versions = count(report, |key| key.identity == Identity::Version);
        if versions > 0 {
            let _ = writeln!(text, "  results matched to writes by version on {}", counted(versions, "key"));
        }
        // If a weaker level was requested, only the violations of that level are shown.
        let violations = if matches!(self.asked, Asked::Weaker(_)) { Vec::new() } else { self.violations() };
        for violation in violations.iter().take(SHOWN_MAX) {
            self.show_violation(violation, &mut text);
        }
        if violations.len() > SHOWN_MAX {
            let _ = writeln!(text, "  … and {} more keys", violations.len() - SHOWN_MAX);
        }
        for (key, blocked) in self.blocked().take(SHOWN_MAX) {
            let until = show_until(history.clock(), blocked.proven_until);
            let calls = counted(key.operations, "operation");
            let _ = write!(text, "UNKNOWN  {}{calls}: {}", key_in_title(history, key.key), blocked.why());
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
            let _ = writeln!(text, "  {} verified", counted(self.verified, "certificate"));
        }
        if let Some(ladder) = self.ladder {
            text.push_str(&ladder.text(history));
        }
        if let Some(end) = self.end {
            text.push_str(&end.text(history.clock()));
        }
        let word = match self.verdict {
            Verdict::Ok => "OK",
            Verdict::Violation => "FAIL",
            Verdict::Unknown => "UNKNOWN",
        };
        let remarks: String = self.remarks.iter().map(|remark| format!("; {remark}")).collect();
        let _ = writeln!(text, "{word}  {}: {}{remarks}, {}", self.name, self.conclusion(), show_took(self.took));
        text
    }

    /// Appends the reasons why keys needed a search although their model has a direct method.
    fn show_premises(&self, text: &mut String) {
        let mut premises: BTreeMap<&str, usize> = BTreeMap::new();
        for premise in self.report.keys.iter().filter_map(|key| key.premise) {
            *premises.entry(premise).or_default() += 1;
        }
        for (premise, keys) in premises {
            let _ = writeln!(text, "  search was needed on {}: {premise}", counted(keys, "key"));
        }
    }

    /// Returns a short summary of the verdict.
    fn conclusion(&self) -> String {
        let keys = self.report.keys.len();
        let of = |verdict| count(self.report, |key| key.verdict == verdict);
        let linearizable = match self.report.verdict {
            Verdict::Ok => "linearizable".to_string(),
            Verdict::Violation => format!("{} of {keys} keys not linearizable", of(Verdict::Violation)),
            Verdict::Unknown => format!("no verdict on {} of {keys} keys", of(Verdict::Unknown)),
        };
        let of_calls = match (self.asked, self.ladder) {
            (Asked::Linearizable | Asked::Isolation(_), _) | (_, None) => linearizable,
            (Asked::Weaker(level), Some(ladder)) => match ladder.verdict(level) {
                Verdict::Ok => level.name().to_string(),
                Verdict::Violation => format!("not {}", level.name()),
                Verdict::Unknown => format!("could not determine whether it is {}", level.name()),
            },
            (Asked::Strongest, Some(ladder)) => match ladder.strongest() {
                Some(level) => format!("strongest level that holds: {}", level.name()),
                None => "no level is known to hold".to_string(),
            },
        };
        match self.end.map(|end| end.verdict) {
            None | Some(Verdict::Ok) => of_calls,
            Some(Verdict::Violation) => format!("{of_calls}; the final replica state is incorrect"),
            Some(Verdict::Unknown) => {
                format!("{of_calls}; could not determine whether the final replica state is correct")
            }
        }
    }

    fn show_violation(&self, violation: &Violation, text: &mut String) {
        let key = key_in_title(self.history, violation.key);
        let _ = writeln!(text, "FAIL  {key}({})\n  {}", violation.anomaly.name(), violation.words);
        let drawn = &violation.operations[..violation.operations.len().min(DRAWN_MAX)];
        for line in timeline(self.history, drawn).lines() {
            let _ = writeln!(text, "    {line}");
        }
        if violation.operations.len() <= NAMED_MAX {
            let names: Vec<String> = violation.operations.iter().map(|id| label(self.history, *id)).collect();
            let _ = writeln!(text, "    ✗ no order of {{{}}} is valid", names.join(", "));
        }
        if violation.operations.len() > DRAWN_MAX {
            let more = violation.operations.len() - DRAWN_MAX;
            let smaller = if self.minimized { "" } else { " (use --minimize for a smaller counterexample)" };
            let _ = writeln!(text, "    … and {more} more operations{smaller}");
        }
    }

    pub(crate) fn json(&self) -> String {
        let mut json = String::from("{\"schema\":\"quorate.check/1\",\"file\":");
        put_text(self.name, &mut json);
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
            self.took.as_micros()
        );
        let method = |wanted: Method| count(self.report, |key| key.method == wanted);
        let verdict = |wanted: Verdict| count(self.report, |key| key.verdict == wanted);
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
        for (name, texts) in [("notes", self.notes), ("remarks", self.remarks)] {
            let _ = write!(json, ",\"{name}\":[");
            for (at, text) in texts.iter().enumerate() {
                json.push_str(if at > 0 { "," } else { "" });
                put_text(text, &mut json);
            }
            json.push(']');
        }
        json.push_str(",\"violations\":[");
        let by_key = self.history.by_key();
        for (at, violation) in self.violations().into_iter().take(JSON_ANOMALIES_MAX).enumerate() {
            json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
            put_text(self.history.key_name(violation.key), &mut json);
            let _ = write!(json, ",\"anomaly\":\"{}\",\"words\":", violation.anomaly.name());
            put_text(&violation.words, &mut json);
            json.push_str(",\"operations\":");
            self.put_operations(&violation.operations, &mut json);
            json.push_str(",\"around\":");
            self.put_operations(&self.around(violation, by_key.of(violation.key)), &mut json);
            json.push('}');
        }
        json.push_str("],\"unknown\":[");
        for (at, (key, blocked)) in self.blocked().take(JSON_ANOMALIES_MAX).enumerate() {
            json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
            put_text(self.history.key_name(key.key), &mut json);
            let _ = write!(json, ",\"budget\":\"{}\",\"states\":{},\"proven_until\":", blocked.budget, key.states);
            match blocked.proven_until {
                i64::MIN => json.push_str("null"),
                until => json.push_str(&until.to_string()),
            }
            json.push_str(",\"window\":");
            self.put_operations(&blocked.window, &mut json);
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
        self.put_keys(&mut json);
        if self.history.len() <= JSON_WHOLE_MAX {
            json.push_str(",\"history\":[");
            for id in 0..self.history.len() as OperationId {
                if id > 0 {
                    json.push(',');
                }
                put_operation(self.history, id, &mut json);
            }
            json.push(']');
        }
        json.push('}');
        json
    }

    /// Appends the per-key results, worst verdict first and then most operations first, with witness orders if
    /// available.
    fn put_keys(&self, json: &mut String) {
        let mut keys: Vec<&KeyReport> = self.report.keys.iter().collect();
        keys.sort_by_key(|key| std::cmp::Reverse((key.verdict, key.operations)));
        json.push_str(",\"each_key\":[");
        for (at, key) in keys.into_iter().take(JSON_KEYS_MAX).enumerate() {
            json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
            put_text(self.history.key_name(key.key), json);
            let _ = write!(
                json,
                ",\"verdict\":\"{}\",\"method\":\"{}\",\"operations\":{},\"states\":{}",
                key.verdict.name(),
                key.method.name(),
                key.operations,
                key.states
            );
            for (at, told) in key.told.iter().enumerate() {
                json.push_str(if at > 0 { "," } else { ",\"told\":[" });
                put_text(told, json);
            }
            json.push_str(if key.told.is_empty() { "" } else { "]" });
            let whole = self.history.len() <= JSON_WHOLE_MAX;
            if let Some(witness) = key.witness.as_ref().filter(|_| whole) {
                let _ = write!(json, ",\"witness\":{witness:?}");
            }
            json.push('}');
        }
        json.push(']');
    }

    /// Returns the other operations of the key that overlap the time span of an anomaly.
    fn around(&self, violation: &Violation, of_key: &[OperationId]) -> Vec<OperationId> {
        let operations = || violation.operations.iter().map(|id| self.history.operation(*id));
        let first = operations().map(|operation| operation.invoke).min().unwrap_or(0);
        let last = operations().map(|operation| operation.end()).filter(|end| *end != NEVER).max().unwrap_or(NEVER);
        let overlaps = |id: &&OperationId| {
            let operation = self.history.operation(**id);
            operation.invoke <= last && operation.end() >= first && !violation.operations.contains(id)
        };
        of_key.iter().filter(overlaps).take(AROUND_MAX).copied().collect()
    }

    fn put_operations(&self, ids: &[OperationId], json: &mut String) {
        json.push('[');
        for (at, id) in ids.iter().take(AROUND_MAX).enumerate() {
            if at > 0 {
                json.push(',');
            }
            put_operation(self.history, *id, json);
        }
        json.push(']');
    }
}

fn show_until(clock: Clock, until: i64) -> String {
    match until {
        i64::MIN => "no prefix was proven linearizable".to_string(),
        until => format!("operations that returned up to {} are linearizable", clock.show(until)),
    }
}

/// Returns the JSON report for an input that could not be read.
pub(crate) fn error_json(name: &str, exit_code: u8, error: &str) -> String {
    let mut json = String::from("{\"schema\":\"quorate.check/1\",\"file\":");
    put_text(name, &mut json);
    let verdict = if exit_code == Verdict::Unknown.exit_code() { "\"unknown\"" } else { "null" };
    let _ = write!(json, ",\"verdict\":{verdict},\"exit\":{exit_code},\"error\":");
    put_text(error, &mut json);
    json.push('}');
    json
}

/// Renders the result of a streaming check as text.
pub(crate) fn stream_text(name: &str, report: &StreamReport, took: Duration) -> String {
    let mut text = String::new();
    let _ = writeln!(
        text,
        "{name}  stream  {} operations, {} keys, at most {} items in memory at once",
        report.operations,
        report.keys.len(),
        report.held_max
    );
    for illegal in report.illegal.iter().take(SHOWN_MAX) {
        let others: Vec<String> =
            illegal.others.iter().filter(|other| **other != u64::MAX).map(|line| format!("line {line}")).collect();
        let _ = writeln!(
            text,
            "FAIL  key {}  ({})\n  the operation that began on line {} and returned at {} cannot be ordered with {}",
            report.keys.name(illegal.key.0),
            illegal.anomaly.name(),
            illegal.call,
            illegal.at,
            if others.is_empty() { "operations that completed earlier".to_string() } else { others.join(", ") }
        );
    }
    let standing = report.standing;
    if standing.undecided_keys > 0 || standing.unjudged_calls > 0 {
        let _ = writeln!(
            text,
            "  not checked: {} keys with ambiguous repeated values, {} failed swaps that did not report the value \
             they saw",
            standing.undecided_keys, standing.unjudged_calls
        );
    }
    let _ = match report.verdict {
        Verdict::Ok => writeln!(text, "OK  {name}: linearizable, {}", show_took(took)),
        Verdict::Violation => {
            writeln!(text, "FAIL  {name}: {} illegal returns, {}", standing.illegal, show_took(took))
        }
        Verdict::Unknown => {
            let why = match (report.ended, standing.verdict()) {
                (Some(by), Verdict::Ok) => format!("linearizable until the check was stopped by {by}"),
                (Some(by), _) => format!("some operations could not be checked, and the check was stopped by {by}"),
                (None, _) => "some operations could not be checked".to_string(),
            };
            writeln!(text, "UNKNOWN  {name}: {why}, {}", show_took(took))
        }
    };
    text
}

/// Renders the result of a streaming check as JSON.
pub(crate) fn stream_json(name: &str, report: &StreamReport, took: Duration) -> String {
    let mut json = String::from("{\"schema\":\"quorate.check/1\",\"file\":");
    put_text(name, &mut json);
    let standing = report.standing;
    let _ = write!(
        json,
        ",\"format\":\"jsonl\",\"stream\":true,\"verdict\":\"{}\",\"exit\":{},\"operations\":{},\"keys\":{},\"us\":{},\"held_max\":{},\"undecided_keys\":{},\"unjudged_calls\":{},\"illegal\":[",
        report.verdict.name(),
        report.verdict.exit_code(),
        report.operations,
        report.keys.len(),
        took.as_micros(),
        report.held_max,
        standing.undecided_keys,
        standing.unjudged_calls
    );
    for (at, illegal) in report.illegal.iter().enumerate() {
        json.push_str(if at > 0 { ",{\"key\":" } else { "{\"key\":" });
        put_text(report.keys.name(illegal.key.0), &mut json);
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
    json.push_str("]}");
    json
}
