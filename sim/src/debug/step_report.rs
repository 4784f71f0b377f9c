//! A run told event by event: what each was, and what followed from it.

use super::moment::Moment;
use super::session::Session;
use crate::action::{Deed, names};
use quorate_core::types::id::NodeId;
use quorate_traces::MessageName;

/// An event, and what followed from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    /// The event.
    pub moment: Moment,
    /// What followed, in order.
    pub deeds: Vec<Deed>,
}

impl Told {
    /// The simulator's own looks around, and logs at rest, where nothing follows.
    pub fn is_idle(&self) -> bool {
        self.deeds.is_empty() && ["look", "probe", "serve", "idle"].contains(&self.moment.event)
    }

    /// Whether it is about a key: its name stands in the words.
    pub fn names_key(&self, key: &str) -> bool {
        let words = self.deeds.iter().map(|deed| &deed.words).chain([&self.moment.words]);
        words.into_iter().any(|words| names(words, key))
    }

    /// Whether a node takes part: it is concerned, does something, or is spoken to.
    pub fn concerns(&self, node: NodeId) -> bool {
        let of =
            |message: &Option<MessageName>| message.as_ref().is_some_and(|name| name.from == node || name.to == node);
        let does = |deed: &Deed| deed.node == Some(node) || of(&deed.message);
        self.moment.node == Some(node) || of(&self.moment.message) || self.deeds.iter().any(does)
    }
}

impl Session {
    /// The next event happens, and is told; `None` if the run is over.
    pub fn tell_next(&mut self) -> Option<Told> {
        let moment = self.next_moment()?;
        self.read_along(true);
        let has_happened = self.step();
        let deeds = self.read_along(false);
        has_happened.then_some(Told { moment, deeds })
    }
}
