//! The HTML page for a checked history: violations first, then a view of any key or client, then latency and
//! throughput.

use std::collections::{BTreeSet, HashMap};

use quorate_checker::{Finding, Judged, KeyId, KeyReport, NEVER, Operation, OperationId, Time, Verdict, label};
use quorate_console::format::grouped;
use serde_json::{Value, json};

use super::plots::over_time;
use super::strings::Strings;
use super::{Page, fitted, steps};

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
pub(crate) struct Picture<'a> {
    /// The name of the checked file.
    pub(crate) name: &'a str,
    pub(crate) verdict: Verdict,
    /// The report as the command line prints it.
    pub(crate) words: &'a str,
    pub(crate) judged: &'a Judged,
    pub(crate) bytes_max: u64,
}

/// The page data that does not depend on how many operations fit.
struct Frame {
    /// All operations, most relevant first.
    nearest: Vec<OperationId>,
    /// The offset subtracted from times that are too large for JavaScript to represent exactly.
    origin: Time,
    /// Each operation's position in the linearization of its key, starting at 1; 0 if it has none.
    places: Vec<u32>,
    plots: Value,
}

impl Picture<'_> {
    /// Renders the complete page.
    pub(crate) fn html(&self) -> String {
        let Judged { history, keys, .. } = self.judged;
        let mut places = vec![0; history.len()];
        for order in keys.iter().filter_map(|key| key.witness.as_ref()) {
            order.iter().zip(1..).for_each(|(id, place)| places[*id as usize] = place);
        }
        let origin = self.origin();
        let frame = Frame { nearest: self.nearest_first(), origin, places, plots: over_time(history, origin) };
        let most = history.len().min((self.bytes_max / OPERATION_BYTES_MIN) as usize);
        fitted(self.bytes_max, most, |count| self.page(&frame, count)).1
    }

    /// Returns the time offset. It is nonzero if times exceed JavaScript's exact range, as nanoseconds since 1970 do.
    fn origin(&self) -> Time {
        let operations = self.judged.history.operations().iter();
        let ends = operations.clone().map(Operation::end).filter(|end| *end != NEVER);
        match operations.map(|operation| operation.invoke).min() {
            Some(first) if ends.max().unwrap_or(first).max(first.saturating_abs()) >= EXACT_MAX => first,
            Some(_) | None => 0,
        }
    }

    /// Orders operations by relevance: those in findings first, then by distance in time from the first finding,
    /// favouring its key.
    fn nearest_first(&self) -> Vec<OperationId> {
        let Judged { history, findings, .. } = self.judged;
        let telling: BTreeSet<OperationId> = findings.iter().take(FINDINGS_MAX).flat_map(drawn).collect();
        let operations = |ids: &[OperationId]| ids.iter().map(|id| history.operation(*id)).collect::<Vec<_>>();
        let first = findings.first().map(|finding| operations(&finding.operations)).unwrap_or_default();
        let ended =
            first.iter().map(|operation| if operation.end() == NEVER { operation.invoke } else { operation.end() });
        let began = history.operations().iter().map(|operation| operation.invoke);
        let center = ended.max().or_else(|| began.min()).unwrap_or(0);
        let key = findings.first().and_then(|finding| finding.key);
        let far = |operation: &Operation| {
            let far = operation.invoke.abs_diff(center);
            if Some(operation.key) == key { far / 16 } else { far }
        };
        let all = history.operations().iter().zip(0..);
        let mut order: Vec<_> = all.map(|(operation, id)| (!telling.contains(&id), far(operation), id)).collect();
        order.sort_unstable();
        order.into_iter().map(|(_, _, id)| id).collect()
    }

    fn page(&self, frame: &Frame, count: usize) -> String {
        let Judged { history, findings, .. } = self.judged;
        let mut ids = frame.nearest[..count].to_vec();
        ids.sort_unstable_by_key(|id| (history.operation(*id).invoke, *id));
        let findings = &findings[..findings.len().min(FINDINGS_MAX)];
        let telling: BTreeSet<OperationId> = findings.iter().flat_map(drawn).collect();
        let places: HashMap<OperationId, usize> =
            ids.iter().zip(0..).filter(|(id, _)| telling.contains(id)).map(|(id, place)| (*id, place)).collect();
        let (keys, key_places) = self.keys(&ids);
        let findings = findings.iter().map(|finding| {
            json!({
                "name": finding.name, "words": finding.words, "all": finding.operations.len(),
                "key": finding.key.and_then(|key| key_places.get(&key)),
                "operations": drawn(finding).filter_map(|id| places.get(&id)).collect::<Vec<_>>(),
            })
        });
        let findings: Vec<Value> = findings.collect();
        let mut data = self.columns(frame, &ids, &key_places);
        data["clock"] = json!(history.clock().name());
        data["origin"] = json!((frame.origin != 0).then(|| history.clock().show(frame.origin)));
        data["findings"] = json!(findings);
        data["keys"] = json!(keys);
        data["key_count"] = json!(history.keys().len());
        data["plots"] = frame.plots.clone();
        Page {
            title: &format!("{}: {}", self.name, self.verdict.name()),
            verdict: self.verdict.name(),
            headline: self.name,
            words: self.words,
            left_out: self.left_out(count),
            body: include_str!("history.html"),
            script: SCRIPT,
            data: &data,
        }
        .html()
    }

    /// Returns the key table and each key's index in it. Keys are sorted by worst verdict, then by size, followed by
    /// any other keys of the shown operations.
    fn keys(&self, ids: &[OperationId]) -> (Vec<Value>, HashMap<KeyId, usize>) {
        let Judged { history, keys, .. } = self.judged;
        let mut reports: Vec<&KeyReport> = keys.iter().collect();
        reports.sort_by_key(|report| (std::cmp::Reverse((report.verdict, report.operations)), report.key));
        let by_key: HashMap<KeyId, &KeyReport> = reports.iter().map(|report| (report.key, *report)).collect();
        let shown = ids.iter().map(|id| history.operation(*id).key);
        let (mut rows, mut places) = (Vec::new(), HashMap::new());
        for key in reports.iter().take(KEYS_MAX).map(|report| report.key).chain(shown) {
            places.entry(key).or_insert_with(|| {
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
        (rows, places)
    }

    fn columns(&self, frame: &Frame, ids: &[OperationId], keys: &HashMap<KeyId, usize>) -> Value {
        let history = &self.judged.history;
        let operations = || ids.iter().map(|id| history.operation(*id));
        let (mut texts, mut clients) = (Strings::new(), Strings::new());
        json!({
            "ops": {
                "from": steps(operations().map(|operation| operation.invoke - frame.origin)),
                "took": operations().map(|operation| match operation.end() {
                    NEVER => -1,
                    end => end - operation.invoke,
                }).collect::<Vec<_>>(),
                "outcome": operations().map(|operation| operation.outcome as u8).collect::<Vec<_>>(),
                "key": operations().map(|operation| keys[&operation.key]).collect::<Vec<_>>(),
                "client": operations().map(|operation| clients.place(history.client_name(operation.client))).collect::<Vec<_>>(),
                "words": ids.iter().map(|id| texts.place(&label(history, *id))).collect::<Vec<_>>(),
                "line": steps(operations().map(|operation| i64::from(operation.line))),
                "order": ids.iter().map(|id| frame.places[*id as usize]).collect::<Vec<_>>(),
            },
            "clients": clients.into_texts(),
            "texts": texts.into_texts(),
        })
    }

    fn left_out(&self, shown: usize) -> Option<String> {
        let all = self.judged.history.len();
        let budget = self.bytes_max.div_ceil(1_000_000) * 10;
        (shown < all).then(|| {
            let center = if self.judged.findings.is_empty() { "the beginning" } else { "the first finding" };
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

/// Returns the operations of a finding that fit in a diagram, most relevant first.
fn drawn(finding: &Finding) -> impl Iterator<Item = OperationId> + '_ {
    finding.operations.iter().copied().take(DRAWN_MAX)
}
