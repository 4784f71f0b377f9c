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
use crate::resp::shared_version::SharedVersion;
use crate::service::checks;
use crate::service::memory::SMALL_BYTES;
use crate::service::outcome::RequestContext;
use bytes::Bytes;
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::types::id::Key;
use quorate_core::types::keyspace::{Consistency, Mode};

const MIXED_MSET: &str = "ERR MSET of several keys needs keyspaces with mode lww, because elsewhere two commands could leave \
    a mixture of their values; nothing was written: use SET for each key, or set redis.non_atomic_multi = true";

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
        let mut join = Join::new(kind, self.client.protocol, bytes, places.collect());
        if kind == JoinKind::Store && positions.len() > 1 {
            join.shared_version = self.shared_version(positions.iter().map(|&at| request.arg(at)))?;
        }
        let op = match kind {
            JoinKind::Store => Op::Put,
            JoinKind::Delete => Op::Del,
            JoinKind::Values | JoinKind::Count | JoinKind::Expire(_) => Op::Get,
        };
        // Each key's error reports its own quorum sizes. This context is used only to count the command in the metrics.
        let request_context = RequestContext::new(None, Consistency::Keyspace, op == Op::Get);
        let mut reply = self.pending(op, ReplyShape::Joined, request_context, request);
        reply.charge = join.request_bytes();
        self.open_slot(turn.now, State::Joining(Box::new(join)), reply);
        self.advance_multi_key(turn.calls);
        Ok(())
    }

    /// Decides how an `MSET` of several keys is written. Without a shared version, each key has a winner of its own.
    fn shared_version<'a>(&self, mut keys: impl Iterator<Item = &'a [u8]>) -> Result<Option<SharedVersion>, String> {
        let view = self.endpoint.cluster.view();
        // The node refuses a key without a keyspace, with a better reason.
        if keys.all(|key| view.keyspace(key).is_none_or(|(_, keyspace)| keyspace.mode == Mode::Lww)) {
            return Ok(Some(SharedVersion::default()));
        }
        match self.endpoint.allows_non_atomic_multi {
            true => Ok(None),
            false => Err(self.refuse(MIXED_MSET)),
        }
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
            let (kind, window, can_send) = (join.kind, join.window_len(), join.can_send());
            let part_bytes = if kind == JoinKind::Store { join.bytes_per_key() } else { self.read_charge() };
            self.stream_values();
            if !can_send || window >= self.limits().in_flight_max || !self.can_send_part(part_bytes) {
                return false;
            }
            let (key, value) = self.last_join().0.take_unsent().expect("the join has unsent keys");
            let (command, is_second_step) = match &self.last_join().0.shared_version {
                Some(shared) => (shared.command(value), shared.is_second_pass()),
                None => (self.first_step(kind, &key, value), false),
            };
            let (join, charge) = self.last_join();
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
            JoinKind::Delete => Command::Remove { context: None },
            JoinKind::Count => Command::GetMetadata { context: None, newest_only: !self.endpoint.buries_siblings },
            JoinKind::Values | JoinKind::Expire(_) => {
                Command::Get { context: None, newest_only: !self.endpoint.buries_siblings }
            }
        }
    }

    /// Starts or continues to stream the reply of an `MGET` in the first slot, if it is too large to be held.
    pub(super) fn stream_values(&mut self) {
        let Some(Slot { state: State::Joining(join), is_silent, .. }) = self.slots.front_mut() else { return };
        let (held, has_spare) = (join.held_bytes(), super::memory::usage(&self.endpoint).has_spare());
        if join.kind == JoinKind::Values
            && (join.is_streamed
                || self.endpoint.frontend_limits.is_exceeded(FrontendLimit::HeldReplyBytes, held)
                || !has_spare && held > SMALL_BYTES)
        {
            let mut discarded = Output::default();
            join.stream(if *is_silent { &mut discarded } else { &mut self.output });
            self.held_bytes -= held - join.held_bytes();
        }
    }
}
