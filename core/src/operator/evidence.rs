//! Evidence that a peer serves, for a tool that cannot ask that peer itself.
//!
//! A connection proves nothing: a node that waits for admission or for a majority is connected too. But a boot
//! introduces itself with the log position that it started from, and advertises a higher one only once it serves.
//! A node serves until it stops or is fenced, and both close its connections.
//!
//! Limit: the position rises with the first storage operation after the node has begun to serve. A node that has joined
//! records its peers at once, but one that has restarted in an idle cluster may take until the next request.

use crate::io::message::{Body, IdentityMessage, Message, Sender};
use crate::types::id::Incarnation;

/// What the messages of one peer prove. A host keeps one per peer, for [`super::NodeReport::serving_peers`].
#[derive(Clone, Copy, Debug, Default)]
pub struct ServingEvidence {
    /// The boot that last introduced itself, with the position that it started from.
    introduced: Option<Sender>,
    is_serving: bool,
}

impl ServingEvidence {
    /// Records a new connection, which may lead to another process.
    pub fn on_connected(&mut self) {
        self.is_serving = false;
    }

    /// Returns the peer's incarnation, if it was serving when it sent its last message.
    pub fn serving_incarnation(&self) -> Option<Incarnation> {
        self.introduced.filter(|_| self.is_serving).map(|start| start.incarnation)
    }

    /// Records a message from the peer.
    pub fn on_message(&mut self, Message { sender, body, .. }: &Message) {
        if let Body::Identity(IdentityMessage::Introduce { recovered, .. }) = body {
            self.introduced = Some(Sender { position: *recovered, ..*sender });
        }
        self.is_serving = self.introduced.is_some_and(|start| {
            (start.incarnation, start.boot) == (sender.incarnation, sender.boot) && sender.position > start.position
        });
    }
}
