//! The clients that scan. Each requests one page at a time, from its coordinators in turn, and retries a page that
//! fails with the same cursor. Scans are not part of the client history.

use super::requests::consistency;
use crate::oracle::{AnsweredPage, Observation};
use crate::rng::{Purpose, SplitMix, Stream};
use crate::world::context::Context;
use crate::world::event::{Event, ScanStep};
use crate::world::machine::hosts::Hosts;
use bytes::Bytes;
use quorate_core::Input;
use quorate_core::io::effect::ClientResponse;
use quorate_core::io::input::Request;
use quorate_core::io::scan::{ScanCursor, ScanQuery};
use quorate_core::types::id::{CallId, PartitionId};
use quorate_traces::{Plan, ScanPlan};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The number of consecutive failures after which a planned scan gives up.
const FAILURES_MAX: u32 = 4;
/// A client waits this many request timeouts for a page.
const TIMEOUT_FACTOR: u64 = 3;

/// All scans of a run: the planned ones, followed by the final one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Scans {
    all: Vec<Scan>,
    /// The seed from which latencies are derived.
    seed: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Scan {
    #[serde(with = "crate::as_json")]
    plan: Arc<ScanPlan>,
    /// The cursor of the next page, or `None` once the scan has ended.
    cursor: Option<ScanCursor>,
    /// The number of the current request. Events and responses of earlier ones are ignored.
    request: u32,
    /// The failures that may still follow in a row, or `None` if the scan never gives up.
    failures_left: Option<u32>,
}

impl Scans {
    pub(super) fn new(plan: &Plan) -> Self {
        let seed = Stream::new(plan.shape.seed, Purpose::Client, 1).next_u64();
        Self { all: plan.scans.iter().map(|scan| Scan::new(scan.clone(), Some(FAILURES_MAX))).collect(), seed }
    }

    /// Rejects scans that the plan's cluster cannot run.
    pub(crate) fn check(&self, plan: &Plan) -> Result<(), String> {
        let cluster = &plan.shape.cluster;
        self.all.iter().try_for_each(|scan| scan.plan.check(cluster.machines(), cluster.partitions))
    }

    pub(super) fn schedule(&self, cx: &mut Context) {
        (0..self.all.len()).for_each(|scan| self.schedule_step(cx, scan, self.all[scan].plan.at, ScanStep::Send));
    }

    /// Starts a scan beyond the plan, which retries until it completes.
    pub(crate) fn add(&mut self, cx: &mut Context, plan: ScanPlan) {
        self.all.push(Scan::new(plan, None));
        self.schedule_step(cx, self.all.len() - 1, cx.now, ScanStep::Send);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn open_count(&self) -> usize {
        self.all.iter().filter(|scan| scan.cursor.is_some()).count()
    }

    /// Returns the number of requests so far.
    pub(crate) fn request_count(&self) -> u64 {
        self.all.iter().map(|scan| u64::from(scan.request)).sum()
    }

    /// Handles a step of a request. Returns the input for the coordinator, if the request has reached one.
    pub(crate) fn on_step(
        &mut self,
        cx: &mut Context,
        hosts: &Hosts,
        scan: u32,
        request: u32,
        step: ScanStep,
    ) -> Option<(usize, Input)> {
        let (index, state) = (scan as usize, &self.all[scan as usize]);
        let cursor = state.cursor.clone().filter(|_| state.request == request)?;
        let ScanPlan { limit, values, level, partition, .. } = *state.plan;
        match step {
            ScanStep::Send => {
                hosts.count_pairs(cx, crate::pairs::PairEvent::Scan);
                cx.observe(Observation::PageRequested { scan, level });
                let node = state.coordinator() as u32;
                self.schedule_step(cx, index, cx.now + self.latency(cx, index), ScanStep::Arrive { node });
                let timeout = TIMEOUT_FACTOR * cx.plan.shape.timeouts.request;
                self.schedule_step(cx, index, cx.now + timeout, ScanStep::Timeout);
            }
            ScanStep::Arrive { node } if hosts.all[node as usize].running().is_some() => {
                let query = ScanQuery::new(cursor).with_limit(limit).with_values(values).with_prefix(state.prefix());
                let query = partition.into_iter().map(PartitionId).fold(query, ScanQuery::with_partition);
                let call =
                    CallId { connection: u64::from(scan), sequence: Context::FIRST_SCAN_CALL + u64::from(request) };
                return Some((
                    node as usize,
                    Input::Client { call, request: Request::scan(query, consistency(level), None) },
                ));
            }
            ScanStep::Arrive { .. } | ScanStep::Timeout => self.on_failure(cx, index),
        }
        None
    }

    /// Handles a coordinator's response.
    pub(crate) fn on_response(&mut self, cx: &mut Context, call: CallId, response: &ClientResponse) {
        let (scan, index) = (call.connection as u32, call.connection as usize);
        let state = &mut self.all[index];
        let is_current = call.sequence == Context::FIRST_SCAN_CALL + u64::from(state.request);
        // The client has timed out.
        let Some(cursor) = state.cursor.as_ref().filter(|_| is_current) else { return };
        let Ok(page) = response.outcome.page().cloned() else { return self.on_failure(cx, index) };
        let ScanPlan { limit, values: has_values, partition, .. } = *state.plan;
        let (coordinator, prefix) = (state.coordinator(), &state.prefix());
        let answer = AnsweredPage { coordinator, cursor, limit, has_values, partition, prefix, page: &page };
        cx.observe(Observation::PageAnswered { scan, answer });
        if page.next.as_ref().is_some_and(|next| next.after().is_some()) {
            cx.hit_coverage_point("scan client: a page ends inside a partition");
        }
        state.failures_left = state.failures_left.map(|_| FAILURES_MAX);
        (state.cursor, state.request) = (page.next, state.request + 1);
        if state.cursor.is_some() {
            return self.schedule_step(cx, index, cx.now + self.latency(cx, index), ScanStep::Send);
        }
        cx.hit_coverage_point("scan client: a scan completes");
        let evidence = cx.oracles.scans.finish(scan);
        if evidence.has_required_key {
            cx.hit_coverage_point("scan client: a complete scan has listed a key that it had to");
        }
        if evidence.has_deleted_key {
            cx.hit_coverage_point("scan client: a complete scan has omitted a deleted key");
        }
    }

    fn on_failure(&mut self, cx: &mut Context, index: usize) {
        let state = &mut self.all[index];
        state.request += 1;
        state.failures_left = state.failures_left.map(|left| left - 1);
        if state.failures_left == Some(0) {
            state.cursor = None;
            cx.oracles.scans.finish(index as u32);
            return cx.hit_coverage_point("scan client: a scan gives up");
        }
        self.schedule_step(cx, index, cx.now + cx.plan.shape.timeouts.request / 8 + 1, ScanStep::Send);
    }

    /// Returns the latency between a scan's client and its coordinator. It is independent of all other scans.
    fn latency(&self, cx: &Context, index: usize) -> u64 {
        let Scan { plan, request, .. } = &self.all[index];
        SplitMix(self.seed ^ plan.at.rotate_left(24) ^ u64::from(*request)).latency(&cx.plan.shape.net.client_latency)
    }

    fn schedule_step(&self, cx: &mut Context, index: usize, at: u64, step: ScanStep) {
        let scan = &self.all[index];
        let event = Event::Scan { scan: index as u32, planned_at: scan.plan.at, request: scan.request, step };
        cx.schedule_at(at, scan.coordinator(), event);
    }
}

impl Scan {
    fn new(plan: ScanPlan, failures_left: Option<u32>) -> Self {
        Self { plan: Arc::new(plan), cursor: Some(ScanCursor::START), request: 0, failures_left }
    }

    fn prefix(&self) -> Bytes {
        self.plan.prefix.clone().unwrap_or_default().0
    }

    /// Returns the coordinator of the current request.
    fn coordinator(&self) -> usize {
        self.plan.via[self.request as usize % self.plan.via.len()].0 as usize - 1
    }
}
