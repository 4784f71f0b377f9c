//! Requests that involve a restarted node which no majority has confirmed; see `identity/regional.rs`.

use super::Coordinator;
use super::admission::Admitted;
use super::pending::RequestKind;
use crate::cluster::{Replicas, Scaling, Stage};
use crate::io::message::{RegionalReply, ReplicaReply};
use crate::state::context::Context;
use crate::state::restart::Service;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use crate::types::keyspace::{Need, Regional};

impl Coordinator {
    /// Counts a regional reply if the request's level allows it. Otherwise the replica is treated as silent, so that it is
    /// asked again: a majority may confirm it before the deadline.
    pub(crate) fn on_regional_reply(&mut self, cx: &mut Context<'_>, from: NodeId, reply: RegionalReply) {
        let reply = ReplicaReply::from(reply);
        self.with_request(reply.round().request, |this, pending| {
            let replicas = cx.shared.cluster.replicas(pending.group, pending.partition);
            if is_regional_level(pending.need, pending.scaling, replicas) && cx.shared.is_in_region(from) {
                // Only a refusal reports an epoch mismatch.
                this.on_reply(cx, pending, from, &reply);
            } else {
                this.ask_spares(cx, pending);
            }
        });
    }
}

/// Returns whether this node may coordinate a request. Without any confirmation, a read is kept to the local replica.
pub(super) fn restrict(cx: &mut Context<'_>, admitted: &mut Admitted) -> bool {
    let group = admitted.group;
    let partition = admitted.partition;
    let replicas = || cx.shared.cluster.replicas(group, partition);
    let is_served = match cx.shared.restart.limited {
        Service::None | Service::Full => return true,
        Service::Region => is_regional_level(admitted.need, admitted.scaling, replicas()),
        Service::LocalReads => {
            let is_in_sync = replicas().old_replicas().any(|replica| replica.node == cx.shared.me && replica.counted);
            // A move that drops this replica may have ended, and no write would then reach it.
            let stays =
                replicas().stage() == Stage::Settled || replicas().new_replicas().any(|it| it.node == cx.shared.me);
            let is_one = is_regional_level(admitted.need, admitted.scaling, replicas())
                && admitted.need != Need::Regional(Regional::LocalQuorum);
            let RequestKind::Get { client_context: None, is_local_only, .. } = &mut admitted.kind else { return false };
            *is_local_only = true;
            is_in_sync && stays && is_one
        }
    };
    sometimes!(cx, !is_served, "coordinator: a level needs a majority to confirm this node's restart");
    is_served
}

/// Returns whether a level is `one` or local. A register's level is always a majority, even of one replica. The
/// default of a keyspace that is shrinking to one replica needs more, while the partition still has more.
fn is_regional_level(need: Need, scaling: Scaling, replicas: Replicas<'_>) -> bool {
    let is_one = need == Need::Replicas(1) && scaling.needed(1, replicas.replicas().count() as u8) == 1;
    need.is_local() || is_one && !matches!(scaling, Scaling::Majority | Scaling::All)
}
