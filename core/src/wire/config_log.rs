//! Wire codec for the Raft messages in [`ConfigLogMessage`]. Log entries and snapshots follow the meta in their on-disk
//! encoding.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, ConfigLogKind, ConfigLogMessage, Message};
use crate::types::id::{EntryId, Epoch, Term};
use crate::types::time::{Duration, Instant};
use bytes::Bytes;

pub(super) fn encode(outgoing: &Outgoing, message: &ConfigLogMessage) -> Encoded {
    let base = meta::Log { head: outgoing.head, ..meta::Log::default() };
    let with_entry_id = |EntryId { term, epoch }: EntryId| meta::Log { entry_term: term.0, epoch: epoch.0, ..base };
    let (meta, tail) = match message {
        ConfigLogMessage::RequestVote { term, last, pre_vote, is_called } => {
            (meta::Log { term: term.0, is_pre_vote: *pre_vote, flag: *is_called, ..with_entry_id(*last) }, Bytes::new())
        }
        ConfigLogMessage::Vote { term, asked, pre_vote, is_given } => {
            let (term, asked, is_pre_vote, flag) = (term.0, asked.0, *pre_vote, *is_given);
            (meta::Log { term, entry_term: asked, is_pre_vote, flag, ..base }, Bytes::new())
        }
        ConfigLogMessage::Append { term, before, entries, committed } => {
            (meta::Log { term: term.0, committed: committed.0, ..with_entry_id(*before) }, encode_tail(entries))
        }
        ConfigLogMessage::Appended { term, is_fitting, up_to } => {
            (meta::Log { term: term.0, flag: *is_fitting, epoch: up_to.0, ..base }, Bytes::new())
        }
        ConfigLogMessage::Heartbeat { term, committed, sent } => {
            (meta::Log { term: term.0, committed: committed.0, sent_at_micros: sent.as_micros(), ..base }, Bytes::new())
        }
        ConfigLogMessage::Heard { term, sent } => {
            (meta::Log { term: term.0, sent_at_micros: sent.as_micros(), ..base }, Bytes::new())
        }
        ConfigLogMessage::TimeoutNow { term } => (meta::Log { term: term.0, ..base }, Bytes::new()),
        ConfigLogMessage::AskLease { name } => (meta::Log { lease_id: *name, ..base }, Bytes::new()),
        ConfigLogMessage::Lease { name, since } => {
            (meta::Log { lease_id: *name, epoch: since.0, ..base }, Bytes::new())
        }
        ConfigLogMessage::Propose { known, change, is_passed_on } => {
            (meta::Log { epoch: known.0, flag: *is_passed_on, ..base }, encode_tail(change))
        }
        ConfigLogMessage::Fetch { after } => (meta::Log { epoch: after.0, ..base }, Bytes::new()),
        ConfigLogMessage::Entries { after, entries } => (meta::Log { epoch: after.0, ..base }, encode_tail(entries)),
        ConfigLogMessage::State { read, rows } => (with_entry_id(*read), encode_tail(rows)),
    };
    outgoing.to_frames(&meta, tail)
}

pub(super) fn decode(kind: ConfigLogKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta, tail) = payload.read::<meta::Log>()?;
    let meta::Log {
        head,
        term,
        entry_term,
        epoch,
        committed,
        is_pre_vote: pre_vote,
        flag,
        sent_at_micros: sent,
        lease_id: name,
    } = meta;
    let sent = Instant::ZERO + Duration::from_micros(sent);
    let (term, epoch, committed) = (Term(term), Epoch(epoch), Epoch(committed));
    let entry_id = EntryId { term: Term(entry_term), epoch };
    let has_tail =
        matches!(kind, ConfigLogKind::Append | ConfigLogKind::Propose | ConfigLogKind::Entries | ConfigLogKind::State);
    if !has_tail && !tail.is_empty() {
        return Err(malformed("value", Fault::Unexpected));
    }
    let message = match kind {
        ConfigLogKind::RequestVote => ConfigLogMessage::RequestVote { term, last: entry_id, pre_vote, is_called: flag },
        ConfigLogKind::TimeoutNow => ConfigLogMessage::TimeoutNow { term },
        ConfigLogKind::Vote => ConfigLogMessage::Vote { term, asked: entry_id.term, pre_vote, is_given: flag },
        ConfigLogKind::Append => {
            ConfigLogMessage::Append { term, before: entry_id, entries: decode_tail(&tail, "entries")?, committed }
        }
        ConfigLogKind::Appended => ConfigLogMessage::Appended { term, is_fitting: flag, up_to: epoch },
        ConfigLogKind::Heartbeat => ConfigLogMessage::Heartbeat { term, committed, sent },
        ConfigLogKind::Heard => ConfigLogMessage::Heard { term, sent },
        ConfigLogKind::AskLease => ConfigLogMessage::AskLease { name },
        ConfigLogKind::Lease => ConfigLogMessage::Lease { name, since: epoch },
        ConfigLogKind::Propose => {
            ConfigLogMessage::Propose { known: epoch, change: decode_tail(&tail, "change")?, is_passed_on: flag }
        }
        ConfigLogKind::Fetch => ConfigLogMessage::Fetch { after: epoch },
        ConfigLogKind::Entries => ConfigLogMessage::Entries { after: epoch, entries: decode_tail(&tail, "entries")? },
        ConfigLogKind::State => ConfigLogMessage::State { read: entry_id, rows: decode_tail(&tail, "rows")? },
    };
    build_message(head, Body::ConfigLog(message))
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
        pub(super) is_pre_vote: bool,
        #[prost(bool, tag = "7")]
        pub(super) flag: bool,
        /// The send time in microseconds on the leader's clock.
        #[prost(uint64, tag = "8")]
        pub(super) sent_at_micros: u64,
        #[prost(fixed64, tag = "9")]
        pub(super) lease_id: u64,
    }
}
