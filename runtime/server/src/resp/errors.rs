//! Error replies for failed requests.
//!
//! The first word is a prefix that client libraries act on: `TRYAGAIN`, `LOADING` and `CLUSTERDOWN` make them retry,
//! while `QUORUM` and `LEVEL` are specific to Quorate. A reply contains the word "indeterminate" if and only if the
//! request may have taken effect.

use crate::observe::health::Health;
use crate::observe::metrics::{Level, RequestResult};
use crate::view::describe_clock_problem;
use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal, Unavailable};
use quorate_core::types::keyspace::{Consistency, Keyspace, Levels, Mode, Need, Regional, Versions};

/// The consistency level and keyspace of a request, as needed for its reply and its metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplyContext {
    /// The requested consistency level.
    pub(super) consistency: Consistency,
    /// Index of the key's keyspace. `None` if no keyspace matches, or for a multi-key request.
    pub(super) keyspace: Option<usize>,
    /// The mode of that keyspace.
    pub(super) mode: Option<Mode>,
    /// The quorum that the level requires in that keyspace. `None` if the level is invalid there.
    pub(super) need: Option<Need>,
    /// Whether the request is a read.
    pub(super) is_read: bool,
}

impl ReplyContext {
    /// Resolves a consistency level in a keyspace.
    pub(super) fn new(keyspace: Option<(usize, &Keyspace)>, consistency: Consistency, is_read: bool) -> Self {
        let need = keyspace.and_then(|(_, keyspace)| keyspace.need(consistency, is_read).ok());
        let (number, mode) = keyspace.map(|(number, keyspace)| (number, keyspace.mode)).unzip();
        Self { consistency, keyspace: number, mode, need, is_read }
    }

    /// Returns whether the key can have siblings.
    pub(super) fn has_siblings(&self) -> bool {
        self.mode.is_some_and(|mode| mode.rules().versions == Versions::Home)
    }

    /// Returns whether the key's versions are timestamps, rather than only an order.
    pub(super) fn has_timestamps(&self) -> bool {
        self.mode.is_some_and(|mode| mode.rules().versions != Versions::Head)
    }

    /// Returns the level as shown in a `META` reply.
    pub(super) fn level_text(&self) -> String {
        let as_quorum = || match self.need {
            Some(Need::Regional(level)) => level.name().to_owned(),
            need => format!("{}={}", if self.is_read { "r" } else { "w" }, need.map_or(0, Need::at_least)),
        };
        match (self.mode.map(|mode| mode.rules().levels), self.consistency) {
            (Some(Levels::Majority), _) | (_, Consistency::Linearizable) => "linearizable".to_owned(),
            (_, Consistency::Keyspace | Consistency::Homes(_) | Consistency::Nodes(_) | Consistency::Regional(_)) => {
                as_quorum()
            }
            (_, Consistency::One | Consistency::Own) => "one".to_owned(),
            (_, Consistency::Two) => "two".to_owned(),
            (_, Consistency::Quorum) => "quorum".to_owned(),
            (_, Consistency::All) => "all".to_owned(),
        }
    }

    /// Returns the level's metric label.
    pub(super) fn level(&self) -> Level {
        match self.consistency {
            Consistency::Keyspace => Level::Keyspace,
            Consistency::One | Consistency::Own => Level::One,
            Consistency::Two => Level::Two,
            Consistency::Quorum => Level::Quorum,
            Consistency::All => Level::All,
            Consistency::Homes(_) | Consistency::Nodes(_) => Level::Homes,
            Consistency::Linearizable => Level::Linearizable,
            Consistency::Regional(Regional::LocalOne) => Level::LocalOne,
            Consistency::Regional(Regional::LocalQuorum) => Level::LocalQuorum,
            Consistency::Regional(Regional::EachQuorum) => Level::EachQuorum,
        }
    }
}

/// Maps an outcome to its metric label.
pub(super) fn request_result(outcome: &Outcome) -> RequestResult {
    match outcome {
        Outcome::Values(_) | Outcome::Stored | Outcome::Changed { .. } => RequestResult::Ok,
        Outcome::Missing | Outcome::Unmet { .. } => RequestResult::Miss,
        Outcome::Unavailable(Unavailable::TimedOut { .. } | Unavailable::Behind) => RequestResult::Timeout,
        Outcome::Unavailable(_) | Outcome::Refused(_) => RequestResult::Error,
        Outcome::Overloaded { .. } => RequestResult::Shed,
        Outcome::Unknown => RequestResult::Indeterminate,
    }
}

/// Returns the total size of the values in an outcome.
pub(super) fn value_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Values(values) => values.iter().map(Bytes::len).sum(),
        Outcome::Changed { before: previous } | Outcome::Unmet { held: previous } => {
            previous.as_ref().map_or(0, Bytes::len)
        }
        Outcome::Missing | Outcome::Stored | Outcome::Unknown => 0,
        Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) => 0,
    }
}

/// Returns whether an outcome produces an error reply.
pub(super) fn is_failure(outcome: &Outcome) -> bool {
    let is_attempt = matches!(outcome, Outcome::Changed { .. } | Outcome::Unmet { .. });
    !is_attempt && !matches!(outcome, Outcome::Values(_) | Outcome::Missing | Outcome::Stored)
}

/// Returns whether the request failed to reach a quorum.
pub(super) fn is_quorum_failure(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Unavailable(Unavailable::TimedOut { .. } | Unavailable::Behind) => true,
        Outcome::Unavailable(Unavailable::TooManyRefusals { .. } | Unavailable::Silent { .. }) => true,
        Outcome::Unknown => true,
        Outcome::Unavailable(Unavailable::Starting | Unavailable::Blank | Unavailable::ClockDoubted { .. }) => false,
        Outcome::Values(_) | Outcome::Missing | Outcome::Stored => false,
        Outcome::Changed { .. } | Outcome::Unmet { .. } => false,
        Outcome::Overloaded { .. } | Outcome::Refused(_) => false,
    }
}

/// Returns the error line for a response, or `None` if the request succeeded. `health` is called only if the message
/// depends on the state of the cluster.
pub(super) fn error_line(
    response: &ClientResponse,
    reply_context: &ReplyContext,
    health: impl FnOnce() -> Health,
) -> Option<String> {
    let write_note = if reply_context.is_read { "" } else { "; nothing was written" };
    let text = match &response.outcome {
        Outcome::Values(_) | Outcome::Missing | Outcome::Stored => return None,
        Outcome::Changed { .. } | Outcome::Unmet { .. } => return None,
        Outcome::Unavailable(Unavailable::Starting) => {
            let Health { awaited, disk, .. } = health();
            let why = match (&awaited[..], disk.first()) {
                (_, Some(alarm)) => format!("this node cannot start: {alarm}"),
                ([], None) => "this node has just started".to_owned(),
                (awaited, None) => {
                    format!(
                        "bootstrapping the cluster requires every member to connect once, waiting for {}",
                        awaited.join(", ")
                    )
                }
            };
            format!("LOADING {why}; nothing was done, try again")
        }
        Outcome::Unavailable(Unavailable::Blank) => {
            "CLUSTERDOWN this node is not an active cluster member; use another node (see quorate cluster status)"
                .to_owned()
        }
        Outcome::Unavailable(Unavailable::ClockDoubted { ahead_micros }) => {
            format!("TRYAGAIN {}; nothing was written, use another node", describe_clock_problem(*ahead_micros))
        }
        Outcome::Unavailable(Unavailable::TimedOut { have, need }) => {
            format!("QUORUM have {have} need {need} (timed out{write_note})")
        }
        Outcome::Unavailable(Unavailable::Behind) => {
            "TRYAGAIN behind: no reachable replica has the version that this client has already seen".to_owned()
        }
        Outcome::Unavailable(Unavailable::TooManyRefusals { have, need }) => {
            format!("QUORUM have {have} need {need} (the others refused{write_note})")
        }
        Outcome::Unavailable(Unavailable::Silent { have, need }) => {
            format!("QUORUM have {have} need {need} (cannot reach {}; nothing was done)", health().unreachable())
        }
        Outcome::Overloaded { retry_after } => {
            let millis = retry_after.as_micros().div_ceil(1_000);
            format!("TRYAGAIN overloaded, nothing was done; retry after {millis} ms")
        }
        Outcome::Refused(RequestRefusal::TooManySiblings { values }) => format!(
            "ERR the key has {values} unmerged siblings{write_note}: read them with Q.GET META and write the merged \
             value with its CTX"
        ),
        Outcome::Refused(refused) => refusal_line(refused),
        Outcome::Unknown => {
            let have = response.acks;
            let need = match reply_context.need {
                Some(Need::Regional(level)) => level.name().to_owned(),
                need => need.map_or(0, Need::at_least).to_string(),
            };
            let clock = response.superseded.map_or(String::new(), |ahead| {
                let seconds = ahead.by_micros as f64 / 1e6;
                format!(
                    "; a value with a timestamp {seconds:.3} s ahead of this node's clock may supersede it: write \
                     again to replace both"
                )
            });
            format!("QUORUM have {have} need {need} (indeterminate){clock}")
        }
    };
    Some(text)
}

fn refusal_line(refused: &RequestRefusal) -> String {
    match refused {
        RequestRefusal::NoKeyspace => {
            "ERR no keyspace matches this key; a keyspace with prefix \"\" in the configuration would match all keys"
                .to_owned()
        }
        RequestRefusal::ValueTooLarge { bytes, bytes_max } => {
            format!("ERR the value has {bytes} bytes, but the limit is {bytes_max} (storage.max_value)")
        }
        RequestRefusal::HomesOutOfRange { asked, n } => {
            format!("LEVEL {asked} replicas were requested, but this key's keyspace has only {n}")
        }
        RequestRefusal::NotLinearizable => {
            "LEVEL this key's keyspace is not linearizable; use a keyspace with mode register or chain, or another \
             LEVEL"
                .to_owned()
        }
        RequestRefusal::LevelFixed => {
            "LEVEL a linearizable keyspace has a fixed level; omit LEVEL, R and W, or use LEVEL linearizable".to_owned()
        }
        RequestRefusal::VersionAhead { by_micros } => {
            let millis = by_micros.div_ceil(1_000);
            format!("ERR CTX or VERSION is {millis} ms ahead of this node's clock; nothing was done")
        }
        RequestRefusal::TooManySiblings { .. } => {
            unreachable!("the caller handles this refusal, whose message differs for reads and writes")
        }
        RequestRefusal::NoExpiry => {
            "ERR linearizable keyspaces do not support a TTL; nothing was written: use another keyspace, or DEL"
                .to_owned()
        }
        RequestRefusal::NoLocalCopies => {
            "LEVEL this key has no replicas in this node's region; use each_quorum, a number of replicas, or \
             another node"
                .to_owned()
        }
        RequestRefusal::NotAChain => {
            "ERR atomic read-modify-write commands work only in chain keyspaces; nothing was written: use a key in \
             a keyspace with mode \"chain\" (by default, keys that start with cas:)"
                .to_owned()
        }
        RequestRefusal::NotRegistered => {
            "ERR chain keyspaces deduplicate writes by ID with a client id from Q.REGISTER, not by VERSION; nothing \
             was done"
                .to_owned()
        }
        RequestRefusal::IdReused => {
            "ERR request ID was already used for a different operation; nothing was written; use the next sequence \
             number"
                .to_owned()
        }
        RequestRefusal::IdTooOld => {
            "ERR request ID is older than this node's deduplication history, so it may have been applied \
             (indeterminate); read the key before retrying"
                .to_owned()
        }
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
            lasts: None,
        };
        error_line(&response, &ReplyContext::new(Some((0, &keyspace)), Consistency::Keyspace, is_read), Health::default)
            .unwrap_or_default()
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
                Outcome::Refused(RequestRefusal::HomesOutOfRange { asked: 4, n: 3 }),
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
            (&lww, Consistency::Homes(3), true, "r=3"),
            (&lww, Consistency::Quorum, true, "quorum"),
            (&register, Consistency::Keyspace, true, "linearizable"),
        ] {
            assert_eq!(ReplyContext::new(Some((0, keyspace)), consistency, is_read).level_text(), expected);
        }
    }
}
