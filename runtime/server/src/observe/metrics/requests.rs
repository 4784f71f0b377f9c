//! Metrics for completed client requests.
//!
//! Series are looked up by index rather than by label, in a table whose cells are filled on first use. An idle node
//! therefore exports few series, and a busy one pays only a few atomic additions per request.

use super::labels::{DurationLabels, OpLabel, RequestLabels};
use super::request_histogram::RequestHistogram;
use super::{Api, Level, Metrics, Op, RequestResult};
use prometheus_client::metrics::counter::Counter;
use quorate_console::failure_counts::{FailureKind, SLOW_MICROS};
use quorate_core::types::keyspace::Keyspace;
use std::sync::{Mutex, OnceLock, PoisonError};

/// Number of keyspaces with their own series. Any further ones share one series, which bounds the label cardinality.
const LABELLED_KEYSPACES_MAX: usize = 16;

/// The table of lazily created series. See the module documentation.
pub(super) struct RequestSeries {
    requests: Vec<OnceLock<Counter>>,
    durations: Vec<OnceLock<RequestHistogram>>,
    /// Prefix and mode of each keyspace, by its number.
    keyspaces: Mutex<Vec<(String, &'static str)>>,
}

impl Default for RequestSeries {
    fn default() -> Self {
        let requests_max = Api::COUNT * Op::ALL.len() * Level::ALL.len() * RequestResult::ALL.len();
        let durations_max = Api::COUNT * Op::ALL.len() * Level::ALL.len() * (LABELLED_KEYSPACES_MAX + 2);
        Self {
            requests: std::iter::repeat_with(OnceLock::new).take(requests_max).collect(),
            durations: std::iter::repeat_with(OnceLock::new).take(durations_max).collect(),
            keyspaces: Mutex::default(),
        }
    }
}

impl Metrics {
    /// Registers the keyspaces by which requests are labelled. A later call may only append to the list.
    pub(crate) fn name_keyspaces(&self, keyspaces: &[Keyspace]) {
        let labels_of = |keyspace: &Keyspace| (keyspace.prefix.escape_ascii().to_string(), keyspace.rules().name);
        *self.cells.keyspaces.lock().unwrap_or_else(PoisonError::into_inner) =
            keyspaces.iter().map(labels_of).collect();
    }

    /// Counts one completed request. `keyspace` is the index of its keyspace, or `None` for a multi-key request.
    pub(crate) fn record_request(
        &self,
        (api, op): (Api, Op),
        keyspace: Option<usize>,
        level: Level,
        result: RequestResult,
        micros: u64,
    ) {
        let row = (api as usize * Op::ALL.len() + op as usize) * Level::ALL.len() + level as usize;
        let column = keyspace.map_or(0, |number| number.min(LABELLED_KEYSPACES_MAX) + 1);
        let duration_cell = &self.cells.durations[row * (LABELLED_KEYSPACES_MAX + 2) + column];
        let histogram = duration_cell.get_or_init(|| {
            let known = self.cells.keyspaces.lock().unwrap_or_else(PoisonError::into_inner);
            let (keyspace, mode) = match keyspace.and_then(|number| known.get(number)) {
                Some((prefix, mode)) if column <= LABELLED_KEYSPACES_MAX => (prefix.clone(), *mode),
                Some(_) => (String::new(), "others"),
                None => (String::new(), "several"),
            };
            let labels = DurationLabels { api: api.label(), op: op.label(), keyspace, mode, level: level.label() };
            self.durations.get_or_create(&labels).clone()
        });
        histogram.observe(micros);
        let cell = &self.cells.requests[row * RequestResult::ALL.len() + result as usize];
        let counter = cell.get_or_init(|| {
            let labels =
                RequestLabels { api: api.label(), op: op.label(), level: level.label(), result: result.label() };
            self.requests.get_or_create(&labels).clone()
        });
        counter.inc();
        if result == RequestResult::Shed {
            self.bad_ends.count(FailureKind::Shed);
        }
        if micros > SLOW_MICROS {
            self.bad_ends.count(FailureKind::Slow);
        }
        self.load.count(op == Op::Get, !matches!(result, RequestResult::Ok | RequestResult::Miss), micros);
    }

    /// Counts one request that could not reach a quorum.
    pub(crate) fn quorum_short(&self, op: Op) {
        self.bad_ends.count(FailureKind::Short);
        self.shortfalls.get_or_create(&OpLabel { op: op.label() }).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::keyspace::Mode;

    #[test]
    fn completed_requests_appear_under_their_labels() {
        let metrics = Metrics::new("0.1.0", "abc", "1");
        let keyspace = |prefix: String| Keyspace::new(prefix.into(), Mode::Lww, [3, 2, 2]);
        metrics.name_keyspaces(&(0..20).map(|number| keyspace(format!("k{number}:"))).collect::<Vec<_>>());
        metrics.record_request((Api::Resp, Op::Get), Some(1), Level::Quorum, RequestResult::Miss, 250);
        metrics.record_request((Api::Resp, Op::Get), Some(1), Level::Quorum, RequestResult::Miss, 350);
        for number in [15, 16, 19] {
            metrics.record_request((Api::Resp, Op::Put), Some(number), Level::Quorum, RequestResult::Ok, 350);
        }
        let text = metrics.encode();
        let counted = r#"quorate_requests_total{api="resp",op="get",level="quorum",result="miss"} 2"#;
        assert!(text.contains(counted), "{text}");
        for (labels, count) in [
            (r#"op="get",keyspace="k1:",mode="lww""#, 2),
            (r#"op="put",keyspace="k15:",mode="lww""#, 1),
            (r#"op="put",keyspace="",mode="others""#, 2),
        ] {
            let row =
                format!(r#"quorate_request_duration_seconds_count{{api="resp",{labels},level="quorum"}} {count}"#);
            assert!(text.contains(&row), "{row}\n{text}");
        }
        assert!(text.contains(r#"quorate_build_info{version="0.1.0",commit="abc",schema="1"} 1"#), "{text}");
        assert!(text.ends_with("# EOF\n"));
    }
}
