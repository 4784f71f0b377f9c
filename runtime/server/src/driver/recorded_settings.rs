//! Proposes the settings of this member that the Raft log keeps, until it has them.

use quorate_core::cluster::{chain_minimum_change, default_counts_change};
use quorate_core::io::input::Input;

use super::Driver;

impl Driver {
    pub(super) fn propose_settings(&mut self) {
        let Some((state, config)) = self.node.cluster().zip(self.node.config()) else { return };
        let me = self.peers.me();

        let minimum = chain_minimum_change(state, me, config.chain_members_min);
        let counts = default_counts_change(state, me, &self.default_count_prefixes);
        for change in minimum.into_iter().chain(counts) {
            self.feed(Input::Propose { change });
        }
    }
}
