//! The names and descriptions of messages, for people.

use crate::action::describe_fields;
use quorate_core::io::message::gc::{Action, Request};
use quorate_core::io::message::scan::RowsReply;
use quorate_core::io::message::stream::Pull;
use quorate_core::io::message::{Body, GcMessage, ScanMessage, StreamMessage};
use quorate_core::types::id::{Key, PartitionRef};
use quorate_traces::MessageName;

/// Returns a message's name in a trace. If a trace addresses it under another kind, returns its own kind, followed by
/// that address: `n1>n2/GcRequest (ChainAnswer#3)`.
pub(crate) fn label(name: &MessageName, body: &Body) -> String {
    match body.kind().name() {
        own if own == name.kind => name.to_string(),
        own => format!("{}>{}/{own} ({}#{})", name.from, name.to, name.kind, name.count),
    }
}

/// Returns whether `text` has the [`label`] of a message of this kind that traces address under another.
pub(crate) fn has_label(text: &str, kind: &str) -> bool {
    text.contains(&format!("/{kind} ("))
}

/// Describes the fields of a message. Encoded rows are shown by their keys.
pub(crate) fn describe(body: &Body) -> String {
    match body {
        Body::Gc(GcMessage::Request(id, Request { partition, epoch, action })) => {
            let step = match action {
                Action::Confirm(page) => format!("confirm {}", keys(page.iter().map(|(key, _)| &key.bytes()[..]))),
                Action::Purge(page) => format!("purge {}", keys(page.iter().map(|(key, _)| &key.bytes()[..]))),
                Action::Drain => "drain hints".to_owned(),
            };
            format!("request {}, {}, epoch {epoch}, {step}", id.counter, place(*partition))
        }
        Body::Gc(GcMessage::Done(id)) | Body::Scan(ScanMessage::Abandoned(id)) => format!("request {}", id.counter),
        Body::Stream(StreamMessage::Pull(pull)) => format!("{}, bytes_max {}", position(pull), pull.bytes_max),
        Body::Stream(StreamMessage::Batch(pull, None)) => format!("{}, unreadable", position(pull)),
        Body::Stream(StreamMessage::Batch(pull, Some(batch))) => {
            let rows = batch
                .decode()
                .map_or("malformed".to_owned(), |rows| keys(rows.iter().map(|(key, _)| &key.bytes()[..])));
            format!("{}, rows {rows}{}", position(pull), if batch.is_last { ", last" } else { "" })
        }
        Body::Scan(ScanMessage::Request(request)) => {
            let (of, wanted) = (request.of, &request.selection);
            let (partition, after) = (place(PartitionRef::new(of.group, of.partition)), after(wanted.after.as_ref()));
            let (counter, prefix) = (request.id.counter, wanted.prefix.escape_ascii());
            format!(
                "request {counter}, {partition}, epoch {}{after}, prefix \"{prefix}\", limit {}",
                of.epoch, wanted.limit
            )
        }
        Body::Scan(ScanMessage::Reply(id, reply)) => {
            let reply = match reply {
                RowsReply::Rows(epoch, page) => {
                    format!("epoch {epoch}, rows {}", keys(page.rows.iter().map(|(key, _)| &key[..])))
                }
                RowsReply::Refused(epoch) => format!("refused in epoch {epoch}"),
                RowsReply::Behind => "the replica's epoch is older".to_owned(),
                RowsReply::Elsewhere => "not a serving member".to_owned(),
            };
            format!("request {}, {reply}", id.counter)
        }
        other => describe_fields(other),
    }
}

fn place(PartitionRef { group, id: partition }: PartitionRef) -> String {
    format!("group {group}, partition {partition}")
}

fn position(pull: &Pull) -> String {
    format!("{}, epoch {}{}", place(pull.partition), pull.epoch, after(pull.after.as_ref()))
}

fn after(key: Option<&Key>) -> String {
    key.map_or_default(|key| format!(", after {}", key.bytes().escape_ascii()))
}

fn keys<'a>(keys: impl Iterator<Item = &'a [u8]>) -> String {
    let names: Vec<String> = keys.map(|key| format!("\"{}\"", key.escape_ascii())).collect();
    format!("[{}]", names.join(", "))
}
