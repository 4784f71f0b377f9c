//! Deduplication of writes forwarded to this node: each is executed once, however often it is sent.
//!
//! A write is recorded under its sender's request number, and a duplicate gets the recorded result. The oldest finished
//! entries are evicted first, and the highest evicted number of each node is kept. A write at or below that number that
//! is not in the table may have been executed: it is not executed now, and its outcome is reported as unknown.
//!
//! Only the latest boot of each node is tracked. The identity protocol drops messages from earlier boots, so their
//! entries are not needed.

use crate::io::message::ForwardOutcome;
use crate::types::id::{Boot, Incarnation, NodeId, RequestId};
use crate::types::version::Version;
use alloc::collections::{BTreeMap, VecDeque};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct ForwardedWrites {
    senders: BTreeMap<NodeId, SenderTable>,
    /// Finished writes, oldest first.
    finished: VecDeque<(NodeId, u64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct SenderTable {
    incarnation: Incarnation,
    boot: Boot,
    entries: BTreeMap<u64, Entry>,
    /// The highest evicted request number.
    evicted_up_to: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    /// The sender's request that waits for the result.
    request: RequestId,
    result: Option<ForwardOutcome>,
}

/// The status of a forwarded write.
pub(super) enum ForwardStatus {
    /// Not seen before; it must be executed.
    New,
    InProgress,
    Finished(ForwardOutcome),
}

impl SenderTable {
    fn is_same_boot(&self, origin: RequestId) -> bool {
        (self.incarnation, self.boot) == (origin.incarnation, origin.boot)
    }
}

impl ForwardedWrites {
    /// Looks up a forwarded write and registers it if it is new. `request` is the sender's request that now waits for
    /// it.
    pub(super) fn register(&mut self, node: NodeId, origin: RequestId, request: RequestId) -> ForwardStatus {
        let RequestId { incarnation, boot, counter, .. } = origin;
        if !self.senders.get(&node).is_some_and(|table| table.is_same_boot(origin)) {
            self.senders.insert(node, SenderTable { incarnation, boot, entries: BTreeMap::new(), evicted_up_to: 0 });
            self.finished.retain(|(sender, _)| *sender != node);
        }
        let table = self.senders.get_mut(&node).expect("the sender's table was just inserted");
        match table.entries.get_mut(&counter) {
            Some(entry) => {
                entry.request = request;
                entry.result.clone().map_or(ForwardStatus::InProgress, ForwardStatus::Finished)
            }
            None if counter <= table.evicted_up_to => {
                ForwardStatus::Finished(ForwardOutcome::Unknown { version: Version::ABSENT })
            }
            None => {
                table.entries.insert(counter, Entry { request, result: None });
                ForwardStatus::New
            }
        }
    }

    /// Returns the sender's request that waits for a write in progress.
    pub(super) fn waiting_request(&self, node: NodeId, origin: RequestId) -> Option<RequestId> {
        let table = self.senders.get(&node).filter(|table| table.is_same_boot(origin))?;
        table.entries.get(&origin.counter).filter(|entry| entry.result.is_none()).map(|entry| entry.request)
    }

    /// Records a write's result. Returns the request to reply to, or `None` if the sender has restarted since.
    pub(super) fn finish(
        &mut self,
        node: NodeId,
        origin: RequestId,
        result: &ForwardOutcome,
        limit: usize,
    ) -> Option<RequestId> {
        let table = self.senders.get_mut(&node).filter(|table| table.is_same_boot(origin))?;
        let entry = table.entries.get_mut(&origin.counter).expect("a finished write was registered");
        assert!(entry.result.is_none(), "a write finishes only once");
        entry.result = Some(result.clone());
        let request = entry.request;
        self.finished.push_back((node, origin.counter));
        while self.finished.len() > limit {
            let (node, counter) = self.finished.pop_front().expect("the queue is over its limit, so it is not empty");
            let table = self.senders.get_mut(&node).expect("a finished write has a sender table");
            table.entries.remove(&counter);
            table.evicted_up_to = table.evicted_up_to.max(counter);
        }
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(4);

    fn request(boot: u64, counter: u64) -> RequestId {
        RequestId { incarnation: Incarnation(9), boot: Boot(boot), counter, slot: 0 }
    }
    fn stored() -> ForwardOutcome {
        ForwardOutcome::Stored { held: Version::ABSENT.into(), acks: 2, hints: 0 }
    }
    fn status_of(writes: &mut ForwardedWrites, origin: RequestId) -> &'static str {
        match writes.register(NODE, origin, origin) {
            ForwardStatus::New => "new",
            ForwardStatus::InProgress => "under way",
            ForwardStatus::Finished(ForwardOutcome::Stored { .. } | ForwardOutcome::NothingRemoved { .. }) => "stored",
            ForwardStatus::Finished(ForwardOutcome::NotDone | ForwardOutcome::TooManySiblings { .. }) => "not done",
            ForwardStatus::Finished(ForwardOutcome::Unknown { .. }) => "unknown",
        }
    }

    #[test]
    fn duplicate_write_is_never_treated_as_new() {
        let mut writes = ForwardedWrites::default();
        assert_eq!(status_of(&mut writes, request(1, 1)), "new");
        assert_eq!(status_of(&mut writes, request(1, 1)), "under way");
        assert_eq!(writes.finish(NODE, request(1, 1), &ForwardOutcome::NotDone, 1), Some(request(1, 1)));
        assert_eq!(status_of(&mut writes, request(1, 1)), "not done", "a refusal is remembered too");
        // The oldest entry is evicted, and is never treated as new again.
        assert_eq!(status_of(&mut writes, request(1, 3)), "new");
        assert_eq!(writes.finish(NODE, request(1, 3), &stored(), 1), Some(request(1, 3)));
        assert_eq!(
            [1, 2, 3, 4].map(|counter| status_of(&mut writes, request(1, counter))),
            ["unknown", "new", "stored", "new"]
        );
    }

    #[test]
    fn later_boot_has_its_own_request_numbers() {
        let mut writes = ForwardedWrites::default();
        assert_eq!(status_of(&mut writes, request(1, 1)), "new");
        assert_eq!(status_of(&mut writes, request(2, 1)), "new");
        assert_eq!(writes.finish(NODE, request(1, 1), &stored(), 9), None, "the earlier boot gets no reply");
        assert_eq!(status_of(&mut writes, request(2, 1)), "under way");
    }

    #[test]
    fn result_goes_to_the_latest_request() {
        let mut writes = ForwardedWrites::default();
        writes.register(NODE, request(1, 1), request(1, 1));
        writes.register(NODE, request(1, 1), request(1, 8));
        assert_eq!(writes.finish(NODE, request(1, 1), &stored(), 9), Some(request(1, 8)));
    }
}
