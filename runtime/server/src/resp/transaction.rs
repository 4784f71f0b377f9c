//! The transaction state of one connection: the watched key, and the commands queued between `MULTI` and `EXEC`.
//!
//! A command is queued in two forms: parsed, for an atomic transaction on one chain key, and as its request, for
//! execution one by one. In that case `EXEC` hands the requests back to the session, which reads them as if the client
//! had sent them next. The handlers are in `commands/transaction.rs`.

use super::reply::{Protocol, Writer};
use super::script::Eval;
use super::script_request::ScriptReply;
use super::step::{Step, Watched};
use bytes::{Bytes, BytesMut};
use quorate_core::Node;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::types::chain_position::ChainPosition;
use quorate_core::types::id::Key;
use quorate_core::types::operation::Operation;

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
    /// Present while a transaction with scripts runs whose commands may also run one by one.
    pub(super) fallback: Option<Batch>,
}

/// The commands of a transaction, for execution one by one.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) requests: BytesMut,
    pub(super) count: usize,
}

/// The commands since `MULTI`.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Each command, if it can be part of an atomic transaction.
    pub(super) commands: Vec<Option<Queued>>,
    /// The number of arguments of all scripts. A short one takes more memory than its encoding.
    pub(super) script_arguments: usize,
    /// The encoded requests.
    pub(super) requests: BytesMut,
    /// The first key that a command names.
    pub(super) key: Option<Bytes>,
    pub(super) has_several_keys: bool,
    /// Whether a command was refused, so that `EXEC` must fail.
    pub(super) has_failed: bool,
}

/// A command that can be part of an atomic transaction.
#[derive(Debug)]
pub(super) enum Queued {
    Step(Step),
    Script(Eval),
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

    /// Makes the commands of a batch the next requests.
    pub(super) fn replay(&mut self, Batch { requests, count }: Batch) {
        (self.replay, self.replays_left) = (Some(requests), count);
    }

    /// Returns the reply to send. If the commands now run one by one, that is the beginning of their array.
    pub(super) fn on_script_reply(&mut self, reply: ScriptReply) -> Bytes {
        let Some(batch) = self.fallback.take().filter(|_| reply.is_overrun) else { return reply.encoded };
        let mut header = BytesMut::new();
        Writer::new(&mut header, Protocol::Resp2).array(batch.count);
        self.replay(batch);
        header.freeze()
    }

    /// Returns the approximate memory that the commands use.
    pub(super) fn bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, Queue::bytes) + self.fallback.as_ref().map_or(0, |batch| batch.requests.len())
    }
}

impl Queue {
    /// Returns the approximate memory that the commands use.
    pub(super) fn bytes(&self) -> usize {
        2 * self.requests.len() + size_of_val(&self.commands[..]) + self.script_arguments * size_of::<Bytes>()
    }
}

impl Queued {
    pub(super) const fn is_script(&self) -> bool {
        matches!(self, Self::Script(_))
    }

    pub(super) fn uses_key(&self) -> bool {
        match self {
            Self::Step(step) => step.uses_key(),
            Self::Script(eval) => !eval.keys.is_empty(),
        }
    }

    pub(super) fn needs_read_right(&self) -> bool {
        match self {
            Self::Step(step) => step.needs_read_right(),
            Self::Script(_) => self.uses_key(),
        }
    }

    pub(super) fn needs_write_right(&self) -> bool {
        match self {
            Self::Step(step) => step.operation != Operation::Read,
            Self::Script(eval) => self.uses_key() && !eval.is_read_only,
        }
    }
}
