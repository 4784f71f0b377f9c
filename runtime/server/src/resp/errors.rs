//! What clients are told when it did not go as they asked.
//!
//! The first word is a prefix that libraries act on: `TRYAGAIN`, `LOADING` and `CLUSTERDOWN` make them try again,
//! `QUORUM` and `LEVEL` are ours. "indeterminate" stands in every answer to a request that may have happened, and in
//! no other.

use crate::observe::health::Health;
use crate::observe::metrics::{Level, RequestResult};
use crate::view::clock_doubt;
use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal, Unavailable};
use quorate_core::types::keyspace::{Consistency, Keyspace, Levels, Mode, Need, Regional, Versions};

/// What a reply says about how a request was counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Asked {
    /// The level that was asked for.
    pub(super) consistency: Consistency,
    /// The number of the key's keyspace; `None` when no keyspace takes the key, or there are several keys.
    pub(super) keyspace: Option<usize>,
    /// The mode of that keyspace.
    pub(super) mode: Option<Mode>,
    /// Whose answers that means; `None` when it cannot be done.
    pub(super) need: Option<Need>,
    /// A read, not a write.
    pub(super) is_read: bool,
}

impl Asked {
    /// What a level means in a keyspace.
    pub(super) fn new(keyspace: Option<(usize, &Keyspace)>, consistency: Consistency, is_read: bool) -> Self {
        let need = keyspace.and_then(|(_, keyspace)| keyspace.need(consistency, is_read).ok());
        let (number, mode) = keyspace.map(|(number, keyspace)| (number, keyspace.mode)).unzip();
        Self { consistency, keyspace: number, mode, need, is_read }
    }

    /// Whether the key may have several values.
    pub(super) fn has_siblings(&self) -> bool {
        self.mode.is_some_and(|mode| mode.rules().versions == Versions::Home)
    }

    /// Whether its versions tell when something was written, and not just after what.
    pub(super) fn is_dated(&self) -> bool {
        self.mode.is_some_and(|mode| mode.rules().versions != Versions::Head)
    }

    /// The level's word in a `META` reply.
    pub(super) fn level_text(&self) -> String {
        let counted = || match self.need {
            Some(Need::Regional(level)) => level.name().to_owned(),
            need => format!("{}={}", if self.is_read { "r" } else { "w" }, need.map_or(0, Need::at_least)),
        };
        match (self.mode.map(|mode| mode.rules().levels), self.consistency) {
            (Some(Levels::Majority), _) | (_, Consistency::Linearizable) => "linearizable".to_owned(),
            (_, Consistency::Keyspace | Consistency::Homes(_) | Consistency::Nodes(_) | Consistency::Regional(_)) => {
                counted()
            }
            (_, Consistency::One | Consistency::Own) => "one".to_owned(),
            (_, Consistency::Two) => "two".to_owned(),
            (_, Consistency::Quorum) => "quorum".to_owned(),
            (_, Consistency::All) => "all".to_owned(),
        }
    }

    /// The level's label in a metric.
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

/// How a request ended, for the metrics.
pub(super) fn result(outcome: &Outcome) -> RequestResult {
    match outcome {
        Outcome::Values(_) | Outcome::Stored | Outcome::Changed { .. } => RequestResult::Ok,
        Outcome::Missing | Outcome::Unmet { .. } => RequestResult::Miss,
        Outcome::Unavailable(Unavailable::TimedOut { .. } | Unavailable::Behind) => RequestResult::Timeout,
        Outcome::Unavailable(_) | Outcome::Refused(_) => RequestResult::Error,
        Outcome::Overloaded { .. } => RequestResult::Shed,
        Outcome::Unknown => RequestResult::Indeterminate,
    }
}

/// Bytes of the values in an outcome.
pub(super) fn value_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Values(values) => values.iter().map(Bytes::len).sum(),
        Outcome::Changed { before: there } | Outcome::Unmet { held: there } => there.as_ref().map_or(0, Bytes::len),
        Outcome::Missing | Outcome::Stored | Outcome::Unknown => 0,
        Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) => 0,
    }
}

/// Whether an outcome is answered with an error.
pub(super) fn is_failure(outcome: &Outcome) -> bool {
    let is_attempt = matches!(outcome, Outcome::Changed { .. } | Outcome::Unmet { .. });
    !is_attempt && !matches!(outcome, Outcome::Values(_) | Outcome::Missing | Outcome::Stored)
}

/// Whether too few homes answered.
pub(super) fn is_shortfall(outcome: &Outcome) -> bool {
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

/// The error line of an answer, or `None` when it went well. `health` is asked for where whom to wait for is a part of it.
pub(super) fn error(response: &ClientResponse, asked: &Asked, health: impl FnOnce() -> Health) -> Option<String> {
    let nothing = if asked.is_read { "" } else { "; nothing was written" };
    let text = match &response.outcome {
        Outcome::Values(_) | Outcome::Missing | Outcome::Stored => return None,
        Outcome::Changed { .. } | Outcome::Unmet { .. } => return None,
        Outcome::Unavailable(Unavailable::Starting) => {
            let Health { awaited, disk, .. } = health();
            let why = match (&awaited[..], disk.first()) {
                (_, Some(trouble)) => format!("this node cannot start: {trouble}"),
                ([], None) => "this node has just started".to_owned(),
                (awaited, None) => {
                    format!("the first start of a cluster needs every member once, waiting for {}", awaited.join(", "))
                }
            };
            format!("LOADING {why}; nothing was done, try again")
        }
        Outcome::Unavailable(Unavailable::Blank) => {
            "CLUSTERDOWN this node has lost its place in the cluster and stays out; ask another node".to_owned()
        }
        Outcome::Unavailable(Unavailable::ClockDoubted { ahead_micros }) => {
            format!("TRYAGAIN {}; nothing was written, ask another node", clock_doubt(*ahead_micros))
        }
        Outcome::Unavailable(Unavailable::TimedOut { have, need }) => {
            format!("QUORUM have {have} need {need} (timed out{nothing})")
        }
        Outcome::Unavailable(Unavailable::Behind) => {
            "TRYAGAIN behind: no copy that could be reached has what this client has seen".to_owned()
        }
        Outcome::Unavailable(Unavailable::TooManyRefusals { have, need }) => {
            format!("QUORUM have {have} need {need} (the others refused{nothing})")
        }
        Outcome::Unavailable(Unavailable::Silent { have, need }) => {
            format!("QUORUM have {have} need {need} (cannot reach {}; nothing was done)", health().unreachable())
        }
        Outcome::Overloaded { retry_after } => {
            let millis = retry_after.as_micros().div_ceil(1_000);
            format!("TRYAGAIN overloaded, nothing was done; retry after {millis} ms")
        }
        Outcome::Refused(RequestRefusal::TooManySiblings { values }) => format!(
            "ERR the key has {values} values that nobody has merged{nothing}: read them with Q.GET META and write one with its CTX"
        ),
        Outcome::Refused(refused) => refusal(refused),
        Outcome::Unknown => {
            let have = response.acks;
            let need = match asked.need {
                Some(Need::Regional(level)) => level.name().to_owned(),
                need => need.map_or(0, Need::at_least).to_string(),
            };
            let clock = response.superseded.map_or(String::new(), |ahead| {
                let seconds = ahead.by_micros as f64 / 1e6;
                format!(
                    "; a value from {seconds:.3} s ahead of this node's clock may hide it: write again to replace both"
                )
            });
            format!("QUORUM have {have} need {need} (indeterminate){clock}")
        }
    };
    Some(text)
}

fn refusal(refused: &RequestRefusal) -> String {
    match refused {
        RequestRefusal::NoKeyspace => {
            "ERR no keyspace takes this key; one with prefix \"\" in the configuration would take all".to_owned()
        }
        RequestRefusal::ValueTooLarge { bytes, bytes_max } => {
            format!("ERR the value has {bytes} bytes, at most {bytes_max} are taken (storage.max_value)")
        }
        RequestRefusal::HomesOutOfRange { asked, n } => {
            format!("LEVEL {asked} copies were asked for, this key's keyspace keeps {n}")
        }
        RequestRefusal::NotLinearizable => {
            "LEVEL this key's keyspace is not linearizable; use one whose mode is register or chain, or another LEVEL".to_owned()
        }
        RequestRefusal::LevelFixed => {
            "LEVEL a linearizable keyspace has one level; leave LEVEL, R and W out, or say LEVEL linearizable".to_owned()
        }
        RequestRefusal::VersionAhead { by_micros } => {
            let millis = by_micros.div_ceil(1_000);
            format!("ERR CTX or VERSION lies {millis} ms ahead of this node's clock; nothing was done")
        }
        RequestRefusal::TooManySiblings { .. } => unreachable!("its words say whether something was to be written"),
        RequestRefusal::NoExpiry => {
            "ERR values of a linearizable keyspace do not end by themselves; nothing was written: use another keyspace, or DEL"
                .to_owned()
        }
        RequestRefusal::NoLocalCopies => {
            "LEVEL this key has no copies in the region of this node; use each_quorum, a number of homes, or another node"
                .to_owned()
        }
        RequestRefusal::NotAChain => {
            "ERR only keys of chains can be looked at and written in one step; nothing was written: use one that a keyspace with \
             mode \"chain\" takes, by default those that begin with cas:"
                .to_owned()
        }
        RequestRefusal::NotRegistered => {
            "ERR a chain knows a write again by ID and the name that Q.REGISTER returned, not by VERSION; nothing was done"
                .to_owned()
        }
        RequestRefusal::IdReused => "ERR this ID named another operation before; nothing was done, count on".to_owned(),
        RequestRefusal::IdTooOld => {
            "ERR this ID is older than what this node remembers: it may have been done (indeterminate); read first"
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
        error(&response, &Asked::new(Some((0, &keyspace)), Consistency::Keyspace, is_read), Health::default)
            .unwrap_or_default()
    }

    #[test]
    fn each_bad_end_has_its_words() {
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
                "TRYAGAIN this node's clock is 3600.000 s behind most others; nothing was written, ask another node",
            ),
            (
                Outcome::Overloaded { retry_after: Duration::from_millis(50) },
                "TRYAGAIN overloaded, nothing was done; retry after 50 ms",
            ),
            (
                Outcome::Refused(RequestRefusal::HomesOutOfRange { asked: 4, n: 3 }),
                "LEVEL 4 copies were asked for, this key's keyspace keeps 3",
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
    fn a_level_is_named_as_it_was_kept() {
        let lww = Keyspace::new(Bytes::new(), Mode::Lww, [3, 1, 2]);
        let register = Keyspace { mode: Mode::Register, ..lww.clone() };
        for (keyspace, consistency, is_read, expected) in [
            (&lww, Consistency::Keyspace, true, "r=1"),
            (&lww, Consistency::Keyspace, false, "w=2"),
            (&lww, Consistency::Homes(3), true, "r=3"),
            (&lww, Consistency::Quorum, true, "quorum"),
            (&register, Consistency::Keyspace, true, "linearizable"),
        ] {
            assert_eq!(Asked::new(Some((0, keyspace)), consistency, is_read).level_text(), expected);
        }
    }
}
