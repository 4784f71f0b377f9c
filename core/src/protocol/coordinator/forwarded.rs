//! Writes that other nodes have forwarded to this one: each is carried out once, however often it is asked for.
//!
//! Like the book of a registry: an entry stays under its number, and whoever asks again is told what stands there. The
//! oldest ended entries are forgotten first. Per node the highest forgotten number is kept, and what is at or below it
//! and not in the book may have been done: it is never done now, and called unknown.
//!
//! One boot of each node has a page. Identity lets nothing through from an earlier one, so its page is no longer needed.

use crate::io::message::ForwardedEnd;
use crate::types::id::{Boot, Incarnation, NodeId, RequestId};
use crate::types::version::Version;
use alloc::collections::{BTreeMap, VecDeque};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Taken {
    pages: BTreeMap<NodeId, Page>,
    /// What has ended, oldest first.
    ended: VecDeque<(NodeId, u64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Page {
    incarnation: Incarnation,
    boot: Boot,
    entries: BTreeMap<u64, Entry>,
    /// The highest number that was forgotten.
    forgotten: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    /// Which request of the other node waits for the end.
    request: RequestId,
    end: Option<ForwardedEnd>,
}

/// What is known of a write that is asked for.
pub(super) enum Met {
    /// Nothing: it is to be done.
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
    /// A node asks for a write; `request` is who waits for it there by now.
    pub(super) fn meet(&mut self, node: NodeId, once: RequestId, request: RequestId) -> Met {
        let RequestId { incarnation, boot, counter, .. } = once;
        if !self.pages.get(&node).is_some_and(|page| page.is_of(once)) {
            self.pages.insert(node, Page { incarnation, boot, entries: BTreeMap::new(), forgotten: 0 });
            self.ended.retain(|(of, _)| *of != node);
        }
        let page = self.pages.get_mut(&node).expect("put there just now");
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

    /// A write has ended. Returns who is to be told; nobody where the boot that asked is over.
    pub(super) fn end(&mut self, node: NodeId, once: RequestId, end: &ForwardedEnd, limit: usize) -> Option<RequestId> {
        let page = self.pages.get_mut(&node).filter(|page| page.is_of(once))?;
        let entry = page.entries.get_mut(&once.counter).expect("what ends has begun");
        assert!(entry.end.is_none(), "a write ends once");
        entry.end = Some(end.clone());
        let request = entry.request;
        self.ended.push_back((node, once.counter));
        while self.ended.len() > limit {
            let (node, counter) = self.ended.pop_front().expect("longer than its limit");
            let page = self.pages.get_mut(&node).expect("what has ended has a page");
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
        // The oldest is forgotten, and never taken for new again.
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
        assert_eq!(taken.end(NODE, request(1, 1), &stored(), 9), None, "nobody waits for it any more");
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
