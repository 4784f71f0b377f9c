//! The leader's periodic rebalancing check, and how long it waits for targets that are down.
//!
//! Aborting a move discards all that was copied, so a target gets time to restart. The state is volatile: a new leader
//! starts the grace period again.

use crate::cluster::{Change, Impaired, Step};
use crate::state::context::Context;
use crate::types::id::{Epoch, NodeId};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The grace period in request timeouts: a minute with the server's defaults.
const GRACE_REQUEST_TIMEOUTS: u64 = 30;

/// The result of the last check. Node recordings of release 0.1.0 contain the first two variants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum BalanceCheck {
    Due,
    /// The result holds at this epoch, until this time.
    Done(Epoch, Instant),
    /// Like `Done`, with the time since which each awaited member has been down.
    AwaitingTargets(Epoch, Instant, BTreeMap<NodeId, Instant>),
    /// No check runs until this time, whatever changes.
    Paused(Instant, BTreeMap<NodeId, Instant>),
}

impl BalanceCheck {
    /// Checking all partitions is slow. It is due once per change, and periodically in case a member has come back.
    pub(super) fn is_due(&self, epoch: Epoch, now: Instant) -> bool {
        match *self {
            Self::Due => true,
            Self::Paused(until, _) => now >= until,
            Self::Done(at, until) | Self::AwaitingTargets(at, until, _) => at != epoch || now >= until,
        }
    }

    /// Delays the next check if a member proposes to abort a move. The leader cannot see the cut link behind that, and would
    /// start the same move again at once.
    pub(super) fn on_proposal(&mut self, cx: &Context<'_>, change: &Change) {
        let is_abort = matches!(change, Change::Partitions(steps) if steps.iter().any(|it| it.step == Step::Abort));
        if !is_abort {
            return;
        }

        let awaited = match self {
            Self::Paused(..) => return,
            Self::Due | Self::Done(..) => BTreeMap::new(),
            Self::AwaitingTargets(.., awaited) => core::mem::take(awaited),
        };
        *self = Self::Paused(cx.instant() + cx.shared.config.request_timeout, awaited);
    }

    /// Runs the next check. Returns its result, and the change to propose.
    pub(super) fn next(&self, cx: &Context<'_>, is_up: impl Fn(NodeId) -> bool) -> (Self, Option<Change>) {
        let (cluster, config, now) = (&cx.shared.cluster, &cx.shared.config, cx.instant());
        let grace = Duration::from_micros(GRACE_REQUEST_TIMEOUTS * config.request_timeout.as_micros());
        let down = cluster.move_targets().filter(|node| !is_up(*node));
        let awaited: BTreeMap<_, _> = down.map(|node| (node, self.down_since(node).unwrap_or(now))).collect();
        let may_return = |node| awaited.get(&node).is_some_and(|since| now < *since + grace);
        let members = cluster.members().map(|member| member.id);
        let impaired = Impaired {
            abandoned: cx.abandoned_members().collect(),
            full: cx.shared.health.full_disks().collect(),
            slow: members.filter(|node| !cx.shared.health.is_preferred(*node) && is_up(*node)).collect(),
        };
        let change = cluster.next_moves_with_grace(usize::from(config.moves_max), &is_up, may_return, &impaired);
        let change = change.or_else(|| {
            cluster.plan_chain_order(&cx.shared.config.limits, |node| is_up(node) && !impaired.slow.contains(&node))
        });
        // A chain that shrinks may have to wait for a read lease, and must retry before that can be renewed.
        let may_wait = change.as_ref().is_some_and(|change| !cluster.excluded_by(change).is_empty());
        let (epoch, until) = (cluster.epoch(), if may_wait { now } else { now + config.request_timeout });
        let result =
            if awaited.is_empty() { Self::Done(epoch, until) } else { Self::AwaitingTargets(epoch, until, awaited) };
        (result, change)
    }

    fn down_since(&self, node: NodeId) -> Option<Instant> {
        match self {
            Self::Due | Self::Done(..) => None,
            Self::AwaitingTargets(.., awaited) | Self::Paused(_, awaited) => awaited.get(&node).copied(),
        }
    }
}
