//! Wire codec for the Raft messages in [`ConfigLogMessage`]. Log entries and snapshots follow the meta in their on-disk
//! encoding.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, malformed, message_from, page, page_from};
use super::frame::Encoded;
use crate::io::message::{Body, ConfigLogKind, ConfigLogMessage, Message};
use crate::types::id::{EntryId, Epoch, Term};
use crate::types::time::{Duration, Instant};
use bytes::Bytes;

pub(super) fn seal(outgoing: &Outgoing, message: &ConfigLogMessage) -> Encoded {
    let plain = meta::Log { head: outgoing.head, ..meta::Log::default() };
    let named = |EntryId { term, epoch }: EntryId| meta::Log { entry_term: term.0, epoch: epoch.0, ..plain };
    let (meta, tail) = match message {
        ConfigLogMessage::RequestVote { term, last, is_trial, is_called } => {
            (meta::Log { term: term.0, is_trial: *is_trial, is_yes: *is_called, ..named(*last) }, Bytes::new())
        }
        ConfigLogMessage::Vote { term, asked, is_trial, is_given } => {
            let (term, asked, is_trial, is_yes) = (term.0, asked.0, *is_trial, *is_given);
            (meta::Log { term, entry_term: asked, is_trial, is_yes, ..plain }, Bytes::new())
        }
        ConfigLogMessage::Append { term, before, entries, committed } => {
            (meta::Log { term: term.0, committed: committed.0, ..named(*before) }, page(entries))
        }
        ConfigLogMessage::Appended { term, is_fitting, up_to } => {
            (meta::Log { term: term.0, is_yes: *is_fitting, epoch: up_to.0, ..plain }, Bytes::new())
        }
        ConfigLogMessage::Heartbeat { term, committed, sent } => {
            (meta::Log { term: term.0, committed: committed.0, sent: sent.as_micros(), ..plain }, Bytes::new())
        }
        ConfigLogMessage::Heard { term, sent } => {
            (meta::Log { term: term.0, sent: sent.as_micros(), ..plain }, Bytes::new())
        }
        ConfigLogMessage::TimeoutNow { term } => (meta::Log { term: term.0, ..plain }, Bytes::new()),
        ConfigLogMessage::AskLease { name } => (meta::Log { name: *name, ..plain }, Bytes::new()),
        ConfigLogMessage::Lease { name, since } => (meta::Log { name: *name, epoch: since.0, ..plain }, Bytes::new()),
        ConfigLogMessage::Propose { known, change, is_passed_on } => {
            (meta::Log { epoch: known.0, is_yes: *is_passed_on, ..plain }, page(change))
        }
        ConfigLogMessage::Fetch { after } => (meta::Log { epoch: after.0, ..plain }, Bytes::new()),
        ConfigLogMessage::Entries { after, entries } => (meta::Log { epoch: after.0, ..plain }, page(entries)),
        ConfigLogMessage::State { read, rows } => (named(*read), page(rows)),
    };
    outgoing.cut(&meta, tail)
}

pub(super) fn open(kind: ConfigLogKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta, tail) = payload.read::<meta::Log>()?;
    let meta::Log { head, term, entry_term, epoch, committed, is_trial, is_yes, sent, name } = meta;
    let sent = Instant::ZERO + Duration::from_micros(sent);
    let (term, epoch, committed) = (Term(term), Epoch(epoch), Epoch(committed));
    let named = EntryId { term: Term(entry_term), epoch };
    let has_page =
        matches!(kind, ConfigLogKind::Append | ConfigLogKind::Propose | ConfigLogKind::Entries | ConfigLogKind::State);
    if !has_page && !tail.is_empty() {
        return Err(malformed("value", Fault::Unexpected));
    }
    let message = match kind {
        ConfigLogKind::RequestVote => ConfigLogMessage::RequestVote { term, last: named, is_trial, is_called: is_yes },
        ConfigLogKind::TimeoutNow => ConfigLogMessage::TimeoutNow { term },
        ConfigLogKind::Vote => ConfigLogMessage::Vote { term, asked: named.term, is_trial, is_given: is_yes },
        ConfigLogKind::Append => {
            ConfigLogMessage::Append { term, before: named, entries: page_from(&tail, "entries")?, committed }
        }
        ConfigLogKind::Appended => ConfigLogMessage::Appended { term, is_fitting: is_yes, up_to: epoch },
        ConfigLogKind::Heartbeat => ConfigLogMessage::Heartbeat { term, committed, sent },
        ConfigLogKind::Heard => ConfigLogMessage::Heard { term, sent },
        ConfigLogKind::AskLease => ConfigLogMessage::AskLease { name },
        ConfigLogKind::Lease => ConfigLogMessage::Lease { name, since: epoch },
        ConfigLogKind::Propose => {
            ConfigLogMessage::Propose { known: epoch, change: page_from(&tail, "change")?, is_passed_on: is_yes }
        }
        ConfigLogKind::Fetch => ConfigLogMessage::Fetch { after: epoch },
        ConfigLogKind::Entries => ConfigLogMessage::Entries { after: epoch, entries: page_from(&tail, "entries")? },
        ConfigLogKind::State => ConfigLogMessage::State { read: named, rows: page_from(&tail, "rows")? },
    };
    message_from(head, Body::ConfigLog(message))
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use prost::Message;

    /// The fields of all Raft messages. Each message uses a subset.
    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Log {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint64, tag = "2")]
        pub(super) term: u64,
        /// The term of the referenced entry or, in a vote, the term of the request.
        #[prost(uint64, tag = "3")]
        pub(super) entry_term: u64,
        #[prost(uint64, tag = "4")]
        pub(super) epoch: u64,
        #[prost(uint64, tag = "5")]
        pub(super) committed: u64,
        #[prost(bool, tag = "6")]
        pub(super) is_trial: bool,
        #[prost(bool, tag = "7")]
        pub(super) is_yes: bool,
        /// The send time in microseconds on the leader's clock.
        #[prost(uint64, tag = "8")]
        pub(super) sent: u64,
        #[prost(fixed64, tag = "9")]
        pub(super) name: u64,
    }
}
