//! A status document as a node sent it, for `--format json`.
//!
//! Serializing a `StatusDocument` again would add the fields that an older node lacks, and drop those that only a newer
//! node has. So the JSON output is made from the received document. No decision depends on it.

use quorate_server::internal::status::StatusDocument;
use serde_json::{Value, json};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Received(pub(super) Value);

impl Received {
    /// Applies a merge: takes the verdict from `merged`, and each member's details from its own document in `all`.
    pub(super) fn merge(&mut self, merged: &StatusDocument, all: &[&Self]) {
        let mut set = |pointer: &str, value: Value| {
            if let Some(field) = self.0.pointer_mut(pointer) {
                *field = value;
            }
        };
        set("/verdict", json!(merged.verdict));
        set("/summary", json!(merged.summary));
        set("/partitions/failures_tolerated", json!(merged.partitions.failures_tolerated));
        for (at, keyspace) in merged.keyspaces.iter().enumerate() {
            let tolerated = keyspace.availability.map(|availability| availability.failures_tolerated);
            set(&format!("/keyspaces/{at}/availability/failures_tolerated"), json!(tolerated));
        }
        for (at, member) in merged.members.iter().enumerate() {
            let mut entries = all.iter().flat_map(|document| document.list("members"));
            let own = entries.rfind(|entry| entry["name"] == member.name && entry["node"].is_object());
            set(&format!("/members/{at}/node"), own.map_or(Value::Null, |entry| entry["node"].clone()));
        }
    }

    /// Returns the document of `quorate cluster members`.
    pub(super) fn membership(&self) -> Value {
        let mut members = self.list("members").to_vec();
        members.iter_mut().filter_map(Value::as_object_mut).for_each(|member| drop(member.remove("node")));
        json!({
            "schema": "quorate.members/1", "epoch": self.0["epoch"], "members": members,
            "newcomers": self.list("newcomers"),
        })
    }

    /// Returns the log lines, each with the name of the node.
    pub(super) fn events(&self) -> Vec<Value> {
        let mut lines = self.list("log").to_vec();
        for line in lines.iter_mut().filter_map(Value::as_object_mut) {
            line.insert("node".to_owned(), self.0["seen_by"].clone());
        }
        lines
    }

    fn list(&self, key: &str) -> &[Value] {
        self.0[key].as_array().map_or(&[], Vec::as_slice)
    }
}
