//! Deduplication of writes forwarded to this node: each is executed once, however often it is sent.
//!
//! A write is recorded under its sender's request number, and a duplicate gets the recorded result. The oldest finished
//! entries are evicted first, and the highest evicted number of each node is kept. A write at or below that number that
//! is not in the table may have been executed: it is not executed now, and its outcome is reported as unknown.
//!
//! Only the latest boot of each node is tracked. The identity protocol drops messages from earlier boots, so their
//! entries are not needed.

use crate::io::message::ForwardedEnd;
use crate::types::id::{Boot, Incarnation, NodeId, RequestId};
use crate::types::version::Version;
use alloc::collections::{BTreeMap, VecDeque};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Taken {
    pages: BTreeMap<NodeId, Page>,
    /// Finished writes, oldest first.
    ended: VecDeque<(NodeId, u64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Page {
    incarnation: Incarnation,
    boot: Boot,
    entries: BTreeMap<u64, Entry>,
    /// The highest evicted request number.
    forgotten: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    /// The sender's request that waits for the result.
    request: RequestId,
    end: Option<ForwardedEnd>,
}

/// The status of a forwarded write.
pub(super) enum Met {
    /// Not seen before; it must be executed.
    New,
    UnderWay,
    Ended(ForwardedEnd),
}

impl Page {
    fn is_of(&self, once: RequestId) -> bool {
        (self.incarnation, self.boot) == (once.incarnation, once.boot)
    }
}

impl Taken {
    /// Looks up a forwarded write and registers it if it is new. `request` is the sender's request that now waits for
    /// it.
    pub(super) fn meet(&mut self, node: NodeId, once: RequestId, request: RequestId) -> Met {
        let RequestId { incarnation, boot, counter, .. } = once;
        if !self.pages.get(&node).is_some_and(|page| page.is_of(once)) {
            self.pages.insert(node, Page { incarnation, boot, entries: BTreeMap::new(), forgotten: 0 });
            self.ended.retain(|(of, _)| *of != node);
        }
        let page = self.pages.get_mut(&node).expect("the sender's table was just inserted");
        match page.entries.get_mut(&counter) {
            Some(entry) => {
                entry.request = request;
                entry.end.clone().map_or(Met::UnderWay, Met::Ended)
            }
            None if counter <= page.forgotten => Met::Ended(ForwardedEnd::Unknown { version: Version::ABSENT }),
            None => {
                page.entries.insert(counter, Entry { request, end: None });
                Met::New
            }
        }
    }

    /// Records a write's result. Returns the request to reply to, or `None` if the sender has restarted since.
    pub(super) fn end(&mut self, node: NodeId, once: RequestId, end: &ForwardedEnd, limit: usize) -> Option<RequestId> {
        let page = self.pages.get_mut(&node).filter(|page| page.is_of(once))?;
        let entry = page.entries.get_mut(&once.counter).expect("a finished write was registered");
        assert!(entry.end.is_none(), "a write finishes only once");
        entry.end = Some(end.clone());
        let request = entry.request;
        self.ended.push_back((node, once.counter));
        while self.ended.len() > limit {
            let (node, counter) = self.ended.pop_front().expect("the queue is over its limit, so it is not empty");
            let page = self.pages.get_mut(&node).expect("a finished write has a sender table");
            page.entries.remove(&counter);
            page.forgotten = page.forgotten.max(counter);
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
    fn stored() -> ForwardedEnd {
        ForwardedEnd::Stored { held: Version::ABSENT.into(), acks: 2, hints: 0 }
    }
    fn met(taken: &mut Taken, once: RequestId) -> &'static str {
        match taken.meet(NODE, once, once) {
            Met::New => "new",
            Met::UnderWay => "under way",
            Met::Ended(ForwardedEnd::Stored { .. }) => "stored",
            Met::Ended(ForwardedEnd::NotDone | ForwardedEnd::TooManySiblings { .. }) => "not done",
            Met::Ended(ForwardedEnd::Unknown { .. }) => "unknown",
        }
    }

    #[test]
    fn a_write_is_new_once_however_often_it_is_asked_for() {
        let mut taken = Taken::default();
        assert_eq!(met(&mut taken, request(1, 1)), "new");
        assert_eq!(met(&mut taken, request(1, 1)), "under way");
        assert_eq!(taken.end(NODE, request(1, 1), &ForwardedEnd::NotDone, 1), Some(request(1, 1)));
        assert_eq!(met(&mut taken, request(1, 1)), "not done", "a refusal is remembered too");
        // The oldest entry is evicted, and is never treated as new again.
        assert_eq!(met(&mut taken, request(1, 3)), "new");
        assert_eq!(taken.end(NODE, request(1, 3), &stored(), 1), Some(request(1, 3)));
        assert_eq!(
            [1, 2, 3, 4].map(|counter| met(&mut taken, request(1, counter))),
            ["unknown", "new", "stored", "new"]
        );
    }

    #[test]
    fn a_later_boot_has_numbers_of_its_own() {
        let mut taken = Taken::default();
        assert_eq!(met(&mut taken, request(1, 1)), "new");
        assert_eq!(met(&mut taken, request(2, 1)), "new");
        assert_eq!(taken.end(NODE, request(1, 1), &stored(), 9), None, "the earlier boot gets no reply");
        assert_eq!(met(&mut taken, request(2, 1)), "under way");
    }

    #[test]
    fn the_end_goes_to_whoever_asked_last() {
        let mut taken = Taken::default();
        taken.meet(NODE, request(1, 1), request(1, 1));
        taken.meet(NODE, request(1, 1), request(1, 8));
        assert_eq!(taken.end(NODE, request(1, 1), &stored(), 9), Some(request(1, 8)));
    }
}
