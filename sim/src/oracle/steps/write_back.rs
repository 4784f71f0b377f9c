//! Write-back oracle: a read answers at once if every replica of its quorum has returned the same versions.
//!
//! A needless write-back is safe, but doubles the latency of a read and makes it depend on disks with space.

use super::topics::{CONFIGURATION, COORDINATOR, REPLICA, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::NeedlessWriteBack;
use quorate_core::Input;
use quorate_core::io::effect::{CoordinatorNotice, Notice, PhaseKind};
use quorate_core::io::input::{Command, Request};
use quorate_core::io::message::{Body, RegionalReply, ReplicaReply, ReplicaRequest};
use quorate_core::types::id::RequestId;
use quorate_core::types::version::{Hlc, Summary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct WriteBackOracle {
    /// The reads to which every reply has had the versions that the coordinator itself held when they began.
    unanimous: BTreeMap<RequestId, Summary>,
}

impl Subscriber for WriteBackOracle {
    const TOPICS: Topics = CONFIGURATION | COORDINATOR | REPLICA;
}

impl WriteBackOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        // The coordinator's own reply is no message, and may change with its place among the replicas.
        if !self.unanimous.is_empty() && check.is_reconfigured() {
            self.unanimous.clear();
        }
        if let Some((
            _,
            Body::ReplicaReply(ReplicaReply::Found { round, found })
            | Body::Region(RegionalReply::Found { round, found }),
        )) = check.received()
            && self.unanimous.get(&round.request).is_some_and(|own| *own != found.summary())
        {
            self.unanimous.remove(&round.request);
        }

        for notice in check.notices() {
            match notice {
                Notice::Coordinator(CoordinatorNotice::Begun { request, .. }) => {
                    self.unanimous.extend(own_versions(check).map(|own| (*request, own)));
                }
                Notice::Coordinator(CoordinatorNotice::PhaseDone {
                    request, phase: PhaseKind::Query, summary, ..
                }) => {
                    self.on_query_done(check, *request, summary);
                }
                _ => {}
            }
        }
    }

    fn on_query_done(&mut self, check: &Check<'_>, request: RequestId, result: &Summary) {
        if self.unanimous.remove(&request).as_ref() != Some(result) {
            return;
        }

        let is_written = check.sent().any(
            |(_, body)| matches!(body, Body::Replica(ReplicaRequest::Store { round, .. }) if round.request == request),
        );
        check.require(NeedlessWriteBack, None, !is_written, || {
            format!("writes back version {result}, which its whole quorum has returned")
        });
    }
}

/// Returns the versions that a replica holds of the key that a client asks it to read, unless GC could purge them.
fn own_versions(check: &Check<'_>) -> Option<Summary> {
    let Some(Input::Client { request: Request::Key(request), .. }) = check.input else { return None };
    let key = check.keys.iter().position(|info| info.key == request.key)?;
    let info = &check.keys[key];

    let is_checked = matches!(request.command, Command::Get { .. })
        && super::is_in_sync(check.replicas(key)?, check.id)
        && check.cluster.gc_floor(info.partition.group, info.partition.id) == Hlc::ZERO;
    is_checked.then(|| check.stored(&info.row()))
}
