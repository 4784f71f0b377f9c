//! Step reports: each event of a run, with the actions that it caused.

use super::moment::Moment;
use super::session::Session;
use crate::action::{Deed, names};
use quorate_core::types::id::NodeId;
use quorate_traces::MessageName;

/// An event and the actions that it caused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    /// The event.
    pub moment: Moment,
    /// The actions, in order.
    pub deeds: Vec<Deed>,
}

impl Told {
    /// Returns whether this is a periodic check of the simulator, or an idle-log event, that caused no action.
    pub fn is_idle(&self) -> bool {
        self.deeds.is_empty() && ["look", "probe", "serve", "idle"].contains(&self.moment.event)
    }

    /// Returns whether the description of the event or of any action mentions `key`.
    pub fn names_key(&self, key: &str) -> bool {
        let words = self.deeds.iter().map(|deed| &deed.words).chain([&self.moment.words]);
        words.into_iter().any(|words| names(words, key))
    }

    /// Returns whether `node` is involved: it handles the event, acts, or sends or receives one of the messages.
    pub fn concerns(&self, node: NodeId) -> bool {
        let of =
            |message: &Option<MessageName>| message.as_ref().is_some_and(|name| name.from == node || name.to == node);
        let does = |deed: &Deed| deed.node == Some(node) || of(&deed.message);
        self.moment.node == Some(node) || of(&self.moment.message) || self.deeds.iter().any(does)
    }
}

impl Session {
    /// Processes the next event and reports it. Returns `None` if the run has ended.
    pub fn tell_next(&mut self) -> Option<Told> {
        let moment = self.next_moment()?;
        self.read_along(true);
        let has_happened = self.step();
        let deeds = self.read_along(false);
        has_happened.then_some(Told { moment, deeds })
    }
}
