//! Write order: the `lww` writes of one connection to one key get their versions in the order of their arrival.
//!
//! Most writes get their version on arrival. One that is forwarded, or queries the replicas first, gets it later, and the
//! next write of a pipeline could overtake it. That write therefore waits until the earlier one has a version or an answer.

use super::pending::PendingRequest;
use super::{Caller, Coordinator, Phase, RequestKind};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{Key, RequestId};
use crate::types::keyspace::Versions;
use crate::types::version::Version;
use alloc::collections::{BTreeMap, VecDeque};
use serde::{Deserialize, Serialize};

/// A connection and a key.
type Pipeline = (u64, Key);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct WriteOrder {
    /// The writes without a version. Only the first of each queue has begun.
    queues: BTreeMap<Pipeline, VecDeque<RequestId>>,
    pipelines: BTreeMap<RequestId, Pipeline>,
    /// The writes whose turn has come, each with the version that it must supersede.
    ready: VecDeque<(RequestId, Version)>,
}

impl WriteOrder {
    fn push(&mut self, pipeline: Pipeline, request: RequestId) {
        self.queues.entry(pipeline.clone()).or_default().push_back(request);
        self.pipelines.insert(request, pipeline);
    }

    /// Lets the next write begin. `remote` is the version that a delegate has stored, or else `Version::ABSENT`.
    #[inline]
    pub(super) fn release(&mut self, request: RequestId, remote: Version) {
        if !self.pipelines.is_empty() {
            self.remove(request, remote);
        }
    }

    fn remove(&mut self, request: RequestId, remote: Version) {
        let Some(pipeline) = self.pipelines.remove(&request) else { return };
        let queue = self.queues.get_mut(&pipeline).expect("a write is in the queue of its pipeline");
        let position = queue.iter().position(|queued| *queued == request).expect("the write is in this queue");

        queue.remove(position);
        match queue.front() {
            Some(&next) if position == 0 => self.ready.push_back((next, remote)),
            Some(_) => {}
            None => drop(self.queues.remove(&pipeline)),
        }
    }
}

impl Coordinator {
    /// Begins a new write, unless it must wait for an earlier one.
    pub(super) fn begin_write_in_order(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let [Caller::Client(call)] = pending.callers[..] else { return self.begin_write(cx, pending) };
        if !self.write_order.queues.is_empty() {
            let pipeline = (call.connection, pending.key.clone());
            if self.write_order.queues.contains_key(&pipeline) {
                sometimes!(cx, "coordinator: a write waits for the version of an earlier one");
                return self.write_order.push(pipeline, pending.request);
            }
        }

        self.begin_write(cx, pending);
        if !matches!(pending.phase, Phase::Store { .. } | Phase::Finished)
            && matches!(&pending.kind, RequestKind::Write(write) if write.versions == Versions::Clock)
        {
            let pipeline = (call.connection, pending.key.clone());
            self.write_order.push(pipeline, pending.request);
        }
    }

    pub(crate) fn has_ready_writes(&self) -> bool {
        !self.write_order.ready.is_empty()
    }

    /// Begins the writes whose turn has come.
    pub(crate) fn begin_ready_writes(&mut self, cx: &mut Context<'_>) {
        while let Some((request, earlier)) = self.write_order.ready.pop_front() {
            // The write may have timed out in the same input.
            self.with_request(request, |this, pending| {
                let RequestKind::Write(write) = &mut pending.kind else { unreachable!("only writes are ordered") };

                write.seen.join(&earlier.into());
                write.has_future_context |= write.future_bound < Some(earlier.hlc);
                this.begin_write(cx, pending);
            });
        }
    }
}
