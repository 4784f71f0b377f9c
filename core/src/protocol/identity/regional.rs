//! Service after a restart that no majority confirms, as during a regional partition.
//!
//! | confirmed by | the node serves |
//! |---|---|
//! | every other member of its region | `one`, `local_one` and `local_quorum` of `lww` and `siblings` keys |
//! | fewer, after five request timeouts | reads at `one` and `local_one` from its own replicas, without repair |
//!
//! A majority of the region is not enough, even with a member that has run all the time: the absent one may be the only
//! one that knows of the writes that an old disk has forgotten. `core/tests/models/restart.rs` checks both rules.
//!
//! The node stays `Returning`, so it takes no part in Raft, chains, scans, repair or GC, and replays no hints. Its
//! replies are `RegionalReply`s, and its dots belong to a new actor.
//!
//! Its log grows meanwhile, which would hide a rollback from a member of another region that knows of it. Other regions
//! are therefore shown the lineage and the position from before, across further restarts, until a majority confirms it.

use super::{Identity, IdentityStatus, PendingWrite};
use crate::io::message::{Body, DiskMessage, HintMessage, LinkMessage, Shipment};
use crate::io::storage_op::{Fact, Lineage};
use crate::state::context::{Context, NodeState};
use crate::state::restart::Service;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, Owner};

/// How many request timeouts a restarted node waits before it answers reads alone.
const LOCAL_READS_REQUEST_TIMEOUTS: u64 = 5;

impl Identity {
    /// Returns whether this node serves its region while it waits for a majority.
    pub(crate) fn serves_region(&self, cx: &Context<'_>) -> bool {
        self.status == IdentityStatus::Returning && cx.shared.restart.limited == Service::Region
    }

    /// Returns whether this node may coordinate a write for a peer.
    pub(crate) fn accepts_forwarded_writes(&self, cx: &Context<'_>, from: NodeId) -> bool {
        self.status == IdentityStatus::Member || self.serves_region(cx) && cx.shared.is_in_region(from)
    }

    /// Returns the members whose confirmation a restarted node still waits for.
    pub(crate) fn unconfirmed_members(&self, shared: &NodeState) -> impl Iterator<Item = NodeId> {
        let is_awaited = move |node: &NodeId| {
            let has_answered = *node == shared.me || self.accepted_by.contains(node);
            self.status == IdentityStatus::Returning && !has_answered && !shared.cluster.is_lost(*node)
        };
        shared.cluster.members().map(|member| member.id).filter(is_awaited)
    }

    /// Starts the service that the confirmations so far allow. A majority gets one request timeout to answer first,
    /// because every boot that serves only its region adds an actor to the version vectors of the keys that it writes.
    pub(super) fn serve_without_majority(&mut self, cx: &mut Context<'_>) {
        let (waited, timeout) = (cx.instant().since(self.wait_for_all_until), cx.shared.config.request_timeout);
        let is_pending = self.pending.values().any(|purpose| matches!(purpose, PendingWrite::RegionalReturn));
        let may_serve = waited >= timeout && !cx.shared.awaits_finalization();
        if !may_serve || cx.shared.restart.limited == Service::Region || is_pending {
            return;
        }
        if waited >= timeout.times(LOCAL_READS_REQUEST_TIMEOUTS) && cx.shared.restart.limited == Service::None {
            sometimes!(cx, "identity: restarted node answers reads alone");
            cx.shared.restart.limited = Service::LocalReads;
        }
        if self.is_confirmed_by_region(cx.shared) && self.catch_up_source(cx).is_none() {
            let unconfirmed = *cx.shared.restart.unconfirmed.get_or_insert(self.lineage);
            cx.shared.restart.unconfirmed_position = Some(unconfirmed.since);
            let lineage = Lineage { has_counted: true, ..self.lineage };
            let facts = [Fact::Lineage(lineage), Fact::UnconfirmedLineage(Some(unconfirmed))];
            let token = cx.persist_all(Owner::Identity, facts.into_iter());
            self.pending.insert(token, PendingWrite::RegionalReturn);
        }
    }

    fn is_confirmed_by_region(&self, shared: &NodeState) -> bool {
        self.accepted_by.iter().any(|node| shared.is_in_region(*node))
            && !self.unconfirmed_members(shared).any(|node| shared.is_in_region(node))
    }

    /// Returns whether this node, while it serves only its region, handles a message from an accepted peer.
    pub(super) fn admits_in_region(&self, cx: &Context<'_>, body: &Body) -> bool {
        self.serves_region(cx)
            && match body {
                Body::Replica(_) | Body::ReplicaReply(_) | Body::Region(_) | Body::Configuration(_) => true,
                Body::Forward(_) | Body::Disk(DiskMessage::Space { .. }) => true,
                Body::Link(LinkMessage::Inquire { about, .. } | LinkMessage::Missing { about, .. }) => {
                    matches!(about, Shipment::Store(_) | Shipment::Forward { .. })
                }
                Body::Hint(message) => matches!(
                    message,
                    HintMessage::Keep { .. }
                        | HintMessage::Offer
                        | HintMessage::Weigh { .. }
                        | HintMessage::Bring { .. }
                        | HintMessage::Done
                ),
                Body::Identity(_)
                | Body::Membership(_)
                | Body::Repair(_)
                | Body::ConfigLog(_)
                | Body::Chain(_)
                | Body::RangeRepair(_)
                | Body::Link(LinkMessage::Queues { .. })
                | Body::Scan(_)
                | Body::Gc(_)
                | Body::Stream(_)
                | Body::Disk(DiskMessage::Discard { .. })
                | Body::Overlap(_) => false,
            }
    }
}
