//! The HTML page for a checked history: violations first, then a view of any key or client, then latency and
//! throughput.

use std::collections::{BTreeSet, HashMap};

use quorate_checker::{
    CheckedHistory, Finding, History, KeyId, KeyReport, NEVER, Operation, OperationId, Time, Verdict, label,
};
use quorate_console::format::grouped;
use serde_json::{Value, json};

use super::plots::plot_data;
use super::strings::StringTable;
use super::{Page, delta_encode, fit_to_budget};

pub(super) const SCRIPT: &str = include_str!("history.js");

/// Lower bound on the bytes that one operation adds to the page.
const OPERATION_BYTES_MIN: u64 = 24;
/// Maximum number of findings shown.
const FINDINGS_MAX: usize = 100;
/// Maximum number of operations drawn per finding. A finding from a search includes all operations that were searched.
const DRAWN_MAX: usize = 60;
/// Maximum number of keys listed, worst verdict first.
const KEYS_MAX: usize = 2_000;
/// The limit up to which JavaScript represents integers exactly.
const EXACT_MAX: Time = 1 << 53;

/// The inputs for a history's page.
pub(crate) struct HistoryPage<'a> {
    /// The name of the checked file.
    pub(crate) name: &'a str,
    pub(crate) verdict: Verdict,
    /// The report as the command line prints it.
    pub(crate) report_text: &'a str,
    pub(crate) checked: &'a CheckedHistory,
    pub(crate) bytes_max: u64,
}

/// The page data that does not depend on how many operations fit.
struct SharedData {
    /// All operations, most relevant first.
    by_relevance: Vec<OperationId>,
    /// The offset subtracted from times that are too large for JavaScript to represent exactly.
    origin: Time,
    /// Each operation's position in the linearization of its key, starting at 1; 0 if it has none.
    linearization_positions: Vec<u32>,
    plots: Value,
}

impl HistoryPage<'_> {
    /// Renders the complete page.
    pub(crate) fn html(&self) -> String {
        let CheckedHistory { history, keys, .. } = self.checked;
        let mut positions = vec![0; history.len()];
        for order in keys.iter().filter_map(|key| key.witness.as_ref()) {
            order.iter().zip(1..).for_each(|(id, position)| positions[*id as usize] = position);
        }
        let origin = self.origin();
        let shared = SharedData {
            by_relevance: self.order_by_relevance(),
            origin,
            linearization_positions: positions,
            plots: plot_data(history, origin),
        };
        let max_count = history.len().min((self.bytes_max / OPERATION_BYTES_MIN) as usize);
        fit_to_budget(self.bytes_max, max_count, |count| self.page(&shared, count)).1
    }

    /// Returns the time offset. It is nonzero if times exceed JavaScript's exact range, as nanoseconds since 1970 do.
    fn origin(&self) -> Time {
        let operations = self.checked.history.operations().iter();
        let ends = operations.clone().map(Operation::end).filter(|end| *end != NEVER);
        match operations.map(|operation| operation.invoke).min() {
            Some(first) if ends.max().unwrap_or(first).max(first.saturating_abs()) >= EXACT_MAX => first,
            Some(_) | None => 0,
        }
    }

    /// Orders operations by relevance: those in findings first, then by distance in time from the first finding,
    /// favouring its key.
    fn order_by_relevance(&self) -> Vec<OperationId> {
        let CheckedHistory { history, findings, .. } = self.checked;
        let in_findings: BTreeSet<OperationId> =
            findings.iter().take(FINDINGS_MAX).flat_map(drawn_operations).collect();
        let operations = |ids: &[OperationId]| ids.iter().map(|id| history.operation(*id)).collect::<Vec<_>>();
        let first = findings.first().map_or_default(|finding| operations(&finding.operations));
        let end_times =
            first.iter().map(|operation| if operation.end() == NEVER { operation.invoke } else { operation.end() });
        let start_times = history.operations().iter().map(|operation| operation.invoke);
        let center = end_times.max().or_else(|| start_times.min()).unwrap_or(0);
        let key = findings.first().and_then(|finding| finding.key);
        let distance = |operation: &Operation| {
            let distance = operation.invoke.abs_diff(center);
            if Some(operation.key) == key { distance / 16 } else { distance }
        };
        let all = history.operations().iter().zip(0..);
        let mut order: Vec<_> =
            all.map(|(operation, id)| (!in_findings.contains(&id), distance(operation), id)).collect();
        order.sort_unstable();
        order.into_iter().map(|(_, _, id)| id).collect()
    }

    fn page(&self, shared: &SharedData, count: usize) -> String {
        let CheckedHistory { history, findings, .. } = self.checked;
        let mut ids = shared.by_relevance[..count].to_vec();
        ids.sort_unstable_by_key(|id| (history.operation(*id).invoke, *id));
        let findings = &findings[..findings.len().min(FINDINGS_MAX)];
        let in_findings: BTreeSet<OperationId> = findings.iter().flat_map(drawn_operations).collect();
        let positions: HashMap<OperationId, usize> = ids
            .iter()
            .zip(0..)
            .filter(|(id, _)| in_findings.contains(id))
            .map(|(id, position)| (*id, position))
            .collect();
        let (keys, key_indices) = self.keys(&ids);
        let findings = findings.iter().map(|finding| {
            json!({
                "name": finding.name, "words": finding.words, "all": finding.operations.len(),
                "key": finding.key.and_then(|key| key_indices.get(&key)),
                "operations": drawn_operations(finding).filter_map(|id| positions.get(&id)).collect::<Vec<_>>(),
            })
        });
        let findings: Vec<Value> = findings.collect();
        let mut data = self.columns(shared, &ids, &key_indices);
        data["clock"] = json!(history.clock().name());
        data["origin"] = json!((shared.origin != 0).then(|| history.show_time(shared.origin)));
        data["tick"] = json!(tick_length(history));
        data["findings"] = json!(findings);
        data["keys"] = json!(keys);
        data["key_count"] = json!(history.keys().len());
        data["plots"] = shared.plots.clone();
        Page {
            title: &format!("{}: {}", self.name, self.verdict.name()),
            verdict: self.verdict.name(),
            headline: self.name,
            report_text: self.report_text,
            omission_note: self.omission_note(count),
            body: include_str!("history.html"),
            script: SCRIPT,
            data: &data,
        }
        .html()
    }

    /// Returns the key table and each key's index in it. Keys are sorted by worst verdict, then by size, followed by
    /// any other keys of the shown operations.
    fn keys(&self, ids: &[OperationId]) -> (Vec<Value>, HashMap<KeyId, usize>) {
        let CheckedHistory { history, keys, .. } = self.checked;
        let mut reports: Vec<&KeyReport> = keys.iter().collect();
        reports.sort_by_key(|report| (std::cmp::Reverse((report.verdict, report.operations)), report.key));
        let by_key: HashMap<KeyId, &KeyReport> = reports.iter().map(|report| (report.key, *report)).collect();
        let shown = ids.iter().map(|id| history.operation(*id).key);
        let (mut rows, mut positions) = (Vec::new(), HashMap::new());
        for key in reports.iter().take(KEYS_MAX).map(|report| report.key).chain(shown) {
            positions.entry(key).or_insert_with(|| {
                let report = by_key.get(&key);
                rows.push(json!([
                    history.key_name(key),
                    report.map(|report| report.verdict.name()),
                    report.map(|report| report.operations),
                    report.map(|report| report.method.name()),
                    report.and_then(|report| report.blocked.as_ref()).map(|blocked| blocked.budget),
                ]));
                rows.len() - 1
            });
        }
        (rows, positions)
    }

    fn columns(&self, shared: &SharedData, ids: &[OperationId], keys: &HashMap<KeyId, usize>) -> Value {
        let history = &self.checked.history;
        let operations = || ids.iter().map(|id| history.operation(*id));
        let (mut texts, mut clients) = (StringTable::new(), StringTable::new());
        json!({
            "ops": {
                "from": delta_encode(operations().map(|operation| operation.invoke - shared.origin)),
                "took": operations().map(|operation| match operation.end() {
                    NEVER => -1,
                    end => end - operation.invoke,
                }).collect::<Vec<_>>(),
                "times": operations().flat_map(|operation| [operation.invoke, operation.end()]).map(|time| history.show_time(time)).collect::<Vec<_>>(),
                "outcome": operations().map(|operation| operation.outcome as u8).collect::<Vec<_>>(),
                "key": operations().map(|operation| keys[&operation.key]).collect::<Vec<_>>(),
                "client": operations().map(|operation| clients.intern(history.client_name(operation.client))).collect::<Vec<_>>(),
                "words": ids.iter().map(|id| texts.intern(&label(history, *id))).collect::<Vec<_>>(),
                "line": delta_encode(operations().map(|operation| i64::from(operation.line))),
                "order": ids.iter().map(|id| shared.linearization_positions[*id as usize]).collect::<Vec<_>>(),
            },
            "clients": clients.into_texts(),
            "texts": texts.into_texts(),
        })
    }

    fn omission_note(&self, shown: usize) -> Option<String> {
        let all = self.checked.history.len();
        let budget = self.bytes_max.div_ceil(1_000_000) * 10;
        (shown < all).then(|| {
            let center = if self.checked.findings.is_empty() { "the beginning" } else { "the first finding" };
            let [shown, all] = [shown, all].map(|count| grouped(count as u64));
            format!(
                "This file contains only {shown} of {all} operations, those closest in time to {center}; verdicts, \
                 latencies and rates cover all operations. To include more: quorate check {} --html FILE \
                 --html-budget {budget}MB",
                self.name
            )
        })
    }
}

/// Returns the length of one tick in seconds or, if the clock has no unit, in the scale of the file.
fn tick_length(history: &History) -> f64 {
    let tick = history.show_duration(1);
    tick.trim_end_matches('s').parse().ok().filter(|tick| *tick > 0.0).unwrap_or(1.0)
}

/// Returns the operations of a finding that fit in a diagram, most relevant first.
fn drawn_operations(finding: &Finding) -> impl Iterator<Item = OperationId> + '_ {
    finding.operations.iter().copied().take(DRAWN_MAX)
}
