//! Commands that list keys: `SCAN`, `Q.SCAN`, `Q.RANGE`, `KEYS`, `DBSIZE`, `CLUSTER COUNTKEYSINSLOT` and `FLUSHDB`.
//!
//! A listing starts when all earlier requests of its connection have been answered, and later ones wait for it. It runs
//! in rounds: its job makes several calls at once, and decides on the next round when all are answered. A failed call
//! fails the command, so a partial result is never reported as complete.
//!
//! | file    | contents                                                        |
//! |---------|-----------------------------------------------------------------|
//! | `round` | the types that jobs share                                       |
//! | `scope` | which partitions a connection sees                              |
//! | `page`  | one reply of a quorum scan, in key order                        |
//! | `range` | one reply of a range within a hash tag                          |
//! | `full`  | a pass over all partitions, in any order                        |
//! | `flush` | deletes the keys of such a pass                                 |
//! | `local` | the replicas on this node                                       |

mod flush;
mod full;
mod local;
mod page;
mod range;
mod round;
mod scope;

pub(super) use round::Answer;
pub(crate) use scope::require_serving;

use super::exchange::{Exchange, HostCall};
use super::listing_command::ListingCommand;
use super::reply::Writer;
use crate::security::User;
use bytes::Bytes;
use flush::Flush;
use full::{FullPass, Tally};
use local::LocalPage;
use page::{CursorForm, Page};
use quorate_core::io::scan::ScanError;
use range::Range;
use round::{Job, Reply, Step};
use scope::Partitions;
use std::mem;

#[derive(Debug)]
pub(super) struct Listing {
    state: State,
    /// The calls of the current round, each with its sequence number and its answer.
    calls: Vec<(u64, Option<Answer>)>,
    unanswered: usize,
}

#[derive(Debug)]
enum State {
    Waiting(Option<ListingCommand>),
    Running(Box<dyn Job>),
}

impl Listing {
    pub(super) fn new(command: ListingCommand) -> Self {
        Self { state: State::Waiting(Some(command)), calls: Vec::new(), unanswered: 0 }
    }

    /// Returns the place for the answer to a call, if this listing made it.
    pub(super) fn claim(&mut self, sequence: u64) -> Option<&mut Option<Answer>> {
        let at = self.calls.binary_search_by_key(&sequence, |(sequence, _)| *sequence).ok()?;
        self.unanswered -= 1;
        Some(&mut self.calls[at].1)
    }

    pub(super) fn waiting_calls(&self) -> impl Iterator<Item = u64> {
        self.calls.iter().filter(|(_, answer)| answer.is_none()).map(|(sequence, _)| *sequence)
    }

    /// Starts the next round if it is due. Returns true once the reply has been written.
    pub(super) fn advance(&mut self, exchange: &mut Exchange, calls: &mut Vec<HostCall>) -> bool {
        if self.unanswered > 0 || !exchange.is_idle() {
            return false;
        }
        let step = self.step(exchange);
        exchange.held_bytes = 0;
        match step {
            Ok(Step::Calls { requests, held_bytes }) => {
                assert!(!requests.is_empty(), "a round without calls would never end");
                (self.unanswered, exchange.held_bytes) = (requests.len(), held_bytes);
                for request in requests {
                    let sequence = exchange.call_without_slot();
                    self.calls.push((sequence, None));
                    calls.push(HostCall { sequence, request });
                }
            }
            Ok(Step::Done(reply)) => write_reply(exchange, reply),
            Err(error) => exchange.error(error),
        }
        exchange.update_buffer_usage();
        self.calls.is_empty()
    }

    fn step(&mut self, exchange: &Exchange) -> Result<Step, String> {
        let answers = mem::take(&mut self.calls).into_iter().filter_map(|(_, answer)| answer).collect();
        // The user may have been removed since the last round.
        let user = exchange.auth.user().ok_or_else(|| exchange.auth.missing_login())?;
        loop {
            match &mut self.state {
                State::Running(job) => return job.step(exchange, user, answers),
                State::Waiting(command) => {
                    let command = command.take().expect("a listing that fails to start has ended");
                    self.state = State::Running(start(exchange, user, command)?);
                }
            }
        }
    }
}

fn start(exchange: &Exchange, user: &User, command: ListingCommand) -> Result<Box<dyn Job>, String> {
    let cluster = &exchange.endpoint.cluster;
    let pass = |tally| Partitions::visible_to(exchange).map(|partitions| Box::new(FullPass::new(partitions, tally)));
    Ok(match command {
        ListingCommand::Scan { cursor, options, local: Some(scope) } => {
            Box::new(LocalPage::new(cursor, options, scope))
        }
        ListingCommand::Scan { cursor, options, local: None } => {
            let partitions = Partitions::visible_to(exchange)?;
            let bookmarks = exchange.endpoint.bookmarks.borrow();
            let form = CursorForm::Number { is_restarted: bookmarks.is_unknown(user, cursor) };
            let position = bookmarks.position(user, cursor);
            Box::new(Page::new(partitions, position, options, form, &exchange.endpoint.frontend_limits))
        }
        ListingCommand::QuorumScan { cursor, options, partition } => {
            let partitions = Partitions::all(cluster)?.only(partition);
            let position = partitions.position_of(&cursor).ok_or(format!("ERR {}", ScanError::InvalidCursor))?;
            Box::new(Page::new(partitions, position, options, CursorForm::Text, &exchange.endpoint.frontend_limits))
        }
        ListingCommand::Range { options, timeout } => Box::new(Range::new(exchange, options, timeout)?),
        ListingCommand::Keys { pattern } => pass(Tally::keys(pattern))?,
        ListingCommand::Count { slot } => pass(Tally::count(slot))?,
        ListingCommand::Flush => Box::new(Flush::new(Partitions::visible_to(exchange)?)),
    })
}

fn write_reply(exchange: &mut Exchange, reply: Reply) {
    let (cursor, entries) = match reply {
        Reply::Ok => return exchange.reply(|writer| writer.ok()),
        Reply::Count(count) => return exchange.reply(|writer| writer.integer(count as i64)),
        Reply::Keys(entries) => (None, entries),
        Reply::Page { cursor, entries } => (Some(cursor), entries),
    };
    if exchange.client.is_reply_suppressed() {
        return;
    }
    let mut writer = Writer::new(exchange.output.tail(), exchange.client.protocol);
    if let Some(cursor) = cursor {
        writer.array(2);
        match cursor {
            Some(cursor) => writer.bulk(&cursor),
            None => writer.null(),
        }
    }
    writer.array(entries.count);
    exchange.output.append(Bytes::from(entries.encoded));
}
