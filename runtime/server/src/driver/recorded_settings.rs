//! Proposes the settings of this member that the Raft log keeps, until it has them.

use quorate_node::cluster::{CHAIN_MEMBERS_MIN_DEFAULT, chain_minimum_change};
use quorate_node::io::input::Input;

use super::Driver;

#[derive(Debug)]
pub(super) struct RecordedSettings {
    pub(super) chain_members_min: u8,
}

impl Default for RecordedSettings {
    fn default() -> Self {
        Self { chain_members_min: CHAIN_MEMBERS_MIN_DEFAULT }
    }
}

impl Driver {
    pub(super) fn propose_settings(&mut self) {
        let Some(state) = self.node.cluster() else { return };
        let settings = &self.recorded_settings;

        if let Some(change) = chain_minimum_change(state, self.peers.me(), settings.chain_members_min) {
            self.feed(Input::Propose { change });
        }
    }
}
