//! What is judged before anything is sent: limits, levels, versions that clients present. Once, and only here.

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

/// A request that may be carried out.
pub(super) struct Admitted {
    pub(super) id: Option<OperationId>,
    pub(super) key: Key,
    pub(super) group: GroupId,
    pub(super) partition: PartitionId,
    /// Whose answers are enough.
    pub(super) need: Need,
    pub(super) is_sloppy: bool,
    pub(super) timeout: Duration,
    pub(super) goal: Goal,
    pub(super) presented: Option<Version>,
}

/// What a coordinator is busy with.
pub(crate) struct Load {
    /// Requests that wait for their answer.
    pub(super) requests: usize,
    /// Bytes of writes that wait: for their homes, or for this node's own disk.
    pub(super) bytes: usize,
}

impl Load {
    /// Whether fewer than half of the bytes wait that may.
    pub(crate) fn has_room(&self, config: &Config) -> bool {
        self.bytes < config.waiting_bytes_max / 2
    }
}

/// How long an overloaded coordinator asks its clients to stay away.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(50);

/// Whether a request can be carried out as asked.
///
/// # Errors
/// The answer for the client; nothing was sent or stored. An overload or refusal of a retry is answered `Unknown`: it
/// says nothing about the attempt before.
#[allow(clippy::result_large_err, reason = "it lives for one call, on the stack")]
pub(super) fn admit(
    cx: &mut Context<'_>,
    asked: ClientRequest,
    attempted: Option<Version>,
    load: &Load,
) -> Result<Admitted, ClientResponse> {
    judge(cx, asked, load).map_err(|outcome| {
        sometimes!(cx, attempted.is_some(), "coordinator: a refused retry is called unknown");
        rejection(outcome, attempted)
    })
}

/// The answer of a request that is not carried out.
pub(crate) fn rejection(outcome: Outcome, attempted: Option<Version>) -> ClientResponse {
    let (outcome, version) = match attempted {
        Some(version) => (Outcome::Unknown, version),
        None => (outcome, Version::ABSENT),
    };
    ClientResponse::of(outcome, version)
}

/// What a request adds to what waits: a read nothing, however much waits.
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
        sometimes!(cx, "coordinator: too much is going on");
        return Err(Outcome::Overloaded { retry_after: OVERLOAD_PAUSE });
    }
    let refuse = |refused| Err(Outcome::Refused(refused));
    let ClientRequest { id, key, timeout, consistency, command } = asked;
    let Some(place) = cx.shared.cluster.place(&key) else { return refuse(RequestRefusal::NoKeyspace) };
    let Place { keyspace, group, partition } = place;
    let is_read = matches!(command, Command::Get { .. });
    let writes = keyspace.need(consistency, is_read);
    let need = match command {
        // It reads, and writes what it has read.
        Command::Expire { .. } => keyspace.need(consistency, true).and_then(|reads| Ok(reads.max(writes?))),
        Command::Get { .. } | Command::Put { .. } | Command::Delete { .. } | Command::Attempt(_) => writes,
    };
    let blocking_repair = need.is_ok_and(|need| keyspace.read_blocks_on_repair(need));
    let is_sloppy = keyspace.is_sloppy(consistency);
    let Rules { versions, expires, .. } = keyspace.rules();
    sometimes!(cx, need == Err(NoSuchLevel::LevelFixed), "coordinator: a register has one level");
    sometimes!(cx, matches!(need, Err(NoSuchLevel::HomesOutOfRange { .. })), "coordinator: more homes than copies");
    let need = need.map_err(|level| Outcome::Refused(level.into()))?;
    if need.is_local() && !cx.shared.cluster.is_local_to((group, partition), cx.shared.me) {
        sometimes!(cx, "coordinator: a region has no copies");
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
        // What a client claims to have read may be real, however far ahead: then a quorum knows of it.
        Versions::Clock => {
            let half_drift = Duration::from_micros(drift_max.as_micros() / 2);
            let asks = floor.hlc > Hlc::of_wall(cx.now.wall).later_by(half_drift);
            (StampRule::Fresh, Some(Hlc::of_wall(cx.now.wall).later_by(drift_max)), asks)
        }
        // They may run ahead of every wall; what a client claims to have read is let pass as far as a clock could have
        // carried it.
        Versions::Head => unreachable!("chains have requests of their own"),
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

/// Clocks of one cluster are assumed to lie within this of one another, in years rather than seconds: a register stays
/// correct under any clocks, and this only bounds what a forged version can do.
const TAG_SLACK: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

marks! {
    "coordinator: a refused retry is called unknown",
    "coordinator: a register has one level",
    "coordinator: a region has no copies",
    "coordinator: a value is too large",
    "coordinator: more homes than copies",
    "coordinator: too much is going on",
}
