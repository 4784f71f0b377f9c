//! Request ID oracle: a write never gets the result of another write with the same ID, an ID that was never issued is
//! refused, and a valid ID is not.

use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check};
use crate::oracle::{OpState, Oracles};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};

impl Oracles {
    /// Records that `op` sends the ID of the operation `reused`, or else one that was never issued.
    pub(in crate::oracle) fn on_wrong_id(&mut self, op: u32, reused: Option<u32>) {
        self.ops[op as usize].has_unissued_id = reused.is_none();
        self.ops[op as usize].shares_id_with = reused;
        if let Some(other) = reused {
            self.ops[other as usize].shares_id_with = Some(op);
        }
    }

    pub(in crate::oracle) fn check_request_id(
        &mut self,
        op: u32,
        is_chained: bool,
        response: &ClientResponse,
    ) -> CheckResult {
        let OpState { shares_id_with, has_unissued_id, attempts, .. } = self.ops[op as usize];
        // A retry may go to a node that does not know the issuer, or present a version, which a chain refuses.
        let is_first = attempts == 1;
        match response.outcome {
            Outcome::Refused(RequestRefusal::IdReused) if shares_id_with.is_none() => {
                return fail_check(Property::JustifiedRefusal, "a retry was refused as another operation");
            }
            Outcome::Refused(RequestRefusal::NotRegistered) if is_first && !has_unissued_id => {
                return fail_check(Property::JustifiedRefusal, "a valid client ID was refused as not registered");
            }
            Outcome::Stored | Outcome::Changed { .. } | Outcome::Unmet { .. } | Outcome::Evaluated { .. }
                if is_first && has_unissued_id =>
            {
                let message = "a client ID from a future boot was accepted, so its eviction would block later clients";
                return fail_check(Property::ClientIdCheck, message);
            }
            // Its version is the newest one that the query has seen, not one of its own.
            Outcome::Unavailable(_) => return Ok(()),
            // A disk that has lied may have lost the first write, and its version may be assigned again.
            _ if response.version.is_absent() || self.has_undetected_rollback() => return Ok(()),
            _ => {}
        }
        self.ops[op as usize].reported_version = Some(response.version);
        let is_other_version = |other: &u32| {
            self.ops[*other as usize].reported_version == Some(response.version)
                || self.answers.versions_of(*other).any(|version| version == response.version)
        };
        let Some(other) = shares_id_with.filter(is_other_version) else {
            let has_other_written =
                shares_id_with.is_some_and(|other| self.ops[other as usize].reported_version.is_some());
            return match is_chained && has_other_written {
                true => fail_check(Property::OneEffect, "two writes took effect under one request ID"),
                false => Ok(()),
            };
        };
        let (version, other) = (describe_versions(response.version), self.ops[other as usize].number);
        let message =
            format!("a write ended as {:?} with {version}, which op {other} got under that ID", response.outcome);
        fail_check(Property::RequestIdResult, message)
    }
}
