//! The lease under which a member of a chain answers reads alone.
//!
//! A visitor's badge that says until when it is good. Whoever leads the configuration log gives it out ([`crate::config_log`]), and
//! has nobody left out of a chain whose badge may still be good. So who holds one knows that he is a member, without asking anybody.
//!
//! It runs from the moment when this node *asked*, by its own clock, which goes on while the machine sleeps; it is looked at when
//! the value is there, not before. And it is good only for who has read all changes that had been written down when it was given:
//! one of them may be the one that leaves him out.
//!
//! State: until when, and the question that is open. A restart forgets both.
//!
//! Source: Gray and Cheriton, *Leases* (SOSP 1989).

use crate::types::config::Config;
use crate::types::id::Epoch;
use crate::types::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// See the module's page.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lease {
    until: Instant,
    /// Whoever has read less does not hold it.
    since: Epoch,
    /// The name of the last question, and when it was asked.
    asked: Option<(u64, Instant)>,
}

impl Lease {
    /// Whether this node is still a member wherever it was one by what it has read.
    pub(crate) fn holds(&self, now: Instant, read: Epoch) -> bool {
        now < self.until && read >= self.since
    }

    /// Whether it is time to ask for another one.
    pub(crate) fn is_ending(&self, now: Instant, config: &Config) -> bool {
        let part = Duration::from_micros(config.lease.as_micros() / 3);
        let is_asked = self.asked.is_some_and(|(_, at)| now < at + part);
        config.lease > Duration::ZERO && now + part + part >= self.until && !is_asked
    }

    /// It is asked for.
    pub(crate) fn ask(&mut self, now: Instant, name: u64) {
        self.asked = Some((name, now));
    }

    /// It was given.
    pub(crate) fn given(&mut self, name: u64, since: Epoch, config: &Config) {
        if let Some((_, at)) = self.asked.take_if(|(asked, _)| *asked == name) {
            (self.until, self.since) = (at + config.lease, since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_runs_from_the_question_and_only_for_who_has_read_enough() {
        let (config, mut lease) = (Config::default(), Lease::default());
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        assert!(!lease.holds(at(0), Epoch(9)) && lease.is_ending(at(1_000), &config));
        lease.ask(at(1_000), 7);
        assert!(!lease.is_ending(at(1_010), &config), "one question at a time");
        lease.given(6, Epoch(4), &config);
        assert!(!lease.holds(at(1_010), Epoch(9)), "that was another question");
        lease.given(7, Epoch(4), &config);
        assert!(
            lease.holds(at(1_249), Epoch(4)) && !lease.holds(at(1_249), Epoch(3)) && !lease.holds(at(1_250), Epoch(4))
        );
        assert!(!lease.is_ending(at(1_050), &config) && lease.is_ending(at(1_100), &config));
    }
}
