//! Time-travel debugger: steps a run forward and backward.
//!
//! A run only moves forward, but its state can be cloned. The debugger keeps checkpoints of earlier states, and steps
//! backward by restoring the nearest one and running forward again. When the number of checkpoints reaches its limit,
//! every second one is dropped and their interval doubles. Going back therefore costs at most one interval, and memory
//! stays bounded however long the run is.

use super::moment::{Condition, Moment};
use super::session::Session;

/// The maximum number of checkpoints.
const KEPT_MAX: usize = 48;
/// The initial number of events between checkpoints.
const EVERY: u64 = 64;

/// The reason why the debugger stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// The requested position was reached.
    There,
    /// This event, which has just been processed, matched a condition.
    Condition(Moment),
    /// The run has ended, because it finished or violated a property.
    Over,
}

/// A session that can step backward.
#[derive(Clone, Debug)]
pub struct Journey {
    now: Session,
    /// Checkpoints of earlier states, in order. The first is the starting point.
    kept: Vec<Session>,
    every: u64,
}

impl Journey {
    /// Starts debugging at `start`, which is the earliest reachable point.
    pub fn new(start: Session) -> Self {
        Self { kept: vec![start.clone()], now: start, every: EVERY }
    }

    /// Returns the session at the current position.
    pub fn session(&self) -> &Session {
        &self.now
    }

    /// Returns the session at the current position, discarding the checkpoints.
    pub fn into_session(self) -> Session {
        self.now
    }

    /// Returns the earliest event count that can be reached by going back.
    pub fn first(&self) -> u64 {
        self.kept[0].events()
    }

    /// Processes the next event and returns it, or `None` if the run has ended.
    pub fn step(&mut self) -> Option<Moment> {
        self.keep();
        let moment = self.now.next_moment();
        if self.now.step() { moment } else { None }
    }

    /// Moves forward or backward to the point after `step` events.
    pub fn go_to(&mut self, step: u64) -> Halt {
        if step < self.now.events() {
            let at = self.kept.iter().rposition(|kept| kept.events() <= step).unwrap_or(0);
            self.now = self.kept[at].clone();
            // Later checkpoints are recreated when the run moves forward again.
            self.kept.truncate(at + 1);
        }
        while self.now.events() < step {
            self.keep();
            let stop = step.min(self.now.events() + self.every);
            self.now.walk_to(stop);
            if self.now.events() < stop {
                return Halt::Over;
            }
        }
        Halt::There
    }

    /// Runs forward through the last event at or before time `micros`.
    pub fn go_to_time(&mut self, micros: u64) -> Halt {
        while self.now.next_at().is_some_and(|at| at <= micros) {
            self.keep();
            if !self.now.step() {
                return Halt::Over;
            }
        }
        if self.now.next_at().is_none() { Halt::Over } else { Halt::There }
    }

    /// Runs forward until an event matches one of `conditions`, or `step` events have been processed in total.
    pub fn go_until(&mut self, conditions: &[Condition], step: u64) -> Halt {
        if conditions.is_empty() {
            return self.go_to(step.max(self.now.events()));
        }
        while self.now.events() < step {
            let before: Vec<u64> = conditions.iter().map(|condition| self.marks(condition)).collect();
            let Some(moment) = self.step() else { return Halt::Over };
            let fits = |(condition, before): (&Condition, &u64)| {
                condition.fits(&moment) && (condition.mark().is_none() || self.marks(condition) > *before)
            };
            if conditions.iter().zip(&before).any(fits) {
                return Halt::Condition(moment);
            }
        }
        Halt::There
    }

    /// Returns how often the coverage points that `condition` names have been reached.
    fn marks(&self, condition: &Condition) -> u64 {
        condition.mark().map_or(0, |mark| self.now.marks_like(mark))
    }

    fn keep(&mut self) {
        let last = self.kept.last().map_or(0, Session::events);
        if self.now.events() < last + self.every {
            return;
        }
        if self.kept.len() >= KEPT_MAX {
            let mut at = 0;
            self.kept.retain(|_| (at += 1, at % 2 == 1).1);
            self.every *= 2;
        }
        self.kept.push(self.now.clone());
    }
}
