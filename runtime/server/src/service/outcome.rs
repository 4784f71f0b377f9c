//! Interprets the node's response to a request: records it in the metrics, and turns a failure into an error.
//!
//! An error's text contains the word "indeterminate" if and only if the request may have taken effect.

use super::error::{ErrorKind, ServiceError};
use super::token::Tokens;
use crate::observe::metrics::{Api, Level, Metrics, Op, RequestResult};
use crate::view::describe_clock_problem;
use bytes::Bytes;
use quorate_console::failure_counts::{FailureKind, SIBLINGS_MANY};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::scan::ScanError;
use quorate_core::types::keyspace::{Consistency, Keyspace, Levels, Mode, Need, Regional, Versions};

/// The consistency level and keyspace of a request, as needed for its reply and its metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestContext {
    /// The requested consistency level.
    pub(crate) consistency: Consistency,
    /// Index of the key's keyspace. `None` if no keyspace matches, or for a multi-key request.
    pub(crate) keyspace: Option<usize>,
    /// The mode of that keyspace.
    pub(crate) mode: Option<Mode>,
    /// The quorum that the level requires in that keyspace. `None` if the level is invalid there.
    pub(crate) need: Option<Need>,
    /// Whether the request is a read.
    pub(crate) is_read: bool,
}

impl RequestContext {
    /// Resolves a consistency level in a keyspace.
    pub(crate) fn new(keyspace: Option<(usize, &Keyspace)>, consistency: Consistency, is_read: bool) -> Self {
        let need = keyspace.and_then(|(_, keyspace)| keyspace.need(consistency, is_read).ok());
        let (number, mode) = keyspace.map(|(number, keyspace)| (number, keyspace.mode)).unzip();
        Self { consistency, keyspace: number, mode, need, is_read }
    }

    /// Returns whether the key can have siblings.
    pub(crate) fn has_siblings(&self) -> bool {
        self.mode.is_some_and(|mode| mode.rules().versions == Versions::Replica)
    }

    /// Returns whether the key's versions are timestamps, rather than only an order.
    pub(crate) fn has_timestamps(&self) -> bool {
        self.mode.is_some_and(|mode| mode.rules().versions != Versions::Head)
    }

    /// Returns the level as shown in a `META` reply.
    pub(crate) fn level_text(&self) -> String {
        let as_quorum = || match self.need {
            Some(Need::Regional(level)) => level.name().to_owned(),
            need => format!("{}={}", if self.is_read { "r" } else { "w" }, need.map_or(0, Need::at_least)),
        };
        match (self.mode.map(|mode| mode.rules().levels), self.consistency) {
            (Some(Levels::Majority), _) | (_, Consistency::Linearizable) => "linearizable".to_owned(),
            (
                _,
                Consistency::Keyspace | Consistency::Replicas(_) | Consistency::Nodes(_) | Consistency::Regional(_),
            ) => as_quorum(),
            (_, Consistency::One | Consistency::Own) => "one".to_owned(),
            (_, Consistency::Two) => "two".to_owned(),
            (_, Consistency::Quorum) => "quorum".to_owned(),
            (_, Consistency::All) => "all".to_owned(),
        }
    }

    /// Records a response that took `micros`.
    pub(crate) fn record(&self, metrics: &Metrics, (api, op): (Api, Op), response: &ClientResponse, micros: u64) {
        metrics.record_request((api, op), self.keyspace, self.level(), request_result(&response.outcome), micros);
        if is_quorum_failure(&response.outcome) {
            metrics.quorum_short(op);
        }
        if let (Outcome::Values(values), true) = (&response.outcome, self.has_siblings()) {
            metrics.siblings.observe(values.count() as f64);
            if values.count() >= SIBLINGS_MANY {
                metrics.bad_ends.count(FailureKind::Crowded);
            }
        }
        if response.superseded.is_some() {
            metrics.superseded_writes.inc();
        }
        if response.hints > 0 {
            metrics.count_sloppy(&response.outcome);
        }
    }

    /// Returns the level's metric label.
    fn level(&self) -> Level {
        match self.consistency {
            Consistency::Keyspace => Level::Keyspace,
            Consistency::One | Consistency::Own => Level::One,
            Consistency::Two => Level::Two,
            Consistency::Quorum => Level::Quorum,
            Consistency::All => Level::All,
            Consistency::Replicas(_) | Consistency::Nodes(_) => Level::Homes,
            Consistency::Linearizable => Level::Linearizable,
            Consistency::Regional(Regional::LocalOne) => Level::LocalOne,
            Consistency::Regional(Regional::LocalQuorum) => Level::LocalQuorum,
            Consistency::Regional(Regional::EachQuorum) => Level::EachQuorum,
        }
    }
}

/// Maps an outcome to its metric label.
fn request_result(outcome: &Outcome) -> RequestResult {
    match outcome {
        Outcome::Values(_)
        | Outcome::Stored
        | Outcome::Changed { .. }
        | Outcome::Page(_)
        | Outcome::Evaluated { is_applied: true, .. } => RequestResult::Ok,
        Outcome::Missing | Outcome::Unmet { .. } | Outcome::Evaluated { is_applied: false, .. } => RequestResult::Miss,
        Outcome::Unavailable(Unavailable::TimedOut { .. } | Unavailable::Behind) => RequestResult::Timeout,
        Outcome::Unavailable(_) | Outcome::Refused(_) => RequestResult::Error,
        Outcome::Overloaded { .. } => RequestResult::Shed,
        Outcome::Unknown => RequestResult::Indeterminate,
    }
}

/// Returns the total size of the values in an outcome.
pub(crate) fn value_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Values(values) => values.iter().map(Bytes::len).sum(),
        Outcome::Changed { before: previous } | Outcome::Unmet { held: previous } => {
            previous.as_ref().map_or(0, Bytes::len)
        }
        Outcome::Evaluated { observation, .. } => observation.value().map_or(0, Bytes::len),
        Outcome::Page(page) => page
            .entries
            .iter()
            .map(|entry| entry.key.bytes().len() + entry.values.iter().map(|held| held.value.len()).sum::<usize>())
            .sum(),
        Outcome::Missing | Outcome::Stored | Outcome::Unknown => 0,
        Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) => 0,
    }
}

/// Returns whether an outcome produces an error reply.
pub(crate) fn is_failure(outcome: &Outcome) -> bool {
    let is_attempt = matches!(outcome, Outcome::Changed { .. } | Outcome::Unmet { .. } | Outcome::Evaluated { .. });
    !is_attempt && !matches!(outcome, Outcome::Values(_) | Outcome::Page(_) | Outcome::Missing | Outcome::Stored)
}

/// Returns whether the request failed to reach a quorum.
fn is_quorum_failure(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Unavailable(Unavailable::TimedOut { .. } | Unavailable::Behind) => true,
        Outcome::Unavailable(Unavailable::TooManyRefusals { .. } | Unavailable::Silent { .. }) => true,
        Outcome::Unknown => true,
        Outcome::Unavailable(Unavailable::Starting | Unavailable::Blank | Unavailable::ClockDoubted { .. }) => false,
        Outcome::Values(_) | Outcome::Missing | Outcome::Stored => false,
        Outcome::Changed { .. } | Outcome::Unmet { .. } | Outcome::Evaluated { .. } | Outcome::Page(_) => false,
        Outcome::Overloaded { .. } | Outcome::Refused(_) => false,
    }
}

/// Returns the retry token for the response to a put of `value` or a delete, if the write is indeterminate.
pub(crate) fn retry_token(
    tokens: &Tokens,
    response: &ClientResponse,
    key: &[u8],
    value: Option<&[u8]>,
) -> Option<String> {
    let is_retriable = response.outcome == Outcome::Unknown && !response.version.is_absent();
    is_retriable.then(|| tokens.retry_token(key, response.version, value))
}

/// Returns the error for a response, or `None` if the request succeeded. `metrics` is read only if the message
/// depends on the state of the cluster.
pub(crate) fn error(response: &ClientResponse, context: &RequestContext, metrics: &Metrics) -> Option<ServiceError> {
    let write_note = if context.is_read { "" } else { "; nothing was written" };
    Some(match &response.outcome {
        Outcome::Values(_) | Outcome::Missing | Outcome::Stored => return None,
        Outcome::Changed { .. } | Outcome::Unmet { .. } | Outcome::Evaluated { .. } | Outcome::Page(_) => return None,
        Outcome::Unavailable(cause) => unavailable(cause, context.mode, write_note, metrics),
        Outcome::Overloaded { retry_after } => {
            let millis = retry_after.as_micros().div_ceil(1_000);
            let message = format!("overloaded, nothing was done; retry after {millis} ms");
            ServiceError::new(ErrorKind::Overloaded, "TRYAGAIN", message)
        }
        Outcome::Refused(RequestRefusal::TooManySiblings { values }) if context.is_read => ServiceError::new(
            ErrorKind::Unsupported,
            "ERR",
            format!(
                "the key has {values} unmerged siblings: read them with Q.SIBLINGS, or set redis.siblings = \"newest\" \
                 to get only one"
            ),
        ),
        Outcome::Refused(refusal) => refused(refusal, write_note),
        // The Rust client recognizes the beginning.
        Outcome::Unknown if response.superseded.is_some() && response.version.is_absent() => ServiceError::new(
            ErrorKind::Forgotten,
            "ERR",
            "the key has a newer version than this retry, so no attempt with its version can succeed, but the write may \
             have taken effect (indeterminate); read the key, or write again to replace both",
        ),
        Outcome::Unknown => {
            let have = response.acks;
            let need = match context.need {
                Some(Need::Regional(level)) => level.name().to_owned(),
                need => need.map_or(0, Need::at_least).to_string(),
            };
            let clock = response.superseded.map_or_default(|ahead| {
                let seconds = ahead.by_micros as f64 / 1e6;
                format!(
                    "; a value with a timestamp {seconds:.3} s ahead of this node's clock may supersede it: write \
                     again to replace both"
                )
            });
            ServiceError::new(
                ErrorKind::Indeterminate,
                "QUORUM",
                format!("have {have} need {need} (indeterminate){clock}{}", metrics.impairments().note()),
            )
        }
    })
}

fn unavailable(cause: &Unavailable, mode: Option<Mode>, write_note: &str, metrics: &Metrics) -> ServiceError {
    let (prefix, message) = match cause {
        Unavailable::Starting => {
            let health = metrics.health();
            let restart = metrics.unconfirmed_restart();
            // A disk alarm is not the cause once the node serves some requests.
            let is_limited = restart.as_ref().is_some_and(|restart| restart.service != quorate_core::Service::None);
            let why = match (&health.awaited[..], health.disk.first().filter(|_| !is_limited)) {
                (_, Some(alarm)) => format!("this node cannot start: {alarm}"),
                (_, None) if let Some(wait) = health.describe_finalization() => format!("this node {wait}"),
                ([], None) => match restart {
                    Some(restart) => format!("this node {restart}"),
                    None => "this node has just started".to_owned(),
                },
                (awaited, None) => format!(
                    "bootstrapping the cluster requires every member to connect once, waiting for {}",
                    awaited.join(", ")
                ),
            };
            ("LOADING", format!("{why}; nothing was done, try again"))
        }
        Unavailable::Blank => (
            "CLUSTERDOWN",
            "this node is not an active cluster member; use another node (see quorate cluster status)".to_owned(),
        ),
        Unavailable::ClockDoubted { ahead_micros } => {
            ("TRYAGAIN", format!("{}; nothing was written, use another node", describe_clock_problem(*ahead_micros)))
        }
        Unavailable::TimedOut { have, need } => ("QUORUM", format!("have {have} need {need} (timed out{write_note})")),
        Unavailable::Behind => {
            ("TRYAGAIN", "behind: no reachable replica has the version that this client has already seen".to_owned())
        }
        Unavailable::TooManyRefusals { have, need } if !metrics.impairments().note().is_empty() => (
            "QUORUM",
            format!("have {have} need {need} (the others refused{write_note}){}", metrics.impairments().note()),
        ),
        // The node also gives this cause for a key whose prefix is being checked for a new keyspace.
        Unavailable::TooManyRefusals { have: 0, need: 1 } => {
            ("QUORUM", format!("have 0 need 1 (the others refused, or the key's keyspace is being added{write_note})"))
        }
        Unavailable::TooManyRefusals { have, need } => {
            ("QUORUM", format!("have {have} need {need} (the others refused{write_note})"))
        }
        Unavailable::Silent { have, need } => {
            // A chain below its minimum may lack members that are reachable.
            let cause = match metrics.health().unreachable() {
                members if members.is_empty() => "too few replicas serve".to_owned(),
                members => format!("cannot reach {members}"),
            };
            let mut message =
                format!("have {have} need {need} ({cause}; nothing was done){}", metrics.impairments().note());
            if mode == Some(Mode::Chain) {
                message += "; a lower cluster.chain_members_min on all members allows writes to fewer disks";
            }
            ("QUORUM", message)
        }
    };
    ServiceError::new(ErrorKind::Unavailable, prefix, message)
}

/// Returns the error for a request that the node refuses.
pub(super) fn refused(refusal: &RequestRefusal, write_note: &str) -> ServiceError {
    use ErrorKind::{Forgotten, Invalid, TooLarge, Unsupported};
    let error = |kind: ErrorKind, prefix: &'static str, message: &str| ServiceError::new(kind, prefix, message);
    match refusal {
        RequestRefusal::InvalidCursor => ScanError::InvalidCursor.into(),
        RequestRefusal::NoKeyspace => error(
            Unsupported,
            "ERR",
            "no keyspace matches this key; a keyspace with prefix \"\" in the configuration would match all keys",
        ),
        RequestRefusal::ValueTooLarge { bytes, bytes_max } => error(
            TooLarge,
            "ERR",
            &format!("the value has {bytes} bytes, but the limit is {bytes_max} (storage.max_value)"),
        ),
        RequestRefusal::ReplicasOutOfRange { asked, n } => {
            error(Invalid, "LEVEL", &format!("{asked} replicas were requested, but this key's keyspace has only {n}"))
        }
        RequestRefusal::NotLinearizable => error(
            Unsupported,
            "LEVEL",
            "this key's keyspace is not linearizable; use a keyspace with mode register or chain, or another LEVEL",
        ),
        RequestRefusal::LevelFixed => error(
            Unsupported,
            "LEVEL",
            "a linearizable keyspace has a fixed level; omit LEVEL, R and W, or use LEVEL linearizable",
        ),
        RequestRefusal::VersionAhead { by_micros } => {
            let millis = by_micros.div_ceil(1_000);
            error(
                Invalid,
                "ERR",
                &format!("CTX or VERSION is {millis} ms ahead of this node's clock; nothing was done"),
            )
        }
        RequestRefusal::TooManySiblings { values } => error(
            Unsupported,
            "ERR",
            &format!(
                "the key has {values} unmerged siblings{write_note}: read them with Q.GET META and write the merged \
                 value with its CTX"
            ),
        ),
        RequestRefusal::NoExpiry => error(
            Unsupported,
            "ERR",
            "register keyspaces do not support a TTL; nothing was written: use a keyspace with mode \"chain\", which \
             is linearizable too, or with mode \"lww\" or \"siblings\"",
        ),
        RequestRefusal::NoLocalReplicas => error(
            Unsupported,
            "LEVEL",
            "this key has no replicas in this node's region; use each_quorum, a number of replicas, or another node",
        ),
        RequestRefusal::NotAChain => error(
            Unsupported,
            "ERR",
            "atomic read-modify-write commands work only in chain keyspaces; nothing was written: use a key in a \
             keyspace with mode \"chain\" (by default, keys that start with cas:; see also config new --default-mode)",
        ),
        RequestRefusal::NotRegistered => error(
            Unsupported,
            "ERR",
            "chain keyspaces deduplicate writes by ID with a client id that Q.REGISTER issued to this user, not by \
             another id or by VERSION; nothing was done",
        ),
        RequestRefusal::IdReused => error(
            Invalid,
            "ERR",
            "request ID was already used for a different operation; nothing was written; use the next sequence number",
        ),
        // The Rust client recognizes the beginnings of these two.
        RequestRefusal::IdTooOld => error(
            Forgotten,
            "ERR",
            "request ID is older than the results that are kept, so no attempt with it can succeed; this attempt \
             wrote nothing, but an earlier one may have (indeterminate); repeat the write under a new ID only if \
             applying it twice is harmless",
        ),
        RequestRefusal::ClientEvicted => error(
            Forgotten,
            "ERR",
            "client id was evicted by newer clients, so no attempt with it can succeed; this attempt wrote nothing, \
             but an earlier one may have (indeterminate); get a new id with Q.REGISTER, and repeat only a first \
             attempt under it",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::types::time::Duration;
    use quorate_core::types::version::Version;

    fn line(outcome: Outcome, version: &str, is_read: bool) -> String {
        let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]);
        let response = ClientResponse {
            outcome,
            version: version.parse().unwrap(),
            context: Default::default(),
            acks: 1,
            via: Vec::new(),
            hints: 0,
            superseded: None,
            ttl: None,
            ttl_max: None,
        };
        let context = RequestContext::new(Some((0, &keyspace)), Consistency::Keyspace, is_read);
        let Some(error) = error(&response, &context, &Metrics::new("", "", "")) else { return String::new() };
        assert_eq!(error.kind == ErrorKind::Indeterminate, error.to_string().contains("(indeterminate)"), "{error}");
        error.to_string()
    }

    #[test]
    fn failed_write_names_the_full_disks() {
        let metrics = Metrics::new("", "", "");
        metrics.set_impairments(crate::observe::impairments::Impairments {
            full_disks: vec!["n2".to_owned(), "n3".to_owned()],
            ..Default::default()
        });
        let context = RequestContext::new(None, Consistency::Keyspace, false);
        for outcome in [Outcome::Unknown, Outcome::Unavailable(Unavailable::TooManyRefusals { have: 0, need: 1 })] {
            let error = error(&ClientResponse::of(outcome, Version::ABSENT), &context, &metrics).unwrap();
            assert!(error.to_string().contains("; disk full on n2, n3: delete keys"), "{error}");
        }
    }

    #[test]
    fn each_failure_has_its_error_line() {
        const NONE: &str = "0.n0.i0.0";
        for (outcome, expected) in [
            (Outcome::Stored, ""),
            (Outcome::Missing, ""),
            (Outcome::Unknown, "QUORUM have 1 need 2 (indeterminate)"),
            (
                Outcome::Unavailable(Unavailable::TimedOut { have: 1, need: 2 }),
                "QUORUM have 1 need 2 (timed out; nothing was written)",
            ),
            (
                Outcome::Unavailable(Unavailable::ClockDoubted { ahead_micros: Some(-3_600_000_000) }),
                "TRYAGAIN this node's clock is 3600.000 s behind most other members; nothing was written, use another node",
            ),
            (
                Outcome::Overloaded { retry_after: Duration::from_millis(50) },
                "TRYAGAIN overloaded, nothing was done; retry after 50 ms",
            ),
            (
                Outcome::Refused(RequestRefusal::ReplicasOutOfRange { asked: 4, n: 3 }),
                "LEVEL 4 replicas were requested, but this key's keyspace has only 3",
            ),
        ] {
            assert_eq!(line(outcome, NONE, false), expected);
        }
        assert_eq!(line(Outcome::Unknown, "17.n2.i9.4", false), "QUORUM have 1 need 2 (indeterminate)");
        let too_few = Outcome::Unavailable(Unavailable::TooManyRefusals { have: 1, need: 2 });
        assert_eq!(line(too_few, NONE, true), "QUORUM have 1 need 2 (the others refused)");
        assert!(Version::ABSENT.is_absent());
    }

    #[test]
    fn level_text_reports_effective_level() {
        let lww = Keyspace::new(Bytes::new(), Mode::Lww, [3, 1, 2]);
        let register = Keyspace { mode: Mode::Register, ..lww.clone() };
        for (keyspace, consistency, is_read, expected) in [
            (&lww, Consistency::Keyspace, true, "r=1"),
            (&lww, Consistency::Keyspace, false, "w=2"),
            (&lww, Consistency::Replicas(3), true, "r=3"),
            (&lww, Consistency::Quorum, true, "quorum"),
            (&register, Consistency::Keyspace, true, "linearizable"),
        ] {
            assert_eq!(RequestContext::new(Some((0, keyspace)), consistency, is_read).level_text(), expected);
        }
    }
}
