//! Proposes the settings of this member that the Raft log keeps, until it has them.

use bytes::Bytes;
use quorate_core::cluster::{CHAIN_MEMBERS_MIN_DEFAULT, chain_minimum_change, default_counts_change};
use quorate_core::io::input::Input;

use super::Driver;

#[derive(Debug)]
pub(super) struct RecordedSettings {
    pub(super) chain_members_min: u8,
    /// The prefixes of the keyspaces for which the configuration names no replica count.
    pub(super) default_count_prefixes: Vec<Bytes>,
}

impl Default for RecordedSettings {
    fn default() -> Self {
        Self { chain_members_min: CHAIN_MEMBERS_MIN_DEFAULT, default_count_prefixes: Vec::new() }
    }
}

impl Driver {
    pub(super) fn propose_settings(&mut self) {
        let Some(state) = self.node.cluster() else { return };
        let (me, settings) = (self.peers.me(), &self.recorded_settings);

        let minimum = chain_minimum_change(state, me, settings.chain_members_min);
        let counts = default_counts_change(state, me, &settings.default_count_prefixes);
        for change in minimum.into_iter().chain(counts) {
            self.feed(Input::Propose { change });
        }
    }
}
