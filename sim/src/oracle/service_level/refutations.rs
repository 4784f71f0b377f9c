//! Checks that a burst of rumours does not displace a node's own refutation, which no other node can start.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::io::message::MembershipMessage;
use quorate_core::types::member_state::Rank;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of rumours in a full message.
const RUMOURS_MAX: usize = 16;
/// The fewest times that a rumour is sent, in a cluster of any size.
const TRANSMISSIONS_MIN: u32 = 4;

/// The rank of each node's last refutation, and how often it has sent that.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Refutations(BTreeMap<usize, (Rank, u32)>);

impl Refutations {
    pub(super) fn on_restart(&mut self, node: usize) {
        self.0.remove(&node);
    }

    pub(super) fn check(&mut self, from: usize, message: &MembershipMessage) -> CheckResult {
        let (MembershipMessage::Ping { rumours, .. } | MembershipMessage::Ack { rumours, .. }) = message else {
            return Ok(());
        };
        let own = rumours.iter().find(|rumour| rumour.of == node_id_at(from));
        match (own, self.0.get_mut(&from)) {
            (Some(rumour), Some((rank, count))) if *rank == rumour.rank => *count += 1,
            (Some(rumour), _) => drop(self.0.insert(from, (rumour.rank, 1))),
            (None, Some((_, count))) if *count < TRANSMISSIONS_MIN && rumours.len() >= RUMOURS_MAX => {
                let message = format!("{} sends {RUMOURS_MAX} other rumours ahead of its refutation", node_id_at(from));
                return fail_check(Property::RefutationFirst, message);
            }
            (None, _) => {}
        }
        Ok(())
    }
}

/// Returns whether a message has no room for another rumour.
pub(super) fn is_full(message: &MembershipMessage) -> bool {
    matches!(message, MembershipMessage::Ping { rumours, .. } | MembershipMessage::Ack { rumours, .. } if rumours.len() >= RUMOURS_MAX)
}
