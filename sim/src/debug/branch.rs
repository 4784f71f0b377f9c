//! Branching: continues a run from the same past with one thing changed.
//!
//! To learn whether a run would still fail without some message, take a [`Session`] in which that message is in flight
//! or not yet sent, apply the change, and run it to the end.

use super::session::Session;
use quorate_core::types::id::NodeId;
use quorate_traces::{Act, CrashPoint, Directive, DiskFate, Fault, FaultRecord, MessageName};

/// A change to a running session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Drops a message, either in flight or when it is sent.
    Drop(MessageName),
    /// Delays a message by the given number of microseconds.
    Delay(MessageName, u64),
    /// Crashes a node now, losing its unsynced data. It stays down for the given number of microseconds.
    Crash(NodeId, u64),
    /// Pauses a node for the given number of microseconds.
    Pause(NodeId, u64),
    /// Partitions a node from all others for the given number of microseconds.
    Cut(NodeId, u64),
    /// Heals all faults now.
    Heal,
}

/// How a change took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeOutcome {
    /// The change was applied immediately.
    Now,
    /// The message was in flight, and has been dropped or delayed.
    OnItsWay,
    /// The message has not been sent yet. The change applies if it is ever sent.
    Ahead,
}

impl Session {
    /// Applies `change` at the current point of the run.
    pub fn change(&mut self, change: &Change) -> ChangeOutcome {
        let now = self.now();
        match change {
            Change::Drop(message) if self.intercept_in_flight(message, None) => return ChangeOutcome::OnItsWay,
            Change::Delay(message, by) if self.intercept_in_flight(message, Some(*by)) => {
                return ChangeOutcome::OnItsWay;
            }
            Change::Drop(message) => {
                self.add_directive(Directive { message: message.clone(), act: Act::Drop, by: None });
                return ChangeOutcome::Ahead;
            }
            Change::Delay(message, by) => {
                self.add_directive(Directive { message: message.clone(), act: Act::Delay, by: Some(*by) });
                return ChangeOutcome::Ahead;
            }
            Change::Crash(n, down) => {
                let (point, disk) = (CrashPoint::Now, DiskFate::LoseUnsynced);
                self.add_fault(FaultRecord { at: now, fault: Fault::Crash { n: *n, point, disk, down: *down } });
            }
            Change::Pause(n, length) => {
                let until = now.saturating_add(*length);
                self.add_fault(FaultRecord { at: now, fault: Fault::Pause { n: *n, until } });
            }
            Change::Cut(n, length) => {
                let b = (1..=self.nodes()).map(NodeId).filter(|other| other != n).collect();
                let until = now.saturating_add(*length);
                self.add_fault(FaultRecord { at: now, fault: Fault::Partition { a: vec![*n], b, until } });
            }
            Change::Heal => self.heal(),
        }
        ChangeOutcome::Now
    }
}
