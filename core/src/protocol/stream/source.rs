//! The source of a stream: answers each pull with one scan.

use crate::io::message::Body;
use crate::io::message::stream::{Batch, Pull, StreamMessage};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::{Context, NodeState};
use crate::types::id::PartitionRef;
use crate::types::id::{Key, NodeId, Owner, StoreToken};
use crate::types::limits::{Limit, Limits};
use crate::types::row::RowRange;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StreamSource {
    scans: BTreeMap<StoreToken, (NodeId, Pull)>,
    /// Bytes of keys and values since the node started.
    pub(crate) sent_bytes: u64,
}

impl StreamSource {
    pub(super) fn on_pull(&mut self, cx: &mut Context<'_>, from: NodeId, pull: Pull) {
        let (NodeState { cluster, me, .. }, PartitionRef { group, id: partition }) = (&*cx.shared, pull.partition);
        let replicas = cluster.has_partition(group, partition).then(|| cluster.replicas(group, partition));
        // Tombstone GC requires that old values come from a complete replica, under the target's epoch.
        let is_source = replicas.is_some_and(|replicas| {
            replicas.epoch == pull.epoch && replicas.replica_on(*me).is_some() && !replicas.needs_rebuild(*me)
        });
        let request = (from, pull);
        // The target repeats a pull that is dropped.
        if !is_source
            || self.scans.values().any(|scan| *scan == request)
            || cx.shared.config.limits.is_reached(Limit::StreamScans, self.scans.len())
        {
            return;
        }
        let (after, bytes_max) = (request.1.after.clone().map(Key::into_bytes), request.1.bytes_max);
        let token =
            cx.store(Owner::Stream, StoreOp::Scan { range: RowRange::data(group, partition), after, bytes_max });
        self.scans.insert(token, request);
    }

    pub(super) fn check_invariants(&self, limits: &Limits) {
        assert!(self.scans.len() <= limits.get(Limit::StreamScans), "a source drops the pulls beyond its limit");
    }

    pub(super) fn awaits(&self, token: StoreToken) -> bool {
        self.scans.contains_key(&token)
    }

    pub(super) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (to, pull) = self.scans.remove(&token).expect("the caller has checked the token");
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            // The stream ends, and the rebuild fetches the remaining rows from all sources.
            StoreOutcome::Failed { .. } => return cx.send(to, Body::Stream(StreamMessage::Batch(pull, None))),
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };
        let records = rows.iter().filter_map(|(key, value)| Some((key, value.record()?)));
        self.sent_bytes += records.clone().map(|(key, record)| (key.len() + record.value_bytes()) as u64).sum::<u64>();
        cx.send(to, Body::Stream(StreamMessage::Batch(pull, Some(Batch::new(records, resume.is_none())))));
    }
}
