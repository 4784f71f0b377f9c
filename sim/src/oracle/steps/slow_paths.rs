//! Slow path oracle: a node gives up, sheds load or falls back only for a cause that the manual names.
//!
//! Without its cause, such a step is safe and the data converges, so no other oracle fails. The causes are taken from
//! what the process has received. `refusals.rs` checks the refusals that depend on which peers are reachable.

use super::topics::{
    CLIENT, CLOCK, CONFIGURATION, CONNECTION, DISK, HINTS, IDENTITY, MEMBER_STATE, RECEIVED, STORAGE_ERROR, Topics,
};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{JustifiedFailure, JustifiedFallback, JustifiedRefusal};
use quorate_core::cluster::KeyLocation;
use quorate_core::io::effect::{ClientResponse, ClockNotice, HintNotice, Notice, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::{Command, KeyRequest, Request};
use quorate_core::io::message::{
    Body, ChainAnswer, ChainMessage, ForwardMessage, ForwardOutcome, LinkMessage, RegionalReply, ReplicaRefusal,
    ReplicaReply, ReplicaRequest, Round,
};
use quorate_core::io::storage_op::{StoreError, StoreOutcome};
use quorate_core::types::config::Config;
use quorate_core::types::id::{CallId, Key, NodeId};
use quorate_core::types::keyspace::Versions;
use quorate_core::types::version::Hlc;
use quorate_core::{Effect, Input};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// No run has enough writes in flight, or hints, to fill a limit of this size.
const AMPLE_BYTES: usize = 128 << 20;

/// Follows one process. Times are in microseconds, on its own clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SlowPathOracle {
    /// The key, the arrival and the deadline of each open call that is a first attempt.
    calls: BTreeMap<CallId, (Key, u64, u64)>,
    /// The last time at which a request could have failed before its deadline.
    last_setback_at: Option<u64>,
    /// The last time at which a replica has acknowledged a write.
    last_ack_at: Option<u64>,
    /// What the process has last said about its clock.
    is_clock_trusted: Option<bool>,
    /// The last time at which it has heard of a backlog in a send queue.
    last_backlog_at: Option<u64>,
    was_disk_full: bool,
    has_storage_failed: bool,
}

impl Subscriber for SlowPathOracle {
    const TOPICS: Topics =
        CLIENT | CLOCK | CONFIGURATION | CONNECTION | DISK | HINTS | IDENTITY | MEMBER_STATE | RECEIVED | STORAGE_ERROR;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.calls.is_empty()
    }
}

impl SlowPathOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if matches!(check.input, Some(Input::PeerQueue { .. }))
            || matches!(check.received(), Some((_, Body::Link(LinkMessage::Queues { .. }))))
        {
            self.last_backlog_at = Some(check.now());
        }
        if check.input.is_some_and(|input| self.on_input(check, input)) || check.is_reconfigured() {
            self.last_setback_at = Some(check.now());
        }
        for effect in check.effects {
            match effect {
                Effect::Reply { call, response } => self.on_answered(check, *call, response),
                Effect::Send { to, message } => {
                    if let Body::ReplicaReply(ReplicaReply::Refused { round, refusal }) = &message.body {
                        self.check_replica_refusal(check, *to, *round, refusal);
                    }
                }
                Effect::Notice(notice) => self.on_notice(check, notice),
                Effect::Store { .. } => {}
            }
        }
    }

    /// Returns whether the input is a setback for the open requests.
    fn on_input(&mut self, check: &Check<'_>, input: &Input) -> bool {
        match input {
            Input::Client { call, request: Request::Key(request) } => {
                let timeout = request.timeout.unwrap_or(check.view.config.request_timeout);
                let deadline = check.now() + timeout.min(Config::REQUEST_TIMEOUT_LIMIT).as_micros();
                self.calls
                    .extend(needs_local_cause(request).then(|| (*call, (request.key.clone(), check.now(), deadline))));
                false
            }
            Input::ClientGone { call } => {
                self.calls.remove(call);
                false
            }
            Input::Message { message, .. } => {
                if is_ack(&message.body) {
                    self.last_ack_at = Some(check.now());
                }
                is_setback(&message.body)
            }
            Input::DiskFull(is_full) => {
                self.was_disk_full |= is_full;
                true
            }
            Input::Stored { outcome, .. } => {
                let is_full = *outcome == StoreOutcome::Failed { error: StoreError::Full };
                *if is_full { &mut self.was_disk_full } else { &mut self.has_storage_failed } = true;
                true
            }
            Input::DiskFailed | Input::ValueDamaged { .. } | Input::RowsLost(_) => {
                self.has_storage_failed = true;
                true
            }
            Input::PeerLost { .. } => true,
            _ => false,
        }
    }

    fn on_notice(&mut self, check: &Check<'_>, notice: &Notice) {
        match *notice {
            Notice::Clock(ClockNotice::Trust { is_trusted, .. }) => self.is_clock_trusted = Some(is_trusted),
            Notice::ClockRefused { .. } | Notice::Membership(_) | Notice::Identity(_) => {
                self.last_setback_at = Some(check.now());
            }
            Notice::Hints(HintNotice::Everything { replica, is_late }) => {
                let config = check.view.config;
                // The age of a hint is measured by the wall clock, which may have been stepped.
                let has_cause = is_late || config.hint_bytes_max < AMPLE_BYTES || self.has_disk_trouble(check);
                check.require(JustifiedFallback, None, has_cause, || {
                    format!("stops keeping hints for {replica}, although they have space")
                });
            }
            _ => {}
        }
    }

    fn on_answered(&mut self, check: &Check<'_>, call: CallId, response: &ClientResponse) {
        if let Some(Input::Client { call: own, request: Request::Key(request) }) = check.input
            && *own == call
        {
            let has_backlog =
                self.last_backlog_at.is_some_and(|at| check.now() < at + check.view.config.request_timeout.as_micros());
            check_admission(check, request, &response.outcome, has_backlog);
        }
        let Some((key, arrived_at, deadline)) = self.calls.remove(&call) else { return };

        // A node that doubts its clock cannot give a second version to a write that a newer one hides.
        let lacks_version = self.is_clock_trusted == Some(false) && self.last_ack_at >= Some(arrived_at);
        let has_setback = self.last_setback_at >= Some(arrived_at) || self.has_disk_trouble(check) || lacks_version;
        let has_cause = match response.outcome {
            Outcome::Unavailable(Unavailable::TimedOut { .. } | Unavailable::Behind) | Outcome::Unknown => {
                check.now() >= deadline || has_setback || has_local_cause(check, &key, arrived_at)
            }
            Outcome::Unavailable(Unavailable::ClockDoubted { .. }) => self.is_clock_trusted != Some(true),
            _ => return,
        };
        check.require(JustifiedFailure, None, has_cause, || {
            let (outcome, early) = (&response.outcome, deadline.saturating_sub(check.now()));
            format!("ends a request as {outcome:?} {early} µs before its deadline, without a cause")
        });
    }

    fn check_replica_refusal(&self, check: &Check<'_>, to: NodeId, round: Round, refusal: &ReplicaRefusal) {
        let request = match check.received() {
            Some((_, Body::Replica(request))) if request.round() == round => Some(request),
            _ => None,
        };
        let is_true = match refusal {
            ReplicaRefusal::StaleEpoch { config } => config.epoch > round.epoch,
            ReplicaRefusal::Behind { current } => *current < round.epoch,
            ReplicaRefusal::DiskFull => self.was_disk_full || request.is_some_and(ReplicaRequest::is_hint),
            ReplicaRefusal::StorageFailed => self.has_disk_trouble(check),
            ReplicaRefusal::NotAReplica => request.is_none_or(|request| !is_addressed_rightly(check, request)),
            ReplicaRefusal::ClockAhead { .. } => request.is_none_or(|request| {
                let bound = Hlc::of_wall_clock(check.view.now.wall).later_by(check.view.config.clock_drift_max);
                matches!(request, ReplicaRequest::Store { record, .. } if record.summary().newest().hlc > bound)
            }),
        };
        check.require(JustifiedRefusal, None, is_true, || {
            format!("refuses a request of {to} as {refusal:?}, which is not the case")
        });
    }

    fn has_disk_trouble(&self, check: &Check<'_>) -> bool {
        self.was_disk_full || self.has_storage_failed || check.view.has_lost_rows || check.avoids(check.id)
    }
}

/// Checks the reason for which a request is turned away on arrival.
fn check_admission(check: &Check<'_>, request: &KeyRequest, outcome: &Outcome, has_backlog: bool) {
    let (config, location) = (check.view.config, check.cluster.locate(&request.key));
    let rules = location.map(|location| location.keyspace.rules());
    let is_true = match *outcome {
        Outcome::Overloaded { .. } => {
            let may_lack_bytes = !request.command.is_read() && (config.waiting_bytes_max < AMPLE_BYTES || has_backlog);
            check.view.node.in_flight() >= config.in_flight_max || may_lack_bytes
        }
        Outcome::Refused(RequestRefusal::ValueTooLarge { bytes, bytes_max }) => {
            bytes > bytes_max && bytes_max >= config.value_bytes_max
        }
        Outcome::Refused(RequestRefusal::ReplicasOutOfRange { asked, n }) => asked == 0 || asked > n,
        Outcome::Refused(RequestRefusal::NoKeyspace) => rules.is_none(),
        Outcome::Refused(RequestRefusal::NotAChain) => rules.is_none_or(|rules| rules.versions != Versions::Head),
        _ => return,
    };
    check.require(JustifiedRefusal, None, is_true, || {
        format!("refuses a request as {outcome:?}, which is not the case")
    });
}

/// Returns whether a request ends early only after a setback of this node. A retry may join its first attempt, or be given
/// its outcome. The votes for a removal may be split by another node's; the scenario `resp` judges that by its faults.
fn needs_local_cause(request: &KeyRequest) -> bool {
    let is_presented =
        matches!(request.command, Command::Put { presented: Some(_), .. } | Command::Delete { presented: Some(_), .. });
    request.id.is_none() && !is_presented && !matches!(request.command, Command::Remove { .. })
}

/// Returns whether a request can fail early without a message, because this node is its replica or its head.
fn has_local_cause(check: &Check<'_>, key: &Key, arrived_at: u64) -> bool {
    let Some(KeyLocation { keyspace, group, partition }) = check.cluster.locate(key) else { return false };
    match keyspace.rules().versions {
        // The write has its dot, and is stored, before it finds that too few replicas are in sync.
        Versions::Replica => check.cluster.replicas(group, partition).replicas().any(|replica| !replica.counted),
        // A head may have forgotten the result of a request that is resent.
        Versions::Head => check.now() >= arrived_at + check.view.config.resend_interval.as_micros(),
        Versions::Clock | Versions::Quorum => false,
    }
}

fn is_ack(body: &Body) -> bool {
    matches!(
        body,
        Body::ReplicaReply(ReplicaReply::Stored { .. } | ReplicaReply::Deleted { .. })
            | Body::Region(RegionalReply::Stored { .. } | RegionalReply::Deleted { .. })
    )
}

/// Returns whether a message reports a failure, or a result that its sender no longer has whole.
fn is_setback(body: &Body) -> bool {
    match body {
        Body::ReplicaReply(ReplicaReply::Refused { .. }) | Body::Identity(_) | Body::Disk(_) => true,
        Body::Forward(ForwardMessage::Ended { end, .. }) => {
            !matches!(end, ForwardOutcome::Stored { .. } | ForwardOutcome::NothingRemoved { .. })
        }
        Body::Chain(ChainMessage::Answer { answer, .. }) => matches!(
            answer,
            ChainAnswer::Unknown | ChainAnswer::Done { before: None, .. } | ChainAnswer::Unmet { held: None }
        ),
        _ => false,
    }
}

/// Returns whether a request that is no fallback's has reached a replica of its key.
fn is_addressed_rightly(check: &Check<'_>, request: &ReplicaRequest) -> bool {
    let location = check.cluster.locate(request.key()).filter(|_| check.cluster.reservation().is_none());
    location.is_some_and(|at| {
        let replicas = check.cluster.replicas(at.group, at.partition);
        !request.is_hint() && replicas.epoch == request.round().epoch && replicas.replica_on(check.id).is_some()
    })
}
