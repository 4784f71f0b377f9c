//! Renewal oracle: however slow the disk, a write gets its timestamp from the first lease renewal that begins while it
//! waits, unless other writes use up that lease's dots.
//!
//! A node that renews again instead never catches up with its clock, and its writes time out as if the disk were to blame.

use super::topics::{COORDINATOR, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::TimestampRenewal;
use quorate_core::io::effect::{ClockNotice, CoordinatorNotice, Notice};
use quorate_core::io::storage_op::{Fact, Step};
use quorate_core::types::coverage::CoveragePoint;
use quorate_core::types::id::{CallId, RequestId};
use quorate_core::{Effect, Input};
use serde::{Deserialize, Serialize};

/// A write waits without any message, so only this coverage point shows it.
const WAITS: CoveragePoint = CoveragePoint::named("coordinator: a write waits for a timestamp lease");

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RenewalOracle {
    waiting: Vec<WaitingWrite>,
}

/// A client's write that has waited for a lease since it arrived.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct WaitingWrite {
    call: CallId,
    request: RequestId,
    /// The renewals that have begun since then, or since the node last assigned a version.
    renewals: u32,
}

impl Subscriber for RenewalOracle {
    const TOPICS: Topics = COORDINATOR;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.waiting.is_empty()
    }
}

impl RenewalOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if let Some(Input::ClientGone { call }) = check.input {
            self.waiting.retain(|write| write.call != *call);
        }
        let mut begun = None;
        let mut has_assigned = false;
        for effect in check.effects {
            match effect {
                Effect::Notice(Notice::Coordinator(CoordinatorNotice::Begun { call, request })) => {
                    begun = Some(WaitingWrite { call: *call, request: *request, renewals: 0 });
                }
                Effect::Notice(notice) if begun.is_some() && notice.is_coverage_point(WAITS) => {
                    self.waiting.extend(begun.take());
                }
                Effect::Notice(Notice::Coordinator(CoordinatorNotice::Chosen { request, .. })) => {
                    has_assigned = true;
                    self.waiting.retain(|write| write.request != *request);
                }
                Effect::Notice(Notice::Coordinator(CoordinatorNotice::Forwarded { request, .. })) => {
                    self.waiting.retain(|write| write.request != *request);
                }
                Effect::Reply { call, .. } => self.waiting.retain(|write| write.call != *call),
                // The writes now wait for the clock, or for a lower bound.
                Effect::Notice(Notice::Clock(ClockNotice::Trust { .. } | ClockNotice::SetBack { .. })) => {
                    self.waiting.clear();
                    begun = None;
                }
                _ => {}
            }
        }
        let is_renewal = |step: &Step| matches!(step, Step::Fact(fact) if matches!(**fact, Fact::Leases(_)));
        for write in &mut self.waiting {
            let begun_now = u32::from(check.storage_steps().any(is_renewal));
            write.renewals = if has_assigned { 0 } else { write.renewals + begun_now };
            check.require(TimestampRenewal, None, write.renewals <= 1, || {
                format!(
                    "renews its timestamp lease again for request {}, which is still waiting",
                    write.request.counter
                )
            });
        }
    }
}
