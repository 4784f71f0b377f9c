//! Step reports: each event of a run, with the actions that it caused.

use super::event_info::EventInfo;
use super::session::Session;
use crate::action::{Action, mentions_key};
use quorate_core::types::id::NodeId;
use quorate_traces::MessageName;

/// An event and the actions that it caused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepReport {
    /// The event.
    pub moment: EventInfo,
    /// The actions, in order.
    pub deeds: Vec<Action>,
}

impl StepReport {
    /// Returns whether this is a periodic check of the simulator, or an idle-log event, that caused no action.
    pub fn is_idle(&self) -> bool {
        self.deeds.is_empty() && ["look", "probe", "serve", "idle"].contains(&self.moment.event)
    }

    /// Returns whether the description of the event or of any action mentions `key`.
    pub fn names_key(&self, key: &str) -> bool {
        let descriptions = self.deeds.iter().map(|action| &action.words).chain([&self.moment.words]);
        descriptions.into_iter().any(|descriptions| mentions_key(descriptions, key))
    }

    /// Returns whether `node` is involved: it handles the event, acts, or sends or receives one of the messages.
    pub fn concerns(&self, node: NodeId) -> bool {
        let involves =
            |message: &Option<MessageName>| message.as_ref().is_some_and(|name| name.from == node || name.to == node);
        let is_involved_in = |action: &Action| action.node == Some(node) || involves(&action.message);
        self.moment.node == Some(node) || involves(&self.moment.message) || self.deeds.iter().any(is_involved_in)
    }
}

impl Session {
    /// Processes the next event and reports it. Returns `None` if the run has ended.
    pub fn step_with_report(&mut self) -> Option<StepReport> {
        let event = self.next_event()?;
        self.record_actions(true);
        let has_happened = self.step();
        let actions = self.record_actions(false);
        has_happened.then_some(StepReport { moment: event, deeds: actions })
    }
}
