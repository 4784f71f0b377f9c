//! Checks the writes that read their key first: TTL changes, and puts that keep the TTL.
//!
//! Their query must see what a read would, and their result must follow from what it has seen. A check of the stored
//! record alone would accept a change that was acknowledged and then skipped.

use super::monotonic::MonotonicReadOracle;
use super::ttl::TtlOracle;
use crate::exemption::Exemption;
use crate::keys::Keys;
use crate::oracle::property::{Excusable, Property, fail_check};
use crate::oracle::{OpState, Oracles, ViolationSink};
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::types::keyspace::Versions;
use quorate_core::types::version::Summary;
use quorate_traces::{OpKind, Ttl};

impl Oracles {
    /// Records the result of a query phase.
    pub(in crate::oracle) fn on_queried(&mut self, (node, counter): (usize, u64), found: &Summary) {
        if let Some(op) = self.answers.op_of(node, counter) {
            let state = &mut self.ops[op as usize];
            // A delegate gets a put with its TTL already inherited, and queries only for the version.
            if state.what == Some(OpKind::Expire) || state.via as usize == node {
                state.queried = Some(found.clone());
            }
        }
    }

    pub(in crate::oracle) fn check_queried_value(
        &self,
        keys: &Keys,
        (node, op): (usize, u32),
        response: &ClientResponse,
        violations: &mut ViolationSink,
    ) {
        let state @ OpState { what, ttl, attempts, .. } = &self.ops[op as usize];
        let key = state.key as usize;
        let is_change = *what == Some(OpKind::Expire);
        let is_done = matches!(response.outcome, Outcome::Stored | Outcome::Missing);
        let is_checked = is_done && *attempts == 1 && (is_change || *ttl == Some(Ttl::AsBefore));
        let Some(found) = state.queried.as_ref().filter(|_| is_checked) else { return };
        violations.checked.insert(Property::TtlChange);

        if is_change && !keys[key].keyspace.sloppy {
            let result = MonotonicReadOracle::check_read(&state.floor, &self.purges.restore_summary(key, found));
            violations.record(key, op, result.excused_by(Exemption::UnawareReplica, state.may_read_former_replicas));
        }
        if keys[key].versions != Versions::Clock {
            return;
        }

        let (version, expires_at) = (found.newest(), found.expiry().and_then(|expiry| expiry.ends));
        let stored_expires_at = response.context.summary().expiry().and_then(|expiry| expiry.ends);
        let has_value = self.steps.records.op_of(key, version).is_some_and(|op| self.ops[op as usize].value.is_some());
        let may_be_gone = !has_value
            || TtlOracle::check_read(version, found.expiry(), false, self.clocks.wall_clock_range(node)).is_ok();
        let follows = match (&response.outcome, is_change) {
            // Removing a TTL that the value lacks changes nothing.
            (Outcome::Missing, _) => may_be_gone || ttl.is_none_or(|ttl| ttl == Ttl::AsBefore) && expires_at.is_none(),
            (_, true) => has_value && response.context.summary().newest() == version,
            // The write keeps the remaining lifetime, from the time at which it gets its version.
            (_, false) if stored_expires_at.is_some() => has_value && expires_at.is_some(),
            (_, false) => may_be_gone || expires_at.is_none(),
        };
        if !follows {
            let (outcome, context) = (&response.outcome, response.context.summary());
            let message =
                format!("a request with the TTL {ttl:?} found {found:?}, but ended as {outcome:?} with {context:?}");
            violations.record(key, op, fail_check(Property::TtlChange, message));
        }
    }
}
