//! How much may be kept for homes that are away, and for how long.
//!
//! A cellar that many have a right to: nobody's things may fill more than half of it, and who has not come for a long time gets no
//! further shelf. So one home that stays away for days takes neither the room of the others nor that of the data.
//!
//! Who has missed more than there is room for, or longer than it is noted, is compared with this node once he is back
//! ([`crate::repair`]), which finds the rest.
//!
//! State: the bytes that are kept, and since when there is something for whom. Both are durable: a count or a timer in memory would
//! begin anew with each restart. The bytes err upwards: a key that is noted twice counts twice until its partition is brought.

use crate::io::storage_op::{DurableState, Fact, Lacking, Step};
use crate::types::config::Config;
use crate::types::id::NodeId;
use crate::types::time::WallTime;
use crate::types::version::Hlc;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Room {
    /// Bytes of what is kept of each, for each home, and of all together.
    of: BTreeMap<Lacking, usize>,
    of_home: BTreeMap<NodeId, usize>,
    all: usize,
    since: BTreeMap<NodeId, Hlc>,
}

impl Room {
    /// Nothing is known of homes for which nothing is kept any more.
    pub(super) fn recover(durable: &DurableState) -> Self {
        let waits = |home: NodeId| durable.hints.keys().any(|of| of.home == home);
        let since = durable.hints_since.iter().filter(|(home, _)| waits(**home));
        let mut room = Self { since: since.map(|(home, since)| (*home, *since)).collect(), ..Self::default() };
        for (&of, &bytes) in durable.hint_bytes.iter().filter(|(of, _)| durable.hints.contains_key(of)) {
            room.count(of, bytes as usize);
        }
        room
    }

    pub(super) fn bytes(&self) -> usize {
        self.all
    }

    /// Since when there has been something for the home that has waited longest.
    pub(super) fn oldest(&self) -> Option<Hlc> {
        self.since.values().min().copied()
    }

    /// Whether so much more may be kept for a home.
    pub(super) fn has(&self, config: &Config, home: NodeId, more: usize) -> bool {
        let taken = self.of_home.get(&home).copied().unwrap_or_default();
        self.all + more <= config.hint_bytes_max && taken + more <= config.hint_bytes_max / 2
    }

    /// Whether a home has been away for so long that nothing more is noted for it by key.
    pub(super) fn is_late(&self, config: &Config, home: NodeId, wall: WallTime) -> bool {
        self.since.get(&home).is_some_and(|since| Hlc::of_wall(wall).since(*since) >= config.hint_age_max)
    }

    /// Something more is kept. Adds what has to be made durable with it.
    pub(super) fn take(&mut self, of: Lacking, bytes: usize, wall: WallTime, steps: &mut Vec<Step>) {
        self.count(of, bytes);
        steps.push(Step::Fact(Box::new(self.taken(of))));
        if let Entry::Vacant(first) = self.since.entry(of.home) {
            let since = *first.insert(Hlc::of_wall(wall));
            steps.push(Step::Fact(Box::new(Fact::HintsSince { home: of.home, since })));
        }
    }

    fn count(&mut self, of: Lacking, bytes: usize) {
        *self.of.entry(of).or_default() += bytes;
        *self.of_home.entry(of.home).or_default() += bytes;
        self.all += bytes;
    }

    fn taken(&self, of: Lacking) -> Fact {
        Fact::HintBytes { of, bytes: self.of.get(&of).map_or(0, |bytes| *bytes as u64) }
    }

    /// So much of what was kept is there now. The disk hears of it with the next note.
    pub(super) fn give_back(&mut self, of: Lacking, bytes: usize) {
        let Some(held) = self.of.get_mut(&of) else { return };
        let bytes = bytes.min(*held);
        *held -= bytes;
        self.all -= bytes;
        *self.of_home.get_mut(&of.home).expect("counted with it") -= bytes;
    }

    /// Nothing of a partition is kept for a home any more; `is_last` where nothing of any other one is. Records that stay for the sake of
    /// another home are that one's from now on. Adds what says so.
    pub(super) fn free(&mut self, of: Lacking, heir: Option<Lacking>, is_last: bool, steps: &mut Vec<Step>) {
        if let Some(&bytes) = self.of.get(&of) {
            steps.push(Step::Delete { row: self.taken(of).row() });
            self.give_back(of, bytes);
            self.of.remove(&of);
            if let Some(heir) = heir {
                self.count(heir, bytes);
                steps.push(Step::Fact(Box::new(self.taken(heir))));
            }
        }
        if is_last {
            self.of_home.remove(&of.home);
            let since = self.since.remove(&of.home);
            steps.extend(since.map(|since| Step::Delete { row: Fact::HintsSince { home: of.home, since }.row() }));
        }
    }
}
