//! The transaction state of one connection: the watched key, and the commands queued between `MULTI` and `EXEC`.
//!
//! A command is queued in two forms: as a step, for an atomic transaction on one chain key, and as its request, for
//! execution one by one. In that case `EXEC` hands the requests back to the session, which reads them as if the client
//! had sent them next. The handlers are in `commands/transaction.rs`.

use super::step::{Step, Watched};
use bytes::{Bytes, BytesMut};
use quorate_node::Node;
use quorate_node::io::effect::{ClientResponse, Outcome};
use quorate_node::types::chain_position::ChainPosition;
use quorate_node::types::id::Key;

#[derive(Debug, Default)]
pub(super) struct TransactionState {
    /// Present from `MULTI` until `EXEC` or `DISCARD`.
    pub(super) queue: Option<Queue>,
    pub(super) watch: Watch,
    /// The position of the watched key's chain when the read was about to complete.
    position: Option<ChainPosition>,
    /// Requests that the session must insert at the front of its input.
    pub(super) replay: Option<BytesMut>,
    /// Number of those requests that have not been executed yet.
    pub(super) replays_left: usize,
}

/// The commands since `MULTI`.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Each command's step, if it has one.
    pub(super) steps: Vec<Option<Step>>,
    /// The encoded requests.
    pub(super) requests: BytesMut,
    /// The first key that a command names.
    pub(super) key: Option<Bytes>,
    pub(super) has_several_keys: bool,
    /// Whether a command was refused, so that `EXEC` must fail.
    pub(super) has_failed: bool,
}

/// The result of the `WATCH` commands so far.
#[derive(Debug, Default)]
pub(super) enum Watch {
    #[default]
    None,
    /// The key's state is unknown until the read has succeeded.
    Key(Bytes, Option<Watched>),
    /// A `WATCH` was refused. The client relies on it, so `EXEC` must fail.
    Refused,
}

impl TransactionState {
    /// Records that a command was refused.
    pub(super) fn on_refusal(&mut self) {
        if let Some(queue) = &mut self.queue {
            *queue = Queue { has_failed: true, ..Queue::default() };
        }
    }

    /// Records the position of the watched key's chain, if the next response may be that of the `WATCH`.
    pub(super) fn record_position(&mut self, node: &Node) {
        if let Watch::Key(key, None) = &self.watch {
            // An invalid key has failed the `WATCH` already.
            self.position = Key::new(key.clone()).ok().and_then(|key| node.chain_position(&key));
        }
    }

    /// Records the state that a `WATCH` read. The first one counts.
    pub(super) fn on_watched(&mut self, response: &ClientResponse) {
        let missing_since = self.position.take().filter(|_| response.outcome == Outcome::Missing);
        if let Watch::Key(_, watched) = &mut self.watch {
            watched.get_or_insert(Watched { version: response.version, missing_since });
        }
    }

    /// Returns the approximate memory that the queue uses.
    pub(super) fn bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| 2 * queue.requests.len() + size_of_val(&queue.steps[..]))
    }
}
