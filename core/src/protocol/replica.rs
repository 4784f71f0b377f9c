//! This node's copy of the data: it acknowledges only what is durable, and shows only what is durable.
//!
//! A notary: what you bring is entered in the book first, and only what stands in the book is read out. A `Store`
//! becomes a merge, a `Query` a read; storage answers when the merge is on disk, and reads what is on disk. What arrives
//! late and is covered already changes nothing and is acknowledged all the same, because what covers it is durable here.
//!
//! What waits for the disk is bounded in bytes: this node's own requests are turned away by the coordinator first, and
//! beyond [`Config::REPLICA_SHARE`] times that a peer's write is left unanswered, so that its coordinator asks again.
//!
//! State: for each storage operation under way, whom to answer. Nothing here survives a crash, and nothing needs to:
//! a coordinator that gets no answer asks again.

use crate::cluster::Place;
use crate::io::effect::Notice;
use crate::io::message::{Body, Found, ReplicaRefusal, ReplicaReply, ReplicaRequest, Round, StampRule, Wanted};
use crate::io::storage_op::{Done, Step, StoreError, StoreOp, StoreOutcome};
use crate::protocol::region_relay;
use crate::state::clock_skew::Trust;
use crate::state::context::{Context, NodeState};
use crate::types::config::Config;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{GroupId, Key, NodeId, Owner, PartitionId, StoreToken};
use crate::types::keyspace::Versions;
use crate::types::non_empty::Several;
use crate::types::row::{RowKind, RowRange};
use crate::types::time::Instant;
use crate::types::version::{Record, Summary, judge_stamp};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Replica {
    /// In order of their tokens, which only rise.
    pending: VecDeque<(StoreToken, Pending)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Pending {
    from: NodeId,
    round: Round,
    place: (GroupId, PartitionId),
    /// When nobody waits for the answer any more.
    deadline: Instant,
    /// How much of what waits is its.
    bytes: usize,
    kind: Kind,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Kind {
    Query { wanted: Wanted },
    Store { sent: Summary },
}

impl Replica {
    /// Whether this node does what it is asked. If not, whoever asks is told why.
    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        mut asked: ReplicaRequest,
    ) -> Option<Admitted> {
        let from = region_relay::pass(cx, from, &mut asked)?;
        match admit(cx, from, &asked) {
            Ok(place) => Some(Admitted { from, place, asked }),
            Err(refusal) => {
                refuse(cx, from, asked.round(), refusal);
                None
            }
        }
    }

    /// There is no room for what this node would keep in the place of a home.
    pub(crate) fn no_room(cx: &mut Context<'_>, Admitted { from, asked, .. }: &Admitted) {
        refuse(cx, *from, asked.round(), ReplicaRefusal::DiskFull);
    }

    /// Does it; and in the same step what belongs to a record that is kept in the place of homes.
    pub(crate) fn carry_out(&mut self, cx: &mut Context<'_>, admitted: Admitted, more: Vec<Step>) {
        let Admitted { from, place: place @ (group, partition), asked } = admitted;
        let (round, within) = (asked.round(), asked.within());
        let deadline = cx.instant() + within;
        let kind = if asked.is_hint() { RowKind::Hint } else { RowKind::Data };
        let row = |key: Key| RowRange { kind, group, partition }.row(key.into_bytes());
        let (op, bytes, kind) = match asked {
            ReplicaRequest::Query { key, wanted, .. } => (StoreOp::Read { row: row(key) }, 0, Kind::Query { wanted }),
            ReplicaRequest::Store { key, record, .. } => {
                let bytes = key.bytes().len() + record.value_bytes();
                if from != cx.shared.me && cx.shared.store_bytes_waiting + bytes > room(&cx.shared.config) {
                    return;
                }
                let sent = record.summary();
                let steps = Several { first: Step::Merge { row: row(key), record }, more };
                (StoreOp::Apply { steps }, bytes, Kind::Store { sent })
            }
        };
        cx.shared.store_bytes_waiting += bytes;
        let token = cx.store(Owner::Replica, op);
        assert!(self.pending.back().is_none_or(|(last, _)| *last < token), "store tokens are never reused");
        self.pending.push_back((token, Pending { from, round, place, deadline, bytes, kind }));
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let Pending { from, round, place, deadline, bytes, kind } = self.take(token);
        cx.shared.store_bytes_waiting -= bytes;
        if matches!(kind, Kind::Query { .. }) && cx.instant() > deadline {
            // Nobody waits for it any more.
            return;
        }
        // Whoever moves the partition has counted on this: no home helps to an older quorum once it acts under a newer epoch.
        // What was stored stays, and its coordinator begins anew with the homes of now.
        let ((group, partition), cluster) = (place, &cx.shared.cluster);
        if round.epoch < cluster.partition_epoch(group, partition) {
            let refusal = ReplicaRefusal::StaleEpoch { config: cluster.partition_config(group, partition) };
            sometimes!(cx, "replica: an epoch ended while a request waited for the disk");
            return cx.send(from, Body::ReplicaReply(ReplicaReply::Refused { round, refusal }));
        }
        let reply = match (kind, outcome) {
            (Kind::Query { wanted }, StoreOutcome::Found { value }) => {
                let record = value.map(|value| value.into_record().expect("rows of data hold records"));
                sometimes!(cx, record.is_none(), "replica: a question about what is absent");
                let is_deleted = record.as_ref().is_some_and(Record::is_deleted);
                sometimes!(cx, is_deleted, "replica: a question about what was deleted");
                ReplicaReply::Found { round, found: found(record, wanted) }
            }
            (
                Kind::Store { sent },
                StoreOutcome::Applied { done: Several { first: Done::Merged { old, new }, .. }, .. },
            ) => {
                assert!(new.covers(&sent), "what came is held now");
                assert!(new.covers(&old), "a merge forgets nothing");
                sometimes!(cx, new != sent, "replica: a write arrived after a newer one");
                sometimes!(cx, new == sent && old == new, "replica: a write arrived again");
                ReplicaReply::Stored { round, held: new }
            }
            (Kind::Query { .. } | Kind::Store { .. }, StoreOutcome::Failed { error }) => {
                let refusal = match error {
                    StoreError::Full => {
                        sometimes!(cx, "replica: the disk is full");
                        ReplicaRefusal::DiskFull
                    }
                    StoreError::Corrupt | StoreError::Io => {
                        sometimes!(cx, error == StoreError::Corrupt, "replica: a damaged record is refused");
                        ReplicaRefusal::StorageFailed
                    }
                };
                ReplicaReply::Refused { round, refusal }
            }
            (kind, outcome) => unreachable!("{kind:?} cannot end as {outcome:?}"),
        };
        cx.send(from, Body::ReplicaReply(reply));
    }

    /// Stores end in the order in which they were asked for and most reads end at once, so it is the first or the last.
    fn take(&mut self, token: StoreToken) -> Pending {
        let is = |waiting: Option<&(StoreToken, Pending)>| waiting.is_some_and(|(waiting, _)| *waiting == token);
        let taken = match (is(self.pending.back()), is(self.pending.front())) {
            (true, _) => self.pending.pop_back(),
            (false, true) => self.pending.pop_front(),
            (false, false) => {
                let at = self.pending.binary_search_by_key(&token, |(waiting, _)| *waiting);
                at.ok().and_then(|at| self.pending.remove(at))
            }
        };
        taken.expect("storage ends what was asked for, once").1
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        let last = self.pending.back().map_or(0, |(token, _)| token.number);
        assert!(last <= shared.stores_issued, "what is awaited was asked for in this boot");
    }
}

/// What this node is about to do for a coordinator.
pub(crate) struct Admitted {
    pub(crate) from: NodeId,
    pub(crate) place: (GroupId, PartitionId),
    pub(crate) asked: ReplicaRequest,
}

fn refuse(cx: &mut Context<'_>, from: NodeId, round: Round, refusal: ReplicaRefusal) {
    cx.send(from, Body::ReplicaReply(ReplicaReply::Refused { round, refusal }));
}

/// Bytes that peers' writes may wait in.
fn room(config: &Config) -> usize {
    config.waiting_bytes_max.saturating_mul(Config::REPLICA_SHARE)
}

/// Whether this node may serve the request at all: it acts for the partition under the epoch that the asker decided
/// under, and under no other. Whoever knows less is told more. Returns where the key's row stands.
fn admit(cx: &mut Context<'_>, from: NodeId, asked: &ReplicaRequest) -> Result<(GroupId, PartitionId), ReplicaRefusal> {
    let cluster = &cx.shared.cluster;
    let Some(Place { keyspace, group, partition }) = cluster.place(asked.key()) else {
        return Err(ReplicaRefusal::NotAHome);
    };
    if let ReplicaRequest::Store { record, .. } = asked
        && matches!(record, Record::Siblings(_)) != (keyspace.rules().versions == Versions::Home)
    {
        // No peer of ours takes the key for another mode's.
        return Err(ReplicaRefusal::NotAHome);
    }
    let replicas = cluster.replicas(group, partition);
    let epoch = asked.round().epoch;
    if epoch < replicas.epoch {
        let config = cluster.partition_config(group, partition);
        sometimes!(cx, "replica: asked under an older epoch");
        return Err(ReplicaRefusal::StaleEpoch { config });
    }
    if epoch > replicas.epoch {
        let current = replicas.epoch;
        sometimes!(cx, "replica: asked under an epoch that is not durable here yet");
        return Err(ReplicaRefusal::Behind { current });
    }
    // Who is no home keeps what homes have missed, where the keyspace allows that.
    let may = if asked.is_hint() { keyspace.sloppy } else { true };
    if replicas.home(cx.shared.me).is_some() == asked.is_hint() || !may {
        return Err(ReplicaRefusal::NotAHome);
    }
    if let ReplicaRequest::Store { record, stamp: StampRule::Fresh, .. } = asked
        && let Err(ahead) = judge_stamp(cx.now.wall, record.summary().newest().hlc, cx.shared.config.clock_drift_max)
        // A wall that is not trusted itself judges nobody.
        && cx.trust() == Trust::Trusted
    {
        sometimes!(cx, "replica: a write is stamped too far in the future");
        cx.notice(Notice::ClockRefused { peer: from, by_micros: ahead.by_micros });
        return Err(ReplicaRefusal::ClockAhead { by_micros: ahead.by_micros });
    }
    Ok((group, partition))
}

fn found(record: Option<Record>, wanted: Wanted) -> Found {
    match (record, wanted) {
        (None, _) => Found::Summary(Summary::ABSENT),
        (Some(record), Wanted::Summary) => Found::Summary(record.summary()),
        (Some(record), Wanted::Record) => Found::Record(record),
    }
}

marks! {
    "replica: a damaged record is refused",
    "replica: a question about what is absent",
    "replica: a question about what was deleted",
    "replica: a write arrived after a newer one",
    "replica: a write arrived again",
    "replica: a write is stamped too far in the future",
    "replica: an epoch ended while a request waited for the disk",
    "replica: asked under an epoch that is not durable here yet",
    "replica: asked under an older epoch",
    "replica: the disk is full",
}
