//! Fails an admitted request at once if its replicas are known to be too few, so that it waits for no timeout.

use super::admission::Admitted;
use super::{Caller, RequestKind, full_disks, sloppy};
use crate::io::effect::Unavailable;
use crate::state::context::{Context, NodeState};
use crate::types::coverage::sometimes;
use crate::types::id::PartitionRef;
use crate::types::keyspace::Need;

/// Checks that enough replicas are in sync, are reachable and have space for a request to be worth sending.
pub(super) fn check_replicas(
    cx: &mut Context<'_>,
    caller: Caller,
    admitted: &Admitted,
    is_retry: bool,
) -> Result<(), Unavailable> {
    let &Admitted { need, scaling, .. } = admitted;
    // A retry needs no space on the replicas that its first attempt has reached.
    if !is_retry && full_disks::lacks_space(cx, admitted) {
        return Err(Unavailable::TooManyRefusals { have: 0, need: need.at_least() });
    }

    let partition = PartitionRef::new(admitted.group, admitted.partition);
    let NodeState { cluster, health, accepted_peers, me, .. } = &mut *cx.shared;
    let replicas = cluster.replicas(partition.group, partition.id);
    if let Need::Replicas(need) = need
        && !replicas.can_reach_quorum_by_size(|size| scaling.needed(need, size))
    {
        sometimes!(cx, "coordinator: too few replicas are in sync");
        return Err(Unavailable::TooManyRefusals { have: 0, need });
    }

    let is_replica = replicas.replica_on(*me).is_some();
    let is_read = matches!(admitted.kind, RequestKind::Get { .. });
    let tally = || {
        cluster
            .scaled_tally(partition, (need, scaling), *me, is_read)
            .expect("admission has checked that the level is possible")
    };
    // As a probe, a forwarded write would end indeterminate. Once it is declined, another replica can take it.
    let may_probe = matches!(caller, Caller::Client(_));
    let is_accepted = |peer| accepted_peers.contains_key(&peer);
    let reachable = health.check_quorum((partition, may_probe), tally, is_accepted, cx.now.monotonic);
    if let Err((have, required)) = reachable
        && !(admitted.is_sloppy && sloppy::is_quorum_reachable(cx, partition, (need, scaling), is_read))
    {
        return Err(Unavailable::Silent { have, need: required });
    }

    sometimes!(cx, !is_replica, "coordinator: the coordinator is not a replica");
    Ok(())
}
