//! Admission control and request validation: load limits, consistency levels and client-supplied versions. All checks
//! run here, once, before anything is sent.

use super::pending::Purpose;
use super::removal_votes::Removal;
use super::{RequestKind, Write};
use crate::cluster::{ClusterVersion, KeyLocation, Scaling};
use crate::io::effect::{ClientResponse, Notice, Outcome, RequestRefusal, Unavailable};
use crate::io::input::{Command, KeyRequest, Lifetime};
use crate::io::message::TimestampRule;
use crate::state::context::Context;
use crate::types::config::Config;
use crate::types::coverage::sometimes;
use crate::types::id::{GroupId, Key, OperationId, PartitionId};
use crate::types::keyspace::{Consistency, Need, NoSuchLevel, Rules, Versions};
use crate::types::time::Duration;
use crate::types::version::{CausalContext, Content, Hlc, Summary, Version, check_drift};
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
    pub(super) scaling: Scaling,
    pub(super) is_sloppy: bool,
    pub(super) timeout: Duration,
    pub(super) kind: RequestKind,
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
    pub(crate) fn has_capacity(&self, config: &Config) -> bool {
        self.bytes < config.waiting_bytes_max / 2
    }

    /// Returns whether `bytes` more may wait. The last eighth is for small writes, so that large ones cannot stop them.
    fn admits_write(&self, config: &Config, bytes: usize) -> bool {
        let limit = config.waiting_bytes_max;
        bytes == 0 || self.bytes + bytes <= limit && (bytes <= SMALL_WRITE_BYTES_MAX || self.bytes <= limit / 8 * 7)
    }
}

const SMALL_WRITE_BYTES_MAX: usize = 64 << 10;

/// Validates a request and applies admission control.
///
/// # Errors
/// The response for the client; nothing was sent or stored. A rejected retry gets `Unknown`, because the rejection says
/// nothing about the earlier attempt.
#[allow(clippy::result_large_err, reason = "the error only lives on the stack for one call")]
pub(super) fn admit(
    cx: &mut Context<'_>,
    request: KeyRequest,
    earlier_attempt: Option<Version>,
    load: &Load,
) -> Result<Admitted, ClientResponse> {
    validate(cx, request, load).map_err(|outcome| {
        sometimes!(cx, earlier_attempt.is_some(), "coordinator: a retry that fails admission is reported as unknown");
        rejection(outcome, earlier_attempt)
    })
}

/// Returns the response to a rejected request. It is `Unknown` if an earlier attempt may have taken effect.
pub(crate) fn rejection(outcome: Outcome, earlier_attempt: Option<Version>) -> ClientResponse {
    let (outcome, version) = match earlier_attempt {
        Some(version) => (Outcome::Unknown, version),
        None => (outcome, Version::ABSENT),
    };
    ClientResponse::of(outcome, version)
}

/// Returns the bytes that a request adds to the waiting writes. Reads add none, so the byte limit never rejects them.
fn write_bytes(request: &KeyRequest) -> usize {
    match &request.command {
        Command::Get { .. }
        | Command::GetMetadata { .. }
        | Command::Expire { .. }
        | Command::Attempt(_)
        | Command::Transaction(_) => 0,
        Command::Put { value, .. } | Command::PutAt { value, .. } => request.key.bytes().len() + value.len(),
        Command::Delete { .. } | Command::Remove { .. } => request.key.bytes().len(),
    }
}

fn validate(cx: &mut Context<'_>, request: KeyRequest, load: &Load) -> Result<Admitted, Outcome> {
    let config = &cx.shared.config;
    let request_bytes = write_bytes(&request);
    if load.requests >= config.in_flight_max || !load.admits_write(config, request_bytes) {
        sometimes!(cx, "coordinator: a request is rejected as overloaded");
        return Err(Outcome::OVERLOADED);
    }
    let refuse = |refused| Err(Outcome::Refused(refused));
    let KeyRequest { id, key, timeout, consistency, command } = request;
    if cx.shared.cluster.is_fenced(&key) {
        return Err(Outcome::Unavailable(Unavailable::TooManyRefusals { have: 0, need: 1 }));
    }
    let cluster = &cx.shared.cluster;
    let Some(number) = cluster.keyspace_number(key.bytes()) else { return refuse(RequestRefusal::NoKeyspace) };
    let KeyLocation { keyspace, group, partition } = cluster.locate_in(number, &key);
    if keyspace.rules().versions == Versions::Head {
        // The write was forwarded before its key went to a new chain keyspace.
        return refuse(RequestRefusal::LevelFixed);
    }
    let is_read = command.is_read();
    let reads = is_read || matches!(command, Command::Expire { .. } | Command::Remove { .. });
    let scaling = cluster.scaling_of(number, consistency, (reads, !is_read));
    let own_need = keyspace.need(consistency, is_read);
    let need = match command {
        // These are a read followed by a write.
        Command::Expire { .. } | Command::Remove { .. } => {
            keyspace.need(consistency, true).and_then(|read_need| Ok(read_need.max(own_need?)))
        }
        Command::Get { .. }
        | Command::GetMetadata { .. }
        | Command::Put { .. }
        | Command::PutAt { .. }
        | Command::Delete { .. }
        | Command::Attempt(_)
        | Command::Transaction(_) => own_need,
    };
    let blocking_repair = need.is_ok_and(|need| keyspace.read_blocks_on_repair(need));
    let is_sloppy = keyspace.is_sloppy(consistency);
    let Rules { versions, expires, .. } = keyspace.rules();
    sometimes!(cx, need == Err(NoSuchLevel::LevelFixed), "coordinator: a request overrides a fixed consistency level");
    sometimes!(
        cx,
        matches!(need, Err(NoSuchLevel::ReplicasOutOfRange { .. })),
        "coordinator: a request needs more replicas than exist"
    );
    let need = need.map_err(|level| Outcome::Refused(level.into()))?;
    if need.is_local() && !cx.shared.cluster.has_local_replica((group, partition), cx.shared.me) {
        sometimes!(cx, "coordinator: a local level is requested in a region without replicas");
        return refuse(RequestRefusal::NoLocalReplicas);
    }
    let config = &cx.shared.config;
    let timeout = timeout.unwrap_or(config.request_timeout).min(Config::REQUEST_TIMEOUT_LIMIT);
    let without_write = |key: Key, kind: RequestKind| {
        Ok(Admitted { id: None, key, group, partition, need, scaling, is_sloppy, timeout, kind, presented: None })
    };
    let mut purpose = Purpose::Plain;
    let (content, lifetime, context, presented) = match command {
        Command::Get { context, newest_only } | Command::GetMetadata { context, newest_only } => {
            let client_context = context.filter(|context| *context != CausalContext::EMPTY);
            let client_context = client_context.map(|context| Box::new(context.summary().clone()));
            return without_write(
                key,
                RequestKind::Get {
                    blocking_repair,
                    client_context,
                    is_behind: false,
                    newest_only,
                    has_local_failed: false,
                    is_local_only: consistency == Consistency::Own,
                },
            );
        }
        Command::Attempt(_) | Command::Transaction(_) => return refuse(RequestRefusal::NotAChain),
        Command::Expire { .. } if !expires => return refuse(RequestRefusal::NoExpiry),
        Command::Expire { after } => return without_write(key, RequestKind::Expire { after }),
        Command::Put { ttl: lifetime, .. } if !expires && lifetime != Lifetime::Forever => {
            return refuse(RequestRefusal::NoExpiry);
        }
        Command::Put { value, ttl: lifetime, context, presented } => {
            (Content::Value(value), lifetime, context, presented)
        }
        Command::Delete { context, presented } => (Content::Tombstone, Lifetime::Forever, context, presented),
        Command::Remove { context } => {
            // The levels at which a read blocks on its repair are those whose quorums meet.
            let is_exact = blocking_repair && cx.shared.cluster.version() >= ClusterVersion(4);
            purpose = Purpose::Removal(Box::new(Removal::new(is_exact)));
            (Content::Tombstone, Lifetime::Forever, context, None)
        }
        Command::PutAt { .. } if versions != Versions::Clock => return refuse(RequestRefusal::LevelFixed),
        Command::PutAt { value, version, context } => {
            purpose = Purpose::PutAt(Box::new(version));
            (Content::Value(value), Lifetime::Forever, context, None)
        }
    };
    let config = &cx.shared.config;
    let bytes = content.len();
    let bytes_max = config.value_bytes_max;
    if bytes > bytes_max {
        sometimes!(cx, "coordinator: a value is too large");
        return refuse(RequestRefusal::ValueTooLarge { bytes, bytes_max });
    }
    let seen = context.map_or(Summary::ABSENT, |context| context.into_summary(versions));
    let drift_max = config.clock_drift_max;
    let floor = seen.newest();
    let (timestamp_rule, bound, has_future_context) = match versions {
        // A far-future version in the client's context may be real. If it is, a quorum has it, so query first.
        Versions::Clock => {
            let half_drift = Duration::from_micros(drift_max.as_micros() / 2);
            let must_query = floor.hlc > Hlc::of_wall_clock(cx.now.wall).later_by(half_drift);
            (TimestampRule::Fresh, Some(Hlc::of_wall_clock(cx.now.wall).later_by(drift_max)), must_query)
        }
        // Versions that do not come from a clock may be ahead of every wall clock. Accept a client's version as long as
        // some clock could have produced it.
        Versions::Head => unreachable!("chain requests have their own coordinator"),
        Versions::Quorum | Versions::Replica => {
            for version in [Some(floor), presented].into_iter().flatten() {
                if let Err(ahead) = check_drift(cx.now.wall, version.hlc, drift_max + VERSION_SKEW_MAX) {
                    cx.notice(Notice::ClockRefused { peer: cx.shared.me, by_micros: ahead.by_micros });
                    return refuse(RequestRefusal::VersionAhead { by_micros: ahead.by_micros });
                }
            }
            (TimestampRule::Existing, None, false)
        }
    };
    let kind = RequestKind::Write(Write {
        content,
        lifetime,
        seen,
        versions,
        timestamp_rule,
        future_bound: bound,
        presented: None,
        has_queried: false,
        superseded: None,
        has_future_context,
        declined_by: Vec::new(),
        assigned: None,
        purpose,
        keeps_ttl: lifetime == Lifetime::AsBefore,
        is_version_final: false,
        sent: None,
    });
    Ok(Admitted { id, key, group, partition, need, scaling, is_sloppy, timeout, kind, presented })
}

/// Assumed bound on clock skew within a cluster, deliberately measured in years. A register is correct under any
/// clocks; this only limits the damage from a forged version.
const VERSION_SKEW_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
