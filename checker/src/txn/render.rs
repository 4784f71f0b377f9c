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
//!  │  realtime  line 1 completed at 0.020s, before line 3 began at 0.030s
//!  ▼
//! T1
//! ```

use std::fmt::Write;
use std::time::Duration;

use crate::Value;
use crate::format::print::{counted, show_took};
use crate::format::read::Format;
use crate::format::write::{put_operation, put_text, put_value};
use crate::history::{History, OperationId, Outcome};
use crate::report::Verdict;

use super::explain::{name, short};
use super::finding::Finding;
use super::level::Level;
use super::report::TxnReport;
use super::transactions::{Call, parts};

/// The check requested for a transactional history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnAsked {
    /// Check one level.
    Level(Level),
    /// Find the strongest levels that hold. The verdict is the one for strict serializability.
    Strongest,
}

impl TxnAsked {
    /// Returns the level that the verdict refers to.
    pub fn level(self) -> Level {
        match self {
            TxnAsked::Level(level) => level,
            TxnAsked::Strongest => Level::STRICT_SERIALIZABLE,
        }
    }
}

/// Maximum number of findings shown in full.
const SHOWN_MAX: usize = 6;
/// Maximum number of micro-operations shown per transaction.
const MOPS_MAX: usize = 8;
/// Maximum number of operations shown per finding.
const OPERATIONS_MAX: usize = 24;

/// A report and the context needed to render it.
pub(crate) struct Shown<'a> {
    pub(crate) name: &'a str,
    pub(crate) format: Format,
    /// Parser notes on guessed or skipped input.
    pub(crate) notes: &'a [String],
    pub(crate) history: &'a History,
    pub(crate) report: &'a TxnReport,
    pub(crate) asked: TxnAsked,
    pub(crate) verified: usize,
    pub(crate) took: Duration,
}

/// Formats a micro-operation in the usual notation. A long list is cut to its tail, which has the latest elements.
fn micro_operation(mop: &Value) -> String {
    let Ok((call, key, value)) = parts(mop) else { return mop.to_string() };
    let called = match call {
        Call::Append => "append",
        Call::Write => "w",
        Call::Read => "r",
    };
    format!("[{called} {key} {}]", short(value))
}

fn names(levels: &[Level]) -> String {
    levels.iter().map(|level| level.name()).collect::<Vec<String>>().join(" and ")
}

impl Shown<'_> {
    pub(crate) fn verdict(&self) -> Verdict {
        self.report.verdict(self.asked.level())
    }

    /// Returns the counts of transactions, keys and clients for the header line.
    fn counts(&self) -> String {
        let [ok, failed, unknown] = self.report.outcomes;
        format!(
            "{} ({ok} ok, {failed} failed, {unknown} unknown), {}, {}, {}",
            counted(ok + failed + unknown, "transaction"),
            counted(self.report.lists, "list"),
            counted(self.report.registers, "register"),
            counted(self.history.clients().len(), "client"),
        )
    }

    pub(crate) fn text(&self) -> String {
        let mut text = format!("{}  {}  {}\n", self.name, self.format.name(), self.counts());
        for note in self.notes {
            let _ = writeln!(text, "  {note}");
        }
        let level = self.asked.level();
        for finding in self.report.against(level).take(SHOWN_MAX) {
            self.show(finding, level, &mut text);
        }
        let more = self.report.against(level).count().saturating_sub(SHOWN_MAX);
        if more > 0 {
            let _ = writeln!(
                text,
                "  … and {}",
                if more == 1 { "one more anomaly type".to_string() } else { format!("{more} more anomaly types") }
            );
        }
        let allowed = self.report.findings.iter().filter(|finding| !level.forbids(finding.anomaly));
        let allowed: Vec<String> = allowed.map(|finding| finding.anomaly.name()).collect();
        if !allowed.is_empty() {
            let _ = writeln!(text, "  also found, but allowed by {}: {}", level.name(), allowed.join(", "));
        }
        if let Some(budget) = self.report.ended {
            let _ = writeln!(text, "UNKNOWN  the budget ran out ({budget}) before all dependencies were examined");
        }
        if self.asked == TxnAsked::Strongest {
            self.show_ladder(&mut text);
        }
        if self.report.registers > 0 && self.verdict() == Verdict::Ok {
            text.push_str(
                "  the version order of registers is only partly known: ok means that no anomaly was found\n",
            );
        }
        text.push_str("  predicate anomalies are not checked: no micro-operation has a predicate\n");
        if self.verified > 0 {
            let _ = writeln!(text, "  {} verified", counted(self.verified, "finding"));
        }
        let word = match self.verdict() {
            Verdict::Ok => "OK",
            Verdict::Violation => "FAIL",
            Verdict::Unknown => "UNKNOWN",
        };
        let _ = writeln!(text, "{word}  {}: {}, {}", self.name, self.conclusion(), show_took(self.took));
        text
    }

    fn show_ladder(&self, text: &mut String) {
        text.push_str("levels\n");
        for level in Level::all() {
            let against: Vec<String> = self.report.against(level).map(|finding| finding.anomaly.name()).collect();
            let line =
                format!("  {:<36} {:<9}  {}", level.name(), self.report.verdict(level).name(), against.join(", "));
            let _ = writeln!(text, "{}", line.trim_end());
        }
    }

    fn show(&self, finding: &Finding, level: Level, text: &mut String) {
        let times = if finding.times > 1 { format!(", {} times", finding.times) } else { String::new() };
        let _ = writeln!(text, "FAIL  {}  (forbidden by {}{times})", finding.anomaly.name(), level.name());
        let _ = writeln!(text, "  {}", finding.words);
        if finding.edges.is_empty() {
            for id in finding.operations.iter().take(OPERATIONS_MAX) {
                let _ = writeln!(text, "    {}", self.transaction(*id));
            }
            return;
        }
        for (at, edge) in finding.edges.iter().take(OPERATIONS_MAX).enumerate() {
            let _ = writeln!(text, "    T{}  {}", at + 1, self.transaction(edge.from));
            let _ = writeln!(text, "     │  {}  {}\n     ▼", edge.dependency.name(), edge.words);
        }
        if finding.edges.len() > OPERATIONS_MAX {
            let _ = writeln!(text, "     … and {} more\n     ▼", finding.edges.len() - OPERATIONS_MAX);
        }
        let _ = writeln!(text, "    T1{}", if finding.is_shortest { "" } else { "  (a shorter cycle may exist)" });
    }

    /// Formats a transaction on one line.
    fn transaction(&self, id: OperationId) -> String {
        let operation = self.history.operation(id);
        let client = self.history.client_name(operation.client);
        let mops = if let Value::List(mops) = &operation.value { &mops[..] } else { &[] };
        let mut shown: Vec<String> = mops.iter().take(MOPS_MAX).map(micro_operation).collect();
        if mops.len() > MOPS_MAX {
            shown.push(format!("… {} more", mops.len() - MOPS_MAX));
        }
        let outcome = match operation.outcome {
            Outcome::Ok => "",
            Outcome::Fail => "  failed",
            Outcome::Unknown => "  unknown",
        };
        format!("{client}  {}  {}{outcome}", name(self.history, id), shown.join(" "))
    }

    /// Returns a short summary of the verdict.
    fn conclusion(&self) -> String {
        let level = self.asked.level().name();
        let strongest = self.report.strongest();
        let holds = match strongest.as_slice() {
            [] => "no level holds".to_string(),
            [one] => format!("strongest level that holds: {}", one.name()),
            several => format!("strongest levels that hold: {}", names(several)),
        };
        let mut words = match (self.asked, self.verdict()) {
            (TxnAsked::Strongest, _) => holds,
            (_, Verdict::Ok) => level,
            (_, Verdict::Violation) if self.report.ended.is_some() => format!("not {level}"),
            (_, Verdict::Violation) => format!("not {level}; {holds}"),
            (_, Verdict::Unknown) => format!("could not decide whether it is {level}"),
        };
        if self.report.answers == 0 && self.verdict() == Verdict::Ok {
            words.push_str("; no answer was observed");
        }
        words
    }

    pub(crate) fn json(&self) -> String {
        let (report, level, verdict) = (self.report, self.asked.level(), self.verdict());
        let [ok, failed, unknown] = report.outcomes;
        let mut json = String::from("{\"schema\":\"quorate.check/1\",\"file\":");
        put_text(self.name, &mut json);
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
        json.push_str(",\"notes\":[");
        put_all(self.notes, &mut json, |note, json| put_text(note, json));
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
        match report.ended {
            Some(budget) => put_text(budget, &mut json),
            None => json.push_str("null"),
        }
        json.push_str(",\"strongest\":[");
        put_all(&report.strongest(), &mut json, |level, json| put_text(&level.name(), json));
        json.push_str("],\"levels\":[");
        let levels: Vec<Level> = Level::all().collect();
        put_all(&levels, &mut json, |level, json| {
            let _ = write!(json, "{{\"level\":\"{}\",\"verdict\":\"{}\"", level.name(), report.verdict(*level).name());
            json.push_str(",\"against\":[");
            let against: Vec<&Finding> = report.against(*level).collect();
            put_all(&against, json, |finding, json| put_text(&finding.anomaly.name(), json));
            json.push_str("]}");
        });
        json.push_str("],\"violations\":[");
        let against: Vec<&Finding> = report.against(level).collect();
        put_all(&against, &mut json, |finding, json| self.put_finding(finding, json));
        json.push_str("],\"allowed\":[");
        let allowed: Vec<&Finding> = report.findings.iter().filter(|found| !level.forbids(found.anomaly)).collect();
        put_all(&allowed, &mut json, |finding, json| self.put_finding(finding, json));
        json.push_str("]}");
        json
    }

    fn put_finding(&self, finding: &Finding, json: &mut String) {
        let _ = write!(json, "{{\"anomaly\":\"{}\",\"times\":{},\"key\":", finding.anomaly.name(), finding.times);
        match &finding.key {
            Some(key) => put_value(key, json),
            None => json.push_str("null"),
        }
        json.push_str(",\"values\":[");
        put_all(&finding.values, json, put_value);
        let _ = write!(json, "],\"shortest\":{},\"words\":", finding.is_shortest);
        put_text(&finding.words, json);
        json.push_str(",\"operations\":[");
        put_all(&finding.operations, json, |id, json| put_operation(self.history, *id, json));
        json.push_str("],\"edges\":[");
        put_all(&finding.edges, json, |edge, json| {
            let (from, to) = (edge.from, edge.to);
            let _ = write!(json, "{{\"from\":{from},\"to\":{to},\"type\":\"{}\",\"words\":", edge.dependency.name());
            put_text(&edge.words, json);
            json.push('}');
        });
        json.push_str("]}");
    }
}

fn put_all<T>(all: &[T], json: &mut String, put: impl Fn(&T, &mut String)) {
    for (at, one) in all.iter().enumerate() {
        if at > 0 {
            json.push(',');
        }
        put(one, json);
    }
}
