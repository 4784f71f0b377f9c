//! The peers that may not get this node's messages, although theirs arrive.
//!
//! Any message makes its sender count as reachable. That is good enough for a request to several replicas, but a
//! forwarded write or proposal depends on one.

use crate::types::id::NodeId;
use alloc::collections::BTreeSet;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct OneWayPeers {
    /// The peers that the transport has lost, and has not reported as back.
    pub(super) disconnected: BTreeSet<NodeId>,
    /// The peers that have turned a message away, and have not accepted this boot since. One with a hung disk never will.
    pub(super) rejecting: BTreeSet<NodeId>,
}

impl OneWayPeers {
    pub(super) fn contains(&self, peer: NodeId) -> bool {
        self.disconnected.contains(&peer) || self.rejecting.contains(&peer)
    }
}
