//! One reply of `Q.RANGE`. It reads one page in each round.

use super::round::{Answer, Entries, Job, Reply, Step};
use crate::resp::exchange::{Exchange, HostRequest};
use crate::security::{Right, User};
use crate::service::range::{RangeOptions, RangeRead};
use quorate_core::io::input::Request;
use quorate_core::types::time::Duration;
use std::mem;

#[derive(Debug)]
pub(super) struct Range {
    options: RangeOptions,
    timeout: Option<Duration>,
    read: RangeRead,
    entries: Entries,
}

impl Range {
    pub(super) fn new(exchange: &Exchange, options: RangeOptions, timeout: Option<Duration>) -> Result<Self, String> {
        let read =
            RangeRead::new(exchange.endpoint.cluster.view().state(), &options, &exchange.endpoint.frontend_limits)?;
        Ok(Self { options, timeout, read, entries: Entries::default() })
    }
}

impl Job for Range {
    fn step(&mut self, exchange: &Exchange, _: &User, answers: Vec<Answer>) -> Result<Step, String> {
        // Checked in every round, because the users may be reloaded between two.
        exchange.auth.authorize(Right::Read(&self.options.prefix))?;
        for answer in answers {
            let page = answer.into_whole_page(exchange)?;
            self.read.add(page, |entry| self.entries.push_entry(&entry, self.options.has_values))?;
        }

        Ok(match self.read.next_query() {
            Some(query) => Step::Calls {
                requests: vec![HostRequest::Node(Request::scan(query, self.options.consistency, self.timeout))],
                held_bytes: self.entries.encoded.len(),
            },
            None => {
                let cursor = self.read.resume_after().map(|key| key.bytes().clone());
                Step::Done(Reply::Page { cursor, entries: mem::take(&mut self.entries) })
            }
        })
    }
}
