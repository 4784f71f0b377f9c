//! Time-travel debugger: steps a run forward and backward.
//!
//! A run only moves forward, but its state can be cloned. The debugger keeps checkpoints of earlier states, and steps
//! backward by restoring the nearest one and running forward again. When the number of checkpoints reaches its limit,
//! every second one is dropped and their interval doubles. Going back therefore costs at most one interval, and memory
//! stays bounded however long the run is.

use super::event_info::{Condition, EventInfo};
use super::session::Session;

/// The maximum number of checkpoints.
const CHECKPOINTS_MAX: usize = 48;
/// The initial number of events between checkpoints.
const INITIAL_CHECKPOINT_INTERVAL: u64 = 64;

/// The reason why the debugger stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// The requested position was reached.
    There,
    /// This event, which has just been processed, matched a condition.
    Condition(EventInfo),
    /// The run has ended, because it finished or violated a property.
    Over,
}

/// A session that can step backward.
#[derive(Clone, Debug)]
pub struct TimeTravel {
    current: Session,
    /// Checkpoints of earlier states, in order. The first is the starting point.
    checkpoints: Vec<Session>,
    interval: u64,
}

impl TimeTravel {
    /// Starts debugging at `start`, which is the earliest reachable point.
    pub fn new(start: Session) -> Self {
        Self { checkpoints: vec![start.clone()], current: start, interval: INITIAL_CHECKPOINT_INTERVAL }
    }

    /// Returns the session at the current position.
    pub fn session(&self) -> &Session {
        &self.current
    }

    /// Returns the session at the current position, discarding the checkpoints.
    pub fn into_session(self) -> Session {
        self.current
    }

    /// Returns the earliest event count that can be reached by going back.
    pub fn first(&self) -> u64 {
        self.checkpoints[0].events()
    }

    /// Processes the next event and returns it, or `None` if the run has ended.
    pub fn step(&mut self) -> Option<EventInfo> {
        self.checkpoint_if_due();
        let event = self.current.next_event();
        if self.current.step() { event } else { None }
    }

    /// Moves forward or backward to the point after `step` events.
    pub fn go_to(&mut self, step: u64) -> Halt {
        if step < self.current.events() {
            let at = self.checkpoints.iter().rposition(|checkpoint| checkpoint.events() <= step).unwrap_or(0);
            self.current = self.checkpoints[at].clone();
            // Later checkpoints are recreated when the run moves forward again.
            self.checkpoints.truncate(at + 1);
        }
        while self.current.events() < step {
            self.checkpoint_if_due();
            let stop = step.min(self.current.events() + self.interval);
            self.current.run_to_event(stop);
            if self.current.events() < stop {
                return Halt::Over;
            }
        }
        Halt::There
    }

    /// Runs forward through the last event at or before time `micros`.
    pub fn go_to_time(&mut self, micros: u64) -> Halt {
        while self.current.next_at().is_some_and(|at| at <= micros) {
            self.checkpoint_if_due();
            if !self.current.step() {
                return Halt::Over;
            }
        }
        if self.current.next_at().is_none() { Halt::Over } else { Halt::There }
    }

    /// Runs forward until an event matches one of `conditions`, or `step` events have been processed in total.
    pub fn go_until(&mut self, conditions: &[Condition], step: u64) -> Halt {
        if conditions.is_empty() {
            return self.go_to(step.max(self.current.events()));
        }
        while self.current.events() < step {
            let before: Vec<u64> = conditions.iter().map(|condition| self.coverage_hits(condition)).collect();
            let Some(event) = self.step() else { return Halt::Over };
            let is_match = |(condition, before): (&Condition, &u64)| {
                condition.fits(&event) && (condition.mark().is_none() || self.coverage_hits(condition) > *before)
            };
            if conditions.iter().zip(&before).any(is_match) {
                return Halt::Condition(event);
            }
        }
        Halt::There
    }

    /// Returns how often the coverage points that `condition` names have been reached.
    fn coverage_hits(&self, condition: &Condition) -> u64 {
        condition.mark().map_or(0, |pattern| self.current.coverage_hits_matching(pattern))
    }

    fn checkpoint_if_due(&mut self) {
        let last = self.checkpoints.last().map_or(0, Session::events);
        if self.current.events() < last + self.interval {
            return;
        }
        if self.checkpoints.len() >= CHECKPOINTS_MAX {
            let mut at = 0;
            self.checkpoints.retain(|_| (at += 1, at % 2 == 1).1);
            self.interval *= 2;
        }
        self.checkpoints.push(self.current.clone());
    }
}
