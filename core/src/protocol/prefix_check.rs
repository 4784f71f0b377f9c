//! The prefix check: a member's search for keys of a keyspace that is being added.
//!
//! In each round of a reservation the member waits for its own requests for such keys to end, lets its earlier writes
//! become durable, and scans the data and fallback records of every partition of the enclosing group. It then proposes
//! the result until that is committed. `cluster/reservation.rs` describes the rounds.
//!
//! State: the progress of the current round. After a restart or a storage error, the search starts again.

use crate::cluster::Change;
use crate::io::storage_op::{Fact, StoreOp, StoreOutcome};
use crate::state::context::{Context, NodeState};
use crate::types::id::{Epoch, Owner, PartitionId, StoreToken};
use crate::types::row::{RowKind, RowRange, key_before};
use crate::types::time::Instant;
use serde::{Deserialize, Serialize};

/// Bytes read per scan. The first row usually decides.
const SCAN_BYTES: u32 = 4 << 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PrefixCheck {
    /// The time of the next attempt, while this member's confirmation is missing.
    deadline: Option<Instant>,
    search: Option<Search>,
    /// The last round that was searched, and whether no key was found.
    result: Option<(Epoch, bool)>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Search {
    round: Epoch,
    token: StoreToken,
    /// The range being scanned, or `None` while waiting for earlier writes.
    range: Option<RowRange>,
}

impl PrefixCheck {
    pub(crate) fn recover(shared: &NodeState) -> Self {
        Self { deadline: open_round(shared).map(|_| Instant::ZERO), ..Self::default() }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(crate) fn on_reconfigured(&mut self, cx: &Context<'_>) {
        self.deadline = open_round(cx.shared).map(|_| self.deadline.unwrap_or(cx.instant()));
    }

    /// Starts a search, or returns its result to propose. `is_busy` says that a request for a reserved key, or a chain
    /// update of one, may not have reached the rows yet.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, is_busy: bool) -> Option<Change> {
        let round = open_round(cx.shared).expect("the deadline is set only while a confirmation is missing");
        self.deadline = Some(cx.instant() + cx.shared.config.resend_interval);
        if let Some((_, is_empty)) = self.result.filter(|(searched, _)| *searched == round) {
            return Some(Change::ConfirmPrefix { node: cx.shared.me, round, is_empty });
        }
        // Before the fence, requests may never cease, and the result is not final anyway.
        let must_wait = is_busy && cx.shared.cluster.reservation().is_some_and(|open| open.is_fenced());
        if self.search.is_none() && !must_wait {
            // A scan sees only durable rows. Storage is ordered, so rewriting any fact waits for all earlier writes.
            let token = cx.persist(Owner::PrefixCheck, Fact::Boot(cx.shared.sender.boot));
            self.search = Some(Search { round, token, range: None });
        }
        None
    }

    pub(crate) fn awaits(&self, token: StoreToken) -> bool {
        self.search.is_some_and(|search| search.token == token)
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, outcome: StoreOutcome) {
        let Search { round, range, .. } = self.search.take().expect("only a search issues storage operations");
        let cluster = &cx.shared.cluster;
        let Some(open) = cluster.reservation().filter(|open| open.round == round) else { return };
        let prefix = open.keyspace().prefix.clone();
        let from_start = |range: RowRange| (range, key_before(&prefix));
        let next = match (outcome, range) {
            (StoreOutcome::Applied { .. }, None) => {
                cluster.enclosing_group().map(|group| from_start(RowRange::data(group, PartitionId(0))))
            }
            (StoreOutcome::Scanned { rows, .. }, _) if rows.iter().any(|(key, _)| cluster.is_reserved(key)) => {
                return self.finish(cx, round, false);
            }
            (StoreOutcome::Scanned { resume, .. }, Some(range)) => {
                match resume.filter(|last| *last < prefix || last.starts_with(&prefix)) {
                    Some(last) => Some((range, Some(last))),
                    None => next_range(range, cluster.partitions()).map(from_start),
                }
            }
            // Rows that cannot be read prove nothing. The next attempt starts over.
            (StoreOutcome::Failed { .. }, _) => return,
            (StoreOutcome::Applied { .. }, Some(_))
            | (StoreOutcome::Scanned { .. }, None)
            | (StoreOutcome::Found { .. }, _) => {
                unreachable!("a search is one write, followed by scans")
            }
        };
        let Some((range, after)) = next else {
            return self.finish(cx, round, true);
        };
        let token = cx.store(Owner::PrefixCheck, StoreOp::ScanMetadata { range, after, bytes_max: SCAN_BYTES });
        self.search = Some(Search { round, token, range: Some(range) });
    }

    fn finish(&mut self, cx: &Context<'_>, round: Epoch, is_empty: bool) {
        self.result = Some((round, is_empty));
        self.deadline = self.deadline.map(|_| cx.instant());
    }
}

/// Returns the round that waits for this member's confirmation.
fn open_round(NodeState { cluster, me, .. }: &NodeState) -> Option<Epoch> {
    let open = cluster.reservation()?;
    (cluster.is_member(*me) && !open.confirmed.contains(me)).then_some(open.round)
}

fn next_range(range: RowRange, partitions: u16) -> Option<RowRange> {
    match (range.kind, range.partition.0 + 1) {
        (RowKind::Data, _) => Some(RowRange { kind: RowKind::Hint, ..range }),
        (_, next) => (next < partitions).then(|| RowRange::data(range.group, PartitionId(next))),
    }
}
