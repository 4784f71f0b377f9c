//! Refusal of a write that would wait too long in this node's send queues (`state/health/send_queues.rs`).
//!
//! It would probably time out, after taking the link from writes that could have succeeded. Only the queues that its quorum
//! needs count. A copy for any other replica expires in its queue, and becomes a hint.

use super::admission::Admitted;
use super::{RequestKind, Write};
use crate::state::context::Context;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::keyspace::Versions;

/// The small messages that a write may need beside its value: a query and two replies. Under overload, the peers' queues
/// are about as long as this node's.
const SMALL_MESSAGES: u64 = 3;

pub(super) fn would_wait_too_long(cx: &Context<'_>, admitted: &Admitted) -> bool {
    let RequestKind::Write(Write { content, versions, .. }) = &admitted.kind else { return false };
    let (cluster, me) = (&cx.shared.cluster, cx.shared.me);
    let partition = PartitionRef::new(admitted.group, admitted.partition);
    let Some(tally) = cluster.scaled_tally(partition, (admitted.need, admitted.scaling), me, false) else {
        return false;
    };

    let hops = if *versions == Versions::Replica && !tally.is_replica(me) { 2 } else { 1 };
    let has_room = |replica: &NodeId| {
        let wait = cx.shared.health.queue_wait(me, *replica, cx.instant());
        wait.of(content.len()).times(hops) + wait.small.times(SMALL_MESSAGES) <= admitted.timeout.divided_by(2)
    };
    let reachable = || tally.missing().filter(|replica| cx.shared.health.is_reachable(*replica));
    tally.is_met_by(reachable()) && !tally.is_met_by(reachable().filter(has_room))
}
