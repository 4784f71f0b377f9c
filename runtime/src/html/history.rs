//! The page of a judged history: what is wrong first, then any key or client, then latency and rate.

use std::collections::{BTreeSet, HashMap};

use quorate_checker::{Finding, Judged, KeyId, KeyReport, NEVER, Operation, OperationId, Time, Verdict, label};
use quorate_console::format::grouped;
use serde_json::{Value, json};

use super::plots::over_time;
use super::strings::Strings;
use super::{Page, fitted, steps};

pub(super) const SCRIPT: &str = include_str!("history.js");

/// Bytes that an operation takes at least.
const OPERATION_BYTES_MIN: u64 = 24;
/// Findings that are drawn.
const FINDINGS_MAX: usize = 100;
/// Operations of one finding that are drawn: a search hands over all that it had.
const DRAWN_MAX: usize = 60;
/// Keys that are listed, the worst first.
const KEYS_MAX: usize = 2_000;
/// The largest whole number that every browser holds exactly.
const EXACT_MAX: Time = 1 << 53;

/// What is drawn.
pub(crate) struct Picture<'a> {
    /// The file that was judged.
    pub(crate) name: &'a str,
    pub(crate) verdict: Verdict,
    /// The report in words, as the command line prints it.
    pub(crate) words: &'a str,
    pub(crate) judged: &'a Judged,
    pub(crate) bytes_max: u64,
}

/// What is the same however many operations have room.
struct Frame {
    /// All operations, those first without which the page would say little.
    nearest: Vec<OperationId>,
    /// What times count from, where they are longer than what a browser reads.
    origin: Time,
    /// Where each operation stands in an order of its key that explains every answer; 0 is nowhere.
    places: Vec<u32>,
    plots: Value,
}

impl Picture<'_> {
    /// The whole page.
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

    /// Times since 1970 in nanoseconds are longer than what a browser reads exactly.
    fn origin(&self) -> Time {
        let operations = self.judged.history.operations().iter();
        let ends = operations.clone().map(Operation::end).filter(|end| *end != NEVER);
        match operations.map(|operation| operation.invoke).min() {
            Some(first) if ends.max().unwrap_or(first).max(first.saturating_abs()) >= EXACT_MAX => first,
            Some(_) | None => 0,
        }
    }

    /// What shows a finding, then what lies close in time to the first one, above all on its key.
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

    /// The keys that are listed, and where each stands: the worst, then the largest, and those of the operations.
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
                "Only {shown} of {all} operations are in this file, those closest in time to {center}; verdicts, latencies \
                 and rates are of all. More of them: quorate check {} --html FILE --html-budget {budget}MB",
                self.name
            )
        })
    }
}

/// The operations of a finding that have room in a picture, the telling ones first.
fn drawn(finding: &Finding) -> impl Iterator<Item = OperationId> + '_ {
    finding.operations.iter().copied().take(DRAWN_MAX)
}
