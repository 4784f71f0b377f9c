//! Renders transaction reports as text and as JSON.
//!
//! A cycle is drawn top to bottom. Each transaction is shown with its client and line, and each edge with its
//! explanation:
//!
//! ```text
//! T1  c1  line 3  [r a []]
//!  │  rw  line 3 read a without 1, which line 1 appended
//!  ▼
//! T2  c0  line 1  [append a 1]
//!  │  realtime  line 1 completed at 20ms, before line 3 began at 30ms
//!  ▼
//! T1
//! ```

use std::fmt::Write;
use std::time::Duration;

use crate::Value;
use crate::format::print::{format_duration, pluralize};
use crate::format::read::Format;
use crate::format::write::{push_json_operation, push_json_time_decimals, push_json_value, push_quoted};
use crate::history::{History, OperationId, Outcome};
use crate::report::{Verdict, Violation};

use super::assessment::{Assessment, SerialSearch};
use super::explain::{abbreviate, transaction_name};
use super::finding::Finding;
use super::level::{Level, Order};
use super::report::strongest_of;
use super::transactions::{Call, parse_mop};

/// The check requested for a transactional history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnQuery {
    /// Check one level.
    Level(Level),
    /// Find the strongest levels that hold. The verdict is the one for strict serializability.
    Strongest,
}

impl TxnQuery {
    /// Returns the level that the verdict refers to.
    pub fn level(self) -> Level {
        match self {
            TxnQuery::Level(level) => level,
            TxnQuery::Strongest => Level::STRICT_SERIALIZABLE,
        }
    }
}

/// Maximum number of findings shown in full.
const MAX_FINDINGS_SHOWN: usize = 6;
/// Maximum number of micro-operations shown per transaction.
const MAX_MOPS_SHOWN: usize = 8;
/// Maximum number of operations shown per finding.
const MAX_OPERATIONS_SHOWN: usize = 24;
/// Maximum number of operations of a search's counterexample in the JSON.
const JSON_OPERATIONS_MAX: usize = 400;

/// A report and the context needed to render it.
pub(crate) struct TxnReportView<'a> {
    pub(crate) name: &'a str,
    pub(crate) format: Format,
    /// Parser notes on guessed or skipped input.
    pub(crate) notes: &'a [String],
    pub(crate) history: &'a History,
    pub(crate) assessment: &'a Assessment,
    /// What the check covered, as lines of text and as JSON fields.
    pub(crate) coverage_text: &'a str,
    pub(crate) coverage_json: &'a str,
    /// What should have been checked, but was not.
    pub(crate) gaps: &'a [String],
    pub(crate) query: TxnQuery,
    /// False if the check has gaps, so that no level is known to hold.
    pub(crate) allows_pass: bool,
    pub(crate) verified: usize,
    pub(crate) took: Duration,
}

/// Formats a micro-operation in the usual notation. A long list is cut to its tail, which has the latest elements.
fn format_mop(mop: &Value) -> String {
    let Ok((call, key, value)) = parse_mop(mop) else { return mop.to_string() };
    let function = match call {
        Call::Append => "append",
        Call::Write => "w",
        Call::Read => "r",
    };
    format!("[{function} {key} {}]", abbreviate(value))
}

fn level_names(levels: &[Level]) -> String {
    levels.iter().map(|level| level.name()).collect::<Vec<String>>().join(" and ")
}

impl TxnReportView<'_> {
    /// Returns the verdict of the assessment, however little it examined.
    fn found(&self) -> Verdict {
        self.assessment.verdict(self.query.level())
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.verdict_at(self.query.level())
    }

    fn verdict_at(&self, level: Level) -> Verdict {
        let found = self.assessment.verdict(level);
        if self.allows_pass { found } else { found.max(Verdict::Unknown) }
    }

    fn strongest(&self) -> Vec<Level> {
        strongest_of(|level| self.verdict_at(level))
    }

    /// Returns the counts of transactions, keys and clients for the header line.
    fn counts(&self) -> String {
        let [ok, failed, unknown] = self.assessment.report.outcomes;
        format!(
            "{} ({ok} ok, {failed} failed, {unknown} unknown), {}, {}, {}",
            pluralize(ok + failed + unknown, "transaction"),
            pluralize(self.assessment.report.lists, "list"),
            pluralize(self.assessment.report.registers, "register"),
            pluralize(self.history.clients().len(), "client"),
        )
    }

    pub(crate) fn text(&self) -> String {
        let mut text =
            format!("{}  {}  {}\n", crate::escape::escape_leading_name(self.name), self.format.name(), self.counts());
        for note in self.notes {
            let _ = writeln!(text, "  {note}");
        }
        text.push_str(self.coverage_text);
        let level = self.query.level();
        let findings = self.assessment.against(level);
        if let Some((order, _)) = self.assessment.refuting_check(level) {
            let property = if order == Order::Realtime { "linearizable" } else { "sequentially consistent" };
            let _ = writeln!(text, "  {} implies that each register is {property}", level.name());
        }
        for finding in findings.iter().take(MAX_FINDINGS_SHOWN) {
            self.write_finding(finding, level, &mut text);
        }
        let more = findings.len().saturating_sub(MAX_FINDINGS_SHOWN);
        if more > 0 {
            let _ = writeln!(
                text,
                "  … and {}",
                if more == 1 { "one more anomaly type".to_string() } else { format!("{more} more anomaly types") }
            );
        }
        if let Some(violation) = self.assessment.no_order(level) {
            self.write_no_order(violation, &mut text);
        }
        let allowed = self.assessment.report.findings.iter().filter(|finding| !level.forbids(finding.anomaly));
        let allowed: Vec<String> = allowed.map(|finding| finding.anomaly.name()).collect();
        if !allowed.is_empty() {
            let _ = writeln!(text, "  also found, but allowed by {}: {}", level.name(), allowed.join(", "));
        }
        if let Some(budget) = self.assessment.ended() {
            let _ = writeln!(text, "UNKNOWN  the budget ran out ({budget}) before all dependencies were examined");
        }
        if let Some(reason) = self.unfinished_search() {
            let _ = writeln!(text, "UNKNOWN  the search for a serial order did not run to the end: {reason}");
        }
        if self.query == TxnQuery::Strongest {
            self.write_level_table(&mut text);
        }
        if self.assessment.report.registers > 0 && !self.strongest().is_empty() {
            text.push_str(
                "  the version order of registers is only partly known: ok means that no anomaly was found\n",
            );
        }
        text.push_str("  predicate anomalies are not checked: no micro-operation has a predicate\n");
        if self.verified > 0 {
            let _ = writeln!(text, "  {} verified", pluralize(self.verified, "finding"));
        }
        let word = match self.verdict() {
            Verdict::Ok => "OK",
            Verdict::Violation => "FAIL",
            Verdict::Unknown => "UNKNOWN",
        };
        let _ = writeln!(
            text,
            "{word}  {}: {}, {}",
            crate::escape(self.name),
            self.conclusion(),
            format_duration(self.took)
        );
        text
    }

    fn write_level_table(&self, text: &mut String) {
        text.push_str("levels\n");
        for level in Level::all() {
            let violations = self.assessment.anomaly_names(level);
            let line =
                format!("  {:<36} {:<9}  {}", level.name(), self.verdict_at(level).name(), violations.join(", "));
            let _ = writeln!(text, "{}", line.trim_end());
        }
    }

    /// Returns why the search is unfinished, if the verdict depends on it.
    fn unfinished_search(&self) -> Option<&'static str> {
        let is_needed = self.query.level() == Level::STRICT_SERIALIZABLE && self.found() == Verdict::Unknown;
        match self.assessment.search {
            SerialSearch::Unfinished(reason) => (is_needed && self.assessment.report.outcomes[0] > 0).then_some(reason),
            SerialSearch::Passed | SerialSearch::Refuted(_) => None,
        }
    }

    fn write_no_order(&self, violation: &Violation, text: &mut String) {
        let level = Level::STRICT_SERIALIZABLE.name();
        let _ = writeln!(text, "FAIL  {}  (forbidden by {level})\n  {}", violation.anomaly.name(), violation.words);
        // A search lists the transaction that it could not explain last.
        let earlier = violation.operations.len().saturating_sub(MAX_OPERATIONS_SHOWN);
        if earlier > 0 {
            let _ = writeln!(text, "    … {}", pluralize(earlier, "earlier transaction"));
        }
        for id in &violation.operations[earlier..] {
            let _ = writeln!(text, "    {}", self.format_transaction(*id));
        }
    }

    fn write_finding(&self, finding: &Finding, level: Level, text: &mut String) {
        let times = if finding.times > 1 { format!(", {} times", finding.times) } else { String::new() };
        let _ = writeln!(text, "FAIL  {}  (forbidden by {}{times})", finding.anomaly.name(), level.name());
        let _ = writeln!(text, "  {}", finding.words);
        if finding.edges.is_empty() {
            for id in finding.distinct_operations().iter().take(MAX_OPERATIONS_SHOWN) {
                let _ = writeln!(text, "    {}", self.format_transaction(*id));
            }
            return;
        }
        for (at, edge) in finding.edges.iter().take(MAX_OPERATIONS_SHOWN).enumerate() {
            let _ = writeln!(text, "    T{}  {}", at + 1, self.format_transaction(edge.from));
            let _ = writeln!(text, "     │  {}  {}\n     ▼", edge.dependency.name(), edge.words);
        }
        if finding.edges.len() > MAX_OPERATIONS_SHOWN {
            let _ = writeln!(text, "     … and {} more\n     ▼", finding.edges.len() - MAX_OPERATIONS_SHOWN);
        }
        let _ = writeln!(text, "    T1{}", if finding.is_shortest { "" } else { "  (a shorter cycle may exist)" });
    }

    /// Formats a transaction on one line.
    fn format_transaction(&self, id: OperationId) -> String {
        let operation = self.history.operation(id);
        let client = crate::escape(self.history.client_name(operation.client));
        let mops = if let Value::List(mops) = &operation.value { &mops[..] } else { &[] };
        let mut shown: Vec<String> = mops.iter().take(MAX_MOPS_SHOWN).map(format_mop).collect();
        if mops.len() > MAX_MOPS_SHOWN {
            shown.push(format!("… {} more", mops.len() - MAX_MOPS_SHOWN));
        }
        let outcome = match operation.outcome {
            Outcome::Ok => "",
            Outcome::Fail => "  failed",
            Outcome::Unknown => "  unknown",
        };
        format!("{client}  {}  {}{outcome}", transaction_name(self.history, id), shown.join(" "))
    }

    /// Returns a short summary of the verdict.
    fn conclusion(&self) -> String {
        let level = self.query.level().name();
        let strongest = self.strongest();
        let holds = match strongest.as_slice() {
            [] if Level::all().all(|level| self.assessment.verdict(level) == Verdict::Violation) => {
                "no level holds".to_string()
            }
            [] => "no level is known to hold".to_string(),
            [one] => format!("strongest level that holds: {}", one.name()),
            levels => format!("strongest levels that hold: {}", level_names(levels)),
        };
        let mut summary = match (self.query, self.verdict()) {
            (_, Verdict::Unknown)
                if self.assessment.report.ended.is_none() && self.assessment.report.outcomes[0] == 0 =>
            {
                return "nothing was checked: no transaction succeeded".to_string();
            }
            (TxnQuery::Strongest, Verdict::Unknown) => format!("could not decide whether it is {level}; {holds}"),
            (TxnQuery::Strongest, _) => holds,
            (_, Verdict::Ok) => level,
            (_, Verdict::Violation) if self.assessment.ended().is_some() => format!("not {level}"),
            (_, Verdict::Violation) => format!("not {level}; {holds}"),
            (_, Verdict::Unknown) => format!("could not decide whether it is {level}"),
        };
        for gap in self.gaps {
            let _ = write!(summary, "; {gap}");
        }
        if self.assessment.report.answers == 0 && self.verdict() == Verdict::Ok {
            summary.push_str("; no answer was observed");
        }
        summary
    }

    pub(crate) fn json(&self) -> String {
        let (report, level, verdict) = (&self.assessment.report, self.query.level(), self.verdict());
        let [ok, failed, unknown] = report.outcomes;
        let mut json = String::from("{\"schema\":\"quorate.check/1\",\"file\":");
        push_quoted(self.name, &mut json);
        let _ = write!(
            json,
            ",\"format\":\"{}\",\"verdict\":\"{}\",\"exit\":{},\"operations\":{},\"clients\":{},\"clock\":\"{}\",\"us\":{},\"verified\":{}",
            self.format.name(),
            verdict.name(),
            verdict.exit_code(),
            self.history.len(),
            self.history.clients().len(),
            self.history.clock().name(),
            self.took.as_micros(),
            self.verified,
        );
        push_json_time_decimals(self.history, &mut json);
        json.push_str(self.coverage_json);
        json.push_str(",\"notes\":[");
        put_list(self.notes, &mut json, |note, json| push_quoted(note, json));
        json.push(']');
        let _ = write!(
            json,
            ",\"model\":\"transactions\",\"level\":\"{}\",\"outcomes\":{{\"ok\":{ok},\"fail\":{failed},\"info\":{unknown}}},\"lists\":{},\"registers\":{},\"answers\":{},\"circles\":{},\"in_circles\":{},\"predicates\":\"not judged\",\"ended\":",
            level.name(),
            report.lists,
            report.registers,
            report.answers,
            report.circles.0,
            report.circles.1,
        );
        match self.assessment.ended().or(self.unfinished_search()) {
            Some(budget) => push_quoted(budget, &mut json),
            None => json.push_str("null"),
        }
        json.push_str(",\"strongest\":[");
        put_list(&self.strongest(), &mut json, |level, json| push_quoted(&level.name(), json));
        json.push_str("],\"levels\":[");
        let levels: Vec<Level> = Level::all().collect();
        put_list(&levels, &mut json, |level, json| {
            let _ = write!(json, "{{\"level\":\"{}\",\"verdict\":\"{}\"", level.name(), self.verdict_at(*level).name());
            json.push_str(",\"against\":[");
            put_list(&self.assessment.anomaly_names(*level), json, |name, json| push_quoted(name, json));
            json.push_str("]}");
        });
        json.push_str("],\"violations\":[");
        // The search runs only if no other check has a finding.
        match self.assessment.no_order(level) {
            Some(violation) => self.put_no_order(violation, &mut json),
            None => {
                put_list(&self.assessment.against(level), &mut json, |finding, json| self.put_finding(finding, json))
            }
        }
        json.push_str("],\"allowed\":[");
        let allowed: Vec<&Finding> = report.findings.iter().filter(|found| !level.forbids(found.anomaly)).collect();
        put_list(&allowed, &mut json, |finding, json| self.put_finding(finding, json));
        json.push_str("]}");
        json
    }

    fn put_no_order(&self, violation: &Violation, json: &mut String) {
        let _ = write!(json, "{{\"anomaly\":\"{}\",\"times\":1,\"key\":null,", violation.anomaly.name());
        json.push_str("\"values\":[],\"shortest\":false,\"words\":");
        push_quoted(&violation.words, json);
        json.push_str(",\"operations\":[");
        let last = &violation.operations[violation.operations.len().saturating_sub(JSON_OPERATIONS_MAX)..];
        put_list(last, json, |id, json| push_json_operation(self.history, *id, json));
        json.push_str("],\"edges\":[]}");
    }

    fn put_finding(&self, finding: &Finding, json: &mut String) {
        let _ = write!(json, "{{\"anomaly\":\"{}\",\"times\":{},\"key\":", finding.anomaly.name(), finding.times);
        match &finding.key {
            Some(key) => push_json_value(key, json),
            None => json.push_str("null"),
        }
        json.push_str(",\"values\":[");
        put_list(&finding.values, json, push_json_value);
        let _ = write!(json, "],\"shortest\":{},\"words\":", finding.is_shortest);
        push_quoted(&finding.words, json);
        json.push_str(",\"operations\":[");
        put_list(&finding.operations, json, |id, json| push_json_operation(self.history, *id, json));
        json.push_str("],\"edges\":[");
        put_list(&finding.edges, json, |edge, json| {
            let (from, to) = (edge.from, edge.to);
            let _ = write!(json, "{{\"from\":{from},\"to\":{to},\"type\":\"{}\",\"words\":", edge.dependency.name());
            push_quoted(&edge.words, json);
            json.push('}');
        });
        json.push_str("]}");
    }
}

fn put_list<T>(all: &[T], json: &mut String, put: impl Fn(&T, &mut String)) {
    for (at, one) in all.iter().enumerate() {
        if at > 0 {
            json.push(',');
        }
        put(one, json);
    }
}
