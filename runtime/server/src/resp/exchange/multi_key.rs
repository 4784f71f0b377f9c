//! Runs a multi-key request through a window: its keys are sent as the limits of the connection and the node allow.
//!
//! No later request is accepted until the last key has been sent, so only the last slot can have unsent keys.

use super::{CallContext, Exchange, HostCall};
use crate::frontend_limits::FrontendLimit;
use crate::observe::metrics::Op;
use crate::resp::decode::Request;
use crate::resp::join::{Join, JoinKind};
use crate::resp::output::Output;
use crate::resp::pipeline::{ReplyShape, SECOND_STEP, Slot, State};
use crate::service::checks;
use crate::service::memory::SMALL_BYTES;
use crate::service::outcome::RequestContext;
use bytes::Bytes;
use quorate_node::io::input::{Command, KeyRequest, Lifetime};
use quorate_node::types::chain_update::{Attempt, Condition, Edit};
use quorate_node::types::id::Key;
use quorate_node::types::keyspace::Consistency;

impl Exchange {
    /// Opens one slot for the keys at these positions of a request, and sends the first of them.
    pub(in crate::resp) fn send_multi_key(
        &mut self,
        turn: &mut CallContext<'_>,
        kind: JoinKind,
        request: &Request<'_>,
        positions: &[usize],
    ) -> Result<(), String> {
        let bytes = request.own_all();
        positions.iter().try_for_each(|&at| checks::key(bytes.slice(request.range(at))).map(drop))?;
        let place = |at: usize| request.range(at).start as u32..request.range(at).end as u32;
        let places =
            positions.iter().map(|&at| [place(at), if kind == JoinKind::Store { place(at + 1) } else { 0..0 }]);
        let join = Join::new(kind, self.client.protocol, bytes, places.collect());
        let op = if kind == JoinKind::Store { Op::Put } else { Op::Get };
        // Each key's error reports its own quorum sizes. This context is used only to count the command in the metrics.
        let request_context = RequestContext::new(None, Consistency::Keyspace, op == Op::Get);
        let mut reply = self.pending(op, ReplyShape::Joined, request_context, request);
        reply.charge = join.request_bytes();
        self.open_slot(turn.now, State::Joining(Box::new(join)), reply);
        self.advance_multi_key(turn.calls);
        Ok(())
    }

    /// Returns the request that has unsent keys.
    pub(in crate::resp) fn unsent_join(&self) -> Option<&Join> {
        match &self.slots.back()?.state {
            State::Joining(join) => join.has_unsent().then_some(join),
            State::Waiting | State::Answered(..) | State::Encoded(_) => None,
        }
    }

    /// Sends as many unsent keys as the limits allow. Returns whether none is left.
    pub(in crate::resp) fn advance_multi_key(&mut self, calls: &mut Vec<HostCall>) -> bool {
        while let Some(join) = self.unsent_join() {
            let (kind, window) = (join.kind, join.window_len());
            let part_bytes = if kind == JoinKind::Store { join.bytes_per_key() } else { self.read_charge() };
            self.stream_values();
            if window >= self.limits().in_flight_max || !self.can_send_part(part_bytes) {
                return false;
            }
            let (key, value) = self.last_join().0.take_unsent().expect("the join has unsent keys");
            let command = self.first_step(kind, &key, value);
            let (join, charge) = self.last_join();
            // On a chain, the delete itself finds out whether the key existed.
            let is_second_step = matches!(command, Command::Attempt(_));
            let part = join.on_sent(key.clone(), is_second_step) + if is_second_step { SECOND_STEP } else { 0 };
            *charge += part_bytes;
            self.in_flight_bytes += part_bytes;
            let request = KeyRequest { id: None, key, timeout: None, consistency: Consistency::Keyspace, command };
            self.call(self.next_slot() - 1, part, request, calls);
        }
        true
    }

    /// Returns the request in the last slot, and the slot's charge.
    fn last_join(&mut self) -> (&mut Join, &mut usize) {
        let Some(Slot { state: State::Joining(join), charge, .. }) = self.slots.back_mut() else {
            unreachable!("the caller has found the join")
        };
        (join, charge)
    }

    fn first_step(&self, kind: JoinKind, key: &Key, value: Bytes) -> Command {
        match kind {
            JoinKind::Store => {
                Command::Put { value, ttl: Lifetime::Forever, context: self.contexts.get(key), presented: None }
            }
            JoinKind::Delete if self.is_chain(key.bytes()) => {
                Command::Attempt(Attempt { when: Condition::Present, then: Edit::Delete, tells: false })
            }
            JoinKind::Delete => Command::GetMetadata { context: None, newest_only: false },
            JoinKind::Count => Command::GetMetadata { context: None, newest_only: !self.endpoint.buries_siblings },
            JoinKind::Values | JoinKind::Expire(_) => {
                Command::Get { context: None, newest_only: !self.endpoint.buries_siblings }
            }
        }
    }

    /// Starts or continues to stream the reply of an `MGET` in the first slot, if it is too large to be held.
    pub(super) fn stream_values(&mut self) {
        let Some(Slot { state: State::Joining(join), is_silent, .. }) = self.slots.front_mut() else { return };
        let (held, has_spare) = (join.held_bytes(), super::memory::usage(&self.endpoint, &self.shared).has_spare());
        if join.kind == JoinKind::Values
            && (join.is_streamed
                || self.shared.limits.is_exceeded(FrontendLimit::HeldReplyBytes, held)
                || !has_spare && held > SMALL_BYTES)
        {
            let mut discarded = Output::default();
            join.stream(if *is_silent { &mut discarded } else { &mut self.output });
            self.held_bytes -= held - join.held_bytes();
        }
    }
}
