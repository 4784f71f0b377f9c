//! Listings of the replicas on this node, which the host reads from its storage.

use super::round::{Answer, Entries, Job, Reply, Step};
use crate::resp::exchange::{Exchange, HostRequest, ListingResult, ScanRequest, UNREADABLE};
use crate::resp::listing_command::{LocalScope, PageOptions};
use crate::security::{Right, User};
use bytes::Bytes;

/// One reply of `SCAN`.
#[derive(Debug)]
pub(super) struct LocalPage(ScanRequest);

impl LocalPage {
    pub(super) fn new(cursor: u64, PageOptions { pattern, count, .. }: PageOptions, scope: LocalScope) -> Self {
        Self(ScanRequest { cursor, count, pattern, own: scope == LocalScope::Own })
    }
}

impl Job for LocalPage {
    fn step(&mut self, _: &Exchange, user: &User, mut answers: Vec<Answer>) -> Result<Step, String> {
        let Some(answer) = answers.pop() else {
            return Ok(Step::Calls { requests: vec![HostRequest::Keys(self.0.clone())], held_bytes: 0 });
        };
        let ((cursor, keys), mut entries) = (keys_of(answer)?, Entries::default());
        // The host has applied the rights that the user had at the start of the call.
        keys.iter().filter(|key| user.has(Right::Read(key))).for_each(|key| entries.push().bulk(key));
        Ok(Step::Done(Reply::Page { cursor: Some(cursor.to_string().into()), entries }))
    }
}

fn keys_of(answer: Answer) -> Result<(u64, Vec<Bytes>), String> {
    match answer {
        Answer::Host(Ok(ListingResult::Keys { cursor, keys })) => Ok((cursor, keys)),
        Answer::Host(Ok(ListingResult::Unreadable)) => Err(UNREADABLE.to_owned()),
        Answer::Host(Err(error)) => Err(error),
        Answer::Host(Ok(ListingResult::Missed(_))) | Answer::Node(_) => panic!("the host answers a scan with keys"),
    }
}
