//! Admission control and request validation: load limits, consistency levels and client-supplied versions. All checks
//! run here, once, before anything is sent.

use super::{Goal, Write};
use crate::cluster::Place;
use crate::io::effect::{ClientResponse, Notice, Outcome, RequestRefusal};
use crate::io::input::{ClientRequest, Command, Lifetime};
use crate::io::message::StampRule;
use crate::state::context::Context;
use crate::types::config::Config;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{GroupId, Key, OperationId, PartitionId};
use crate::types::keyspace::{Consistency, Need, NoSuchLevel, Rules, Versions};
use crate::types::time::Duration;
use crate::types::version::{CausalContext, Content, Hlc, Summary, Version, judge_stamp};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// A request that has passed admission.
pub(super) struct Admitted {
    pub(super) id: Option<OperationId>,
    pub(super) key: Key,
    pub(super) group: GroupId,
    pub(super) partition: PartitionId,
    /// The responses that it needs.
    pub(super) need: Need,
    pub(super) is_sloppy: bool,
    pub(super) timeout: Duration,
    pub(super) goal: Goal,
    pub(super) presented: Option<Version>,
}

/// The current load of a coordinator.
pub(crate) struct Load {
    /// Number of requests not answered yet.
    pub(super) requests: usize,
    /// Bytes of writes waiting for replicas or for the local disk.
    pub(super) bytes: usize,
}

impl Load {
    /// Returns whether the waiting bytes are below half of their limit.
    pub(crate) fn has_room(&self, config: &Config) -> bool {
        self.bytes < config.waiting_bytes_max / 2
    }
}

/// The retry delay that an overloaded coordinator suggests to its clients.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(50);

/// Validates a request and applies admission control.
///
/// # Errors
/// The response for the client; nothing was sent or stored. A rejected retry gets `Unknown`, because the rejection says
/// nothing about the earlier attempt.
#[allow(clippy::result_large_err, reason = "the error only lives on the stack for one call")]
pub(super) fn admit(
    cx: &mut Context<'_>,
    asked: ClientRequest,
    attempted: Option<Version>,
    load: &Load,
) -> Result<Admitted, ClientResponse> {
    judge(cx, asked, load).map_err(|outcome| {
        sometimes!(cx, attempted.is_some(), "coordinator: a retry that fails admission is reported as unknown");
        rejection(outcome, attempted)
    })
}

/// Returns the response to a rejected request. It is `Unknown` if an earlier attempt may have taken effect.
pub(crate) fn rejection(outcome: Outcome, attempted: Option<Version>) -> ClientResponse {
    let (outcome, version) = match attempted {
        Some(version) => (Outcome::Unknown, version),
        None => (outcome, Version::ABSENT),
    };
    ClientResponse::of(outcome, version)
}

/// Returns the bytes that a request adds to the waiting writes. Reads add none, so the byte limit never rejects them.
fn written_bytes(asked: &ClientRequest) -> usize {
    match &asked.command {
        Command::Get { .. } | Command::Expire { .. } | Command::Attempt(_) => 0,
        Command::Put { value, .. } => asked.key.bytes().len() + value.len(),
        Command::Delete { .. } => asked.key.bytes().len(),
    }
}

fn judge(cx: &mut Context<'_>, asked: ClientRequest, load: &Load) -> Result<Admitted, Outcome> {
    let config = &cx.shared.config;
    let wanted = written_bytes(&asked);
    if load.requests >= config.in_flight_max || (wanted > 0 && load.bytes + wanted > config.waiting_bytes_max) {
        sometimes!(cx, "coordinator: a request is rejected as overloaded");
        return Err(Outcome::Overloaded { retry_after: OVERLOAD_PAUSE });
    }
    let refuse = |refused| Err(Outcome::Refused(refused));
    let ClientRequest { id, key, timeout, consistency, command } = asked;
    let Some(place) = cx.shared.cluster.place(&key) else { return refuse(RequestRefusal::NoKeyspace) };
    let Place { keyspace, group, partition } = place;
    let is_read = matches!(command, Command::Get { .. });
    let writes = keyspace.need(consistency, is_read);
    let need = match command {
        // An expire is a read followed by a write.
        Command::Expire { .. } => keyspace.need(consistency, true).and_then(|reads| Ok(reads.max(writes?))),
        Command::Get { .. } | Command::Put { .. } | Command::Delete { .. } | Command::Attempt(_) => writes,
    };
    let blocking_repair = need.is_ok_and(|need| keyspace.read_blocks_on_repair(need));
    let is_sloppy = keyspace.is_sloppy(consistency);
    let Rules { versions, expires, .. } = keyspace.rules();
    sometimes!(cx, need == Err(NoSuchLevel::LevelFixed), "coordinator: a request overrides a fixed consistency level");
    sometimes!(
        cx,
        matches!(need, Err(NoSuchLevel::HomesOutOfRange { .. })),
        "coordinator: a request needs more replicas than exist"
    );
    let need = need.map_err(|level| Outcome::Refused(level.into()))?;
    if need.is_local() && !cx.shared.cluster.is_local_to((group, partition), cx.shared.me) {
        sometimes!(cx, "coordinator: a local level is requested in a region without replicas");
        return refuse(RequestRefusal::NoLocalCopies);
    }
    let config = &cx.shared.config;
    let timeout = timeout.unwrap_or(config.request_timeout).min(Config::REQUEST_TIMEOUT_LIMIT);
    let without_write = |goal| {
        Ok(Admitted { id: None, key: key.clone(), group, partition, need, is_sloppy, timeout, goal, presented: None })
    };
    let (content, lasts, context, presented) = match command {
        Command::Get { context, newest_only } => {
            let known = context.filter(|context| *context != CausalContext::EMPTY);
            let known = known.map(|context| Box::new(context.summary().clone()));
            return without_write(Goal::Get {
                blocking_repair,
                known,
                is_behind: false,
                newest_only,
                own_failed: false,
                own_only: consistency == Consistency::Own,
            });
        }
        Command::Attempt(_) => return refuse(RequestRefusal::NotAChain),
        Command::Expire { .. } if !expires => return refuse(RequestRefusal::NoExpiry),
        Command::Expire { after } => return without_write(Goal::Expire { after }),
        Command::Put { lasts, .. } if !expires && lasts != Lifetime::Forever => {
            return refuse(RequestRefusal::NoExpiry);
        }
        Command::Put { value, lasts, context, presented } => (Content::Value(value), lasts, context, presented),
        Command::Delete { context, presented } => (Content::Tombstone, Lifetime::Forever, context, presented),
    };
    let config = &cx.shared.config;
    let (bytes, bytes_max) = (content.len(), config.value_bytes_max);
    if bytes > bytes_max {
        sometimes!(cx, "coordinator: a value is too large");
        return refuse(RequestRefusal::ValueTooLarge { bytes, bytes_max });
    }
    let seen = context.map_or(Summary::ABSENT, |context| context.seen_by(versions));
    let drift_max = config.clock_drift_max;
    let floor = seen.newest();
    let (stamp, bound, has_seen_far) = match versions {
        // A far-future version in the client's context may be real. If it is, a quorum has it, so query first.
        Versions::Clock => {
            let half_drift = Duration::from_micros(drift_max.as_micros() / 2);
            let asks = floor.hlc > Hlc::of_wall(cx.now.wall).later_by(half_drift);
            (StampRule::Fresh, Some(Hlc::of_wall(cx.now.wall).later_by(drift_max)), asks)
        }
        // Versions that do not come from a clock may be ahead of every wall clock. Accept a client's version as long as
        // some clock could have produced it.
        Versions::Head => unreachable!("chain requests have their own coordinator"),
        Versions::Quorum | Versions::Home => {
            for version in [Some(floor), presented].into_iter().flatten() {
                if let Err(ahead) = judge_stamp(cx.now.wall, version.hlc, drift_max + TAG_SLACK) {
                    cx.notice(Notice::ClockRefused { peer: cx.shared.me, by_micros: ahead.by_micros });
                    return refuse(RequestRefusal::VersionAhead { by_micros: ahead.by_micros });
                }
            }
            (StampRule::Existing, None, false)
        }
    };
    let goal = Goal::Write(Write {
        content,
        lasts,
        seen,
        versions,
        stamp,
        bound,
        presented: None,
        has_asked: false,
        superseded: None,
        has_seen_far,
        declined_by: Vec::new(),
        minted: None,
    });
    Ok(Admitted { id, key, group, partition, need, is_sloppy, timeout, goal, presented })
}

/// Assumed bound on clock skew within a cluster, deliberately measured in years. A register is correct under any
/// clocks; this only limits the damage from a forged version.
const TAG_SLACK: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

marks! {
    "coordinator: a retry that fails admission is reported as unknown",
    "coordinator: a request overrides a fixed consistency level",
    "coordinator: a local level is requested in a region without replicas",
    "coordinator: a value is too large",
    "coordinator: a request needs more replicas than exist",
    "coordinator: a request is rejected as overloaded",
}
