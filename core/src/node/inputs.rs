//! The input handlers of a node.
//!
//! A host passes the inputs that are ready as a batch, and then calls [`Node::end_batch`]. Messages and storage
//! completions, which are most of the inputs, can be passed many at a time. They reach the same router functions either
//! way, so the effects do not depend on how the inputs are grouped. A simulator can therefore check each input by
//! itself.

use super::{InitializedNode, Node, Role};
use crate::io::effect::{ClientResponse, Effect, Effects, FenceReason, IdentityNotice, Outcome, Unavailable};
use crate::io::input::Input;
use crate::io::message::Message;
use crate::io::storage_op::StoreOutcome;
use crate::router::Protocols;
use crate::state::context::Context;
use crate::types::id::{LogPosition, NodeId, StoreToken};
use crate::types::time::Now;
use crate::types::version::Version;

impl Node {
    /// Handles one input at time `now` and appends the resulting effects to `effects`.
    ///
    /// # Panics
    /// If monotonic time goes backwards or an invariant of the node is violated, since continuing would be unsafe.
    pub fn handle(&mut self, now: Now, input: Input, effects: &mut Effects) {
        self.accept(now, input, effects);
        self.end_batch();
    }

    /// Like [`Self::handle`], for one input of a batch. The effects are the same however the inputs are batched.
    ///
    /// Inputs may share a reading of the clock that was taken after all of them had arrived. The host must call
    /// [`Self::end_batch`] before it relies on [`Self::next_deadline`].
    ///
    /// # Panics
    /// As for [`Self::handle`].
    pub fn accept(&mut self, now: Now, input: Input, effects: &mut Effects) {
        if let Some((protocols, mut cx)) = self.begin_inputs(now, effects) {
            protocols.on_input(&mut cx, input);
        } else if let Input::Client { call, .. } = input {
            let response = ClientResponse::of(Outcome::Unavailable(Unavailable::Blank), Version::ABSENT);
            effects.push(Effect::Reply { call, response });
        }
    }

    /// Like [`Self::accept`] with an [`Input::Message`] for each of one or more messages.
    ///
    /// # Panics
    /// As for [`Self::handle`].
    pub fn accept_messages(
        &mut self,
        now: Now,
        from: NodeId,
        messages: impl Iterator<Item = Message>,
        effects: &mut Effects,
    ) {
        let Some((protocols, mut cx)) = self.begin_inputs(now, effects) else { return messages.for_each(drop) };
        for message in messages {
            protocols.on_message(&mut cx, from, message);
        }
    }

    /// Like [`Self::accept`] with an [`Input::Stored`] for each of one or more completions.
    ///
    /// # Panics
    /// As for [`Self::handle`].
    pub fn accept_completions(
        &mut self,
        now: Now,
        synced: LogPosition,
        completions: impl Iterator<Item = (StoreToken, StoreOutcome)>,
        effects: &mut Effects,
    ) {
        let Some((protocols, mut cx)) = self.begin_inputs(now, effects) else { return completions.for_each(drop) };
        for (token, outcome) in completions {
            protocols.on_completion(&mut cx, token, outcome, synced);
        }
    }

    /// Sets the timers that follow from the node's state, and runs the cheap checks of its invariants.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn end_batch(&mut self) {
        if let Role::Initialized(node) = &mut self.role {
            node.end_batch();
        }
    }

    /// Advances the node to `now`. Returns `None` if it is fenced without an identity, and so runs no protocol.
    fn begin_inputs<'a>(&'a mut self, now: Now, effects: &'a mut Effects) -> Option<(&'a mut Protocols, Context<'a>)> {
        assert!(now.monotonic >= self.now, "monotonic time must not go backwards");
        self.now = now.monotonic;
        match &mut self.role {
            Role::Initialized(node) => Some(node.begin_inputs(now, effects)),
            Role::Fenced { is_reported } => {
                if !core::mem::replace(is_reported, true) {
                    effects.push(Effect::Notice(IdentityNotice::Blank(FenceReason::NoIdentity).into()));
                }
                None
            }
        }
    }
}

impl InitializedNode {
    fn begin_inputs<'a>(&'a mut self, now: Now, effects: &'a mut Effects) -> (&'a mut Protocols, Context<'a>) {
        let Self { shared, protocols } = self;
        shared.timestamps.init_hold(now, &shared.config);
        shared.clock_skew.mark_started(now);
        shared.local_partitions.load(&shared.cluster, shared.me);
        (protocols, Context { now, shared, effects })
    }

    fn end_batch(&mut self) {
        let Self { shared, protocols } = self;
        protocols.update_timers(shared);
        protocols.configuration.check_invariants(shared);
        protocols.config_log.check_invariants();
        protocols.membership.invariants(shared);
        protocols.coordinator.check_invariants(shared);
        protocols.replica.check_invariants(shared);
        protocols.hints.check_invariants(shared);
        protocols.rebuild.check_invariants(shared);
        protocols.cleanup.check_invariants(shared);
        protocols.data_loss.check_invariants(shared);
        protocols.chain.check_invariants(shared);
        shared.timestamps.check_invariants();
    }
}
