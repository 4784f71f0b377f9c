//! Sibling oracle: a value of a `siblings` key disappears only when a write that saw it replaces it, and then never
//! returns.
//!
//! The oracle does not use causal contexts, since they are what is being tested. Each put to such a key has a unique
//! value, so the values that a client received show which puts it has seen. If a put's value is absent at the end,
//! another write must have seen it, or it must have existed when a delete without a context read the key.

use crate::digest::value_hash;
use crate::history::{Ending, OpRecord};
use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check, node_id_at};
use bytes::Bytes;
use quorate_core::types::version::{Content, Record, Sibling, Version};
use quorate_traces::OpKind;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A set of operations, as indexes into the operation table.
type Ops = BTreeSet<u32>;

/// Tracks which puts each client and each write has actually seen.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SiblingOracle {
    /// The put that wrote each value, by key and value hash.
    puts_by_value: BTreeMap<(u32, u64), u32>,
    /// For each client and key, the puts whose values the client last saw.
    seen_by_client: BTreeMap<(u32, u32), Ops>,
    /// For each write, the puts covered by the context that its client sent.
    seen_by_write: BTreeMap<u32, Ops>,
    /// For each delete without a context and each TTL change, all puts that it may have replaced.
    blindly_replaced: BTreeMap<u32, Ops>,
}

impl SiblingOracle {
    /// Records the start of an operation. `has_context` is true if the client sent a causal context.
    pub(crate) fn on_op_started(&mut self, op: u32, record: &OpRecord, has_context: bool) {
        if let (OpKind::Put, Some(value)) = (record.what, &record.value) {
            self.puts_by_value.insert((record.key, value_hash(value)), op);
        }
        if record.what != OpKind::Get {
            let known = self.seen_by_client.get(&(record.client, record.key)).filter(|_| has_context);
            self.seen_by_write.insert(op, known.cloned().unwrap_or_default());
        }
    }

    /// Records that a version was assigned to a write. Returns `true` if the write may replace any earlier put of the
    /// key.
    pub(crate) fn on_version_assigned(&mut self, op: u32, key: u32, what: Option<OpKind>) -> bool {
        let is_blind = self.seen_by_write.get(&op).is_none_or(Ops::is_empty);
        let replaces_all = what == Some(OpKind::Expire) || what == Some(OpKind::Delete) && is_blind;
        if replaces_all {
            let of_key: Ops = self.puts(key).collect();
            self.blindly_replaced.entry(op).or_default().extend(of_key);
        }
        replaces_all
    }

    /// Returns all puts to `key` so far.
    pub(crate) fn puts(&self, key: u32) -> impl Iterator<Item = u32> + '_ {
        self.puts_by_value.range((key, 0)..=(key, u64::MAX)).map(|(_, put)| *put)
    }

    /// Returns the put that wrote `value` to `key`.
    pub(crate) fn put_of_value(&self, key: u32, value: &[u8]) -> Option<u32> {
        self.puts_by_value.get(&(key, value_hash(value))).copied()
    }

    /// Returns whether a write that has started may replace the value of `put`.
    pub(in crate::oracle) fn is_superseded(&self, put: u32) -> bool {
        self.seen_by_write.iter().chain(&self.blindly_replaced).any(|(by, seen)| *by != put && seen.contains(&put))
    }

    /// Returns the writes whose clients had seen the value of `put`.
    pub(in crate::oracle) fn writes_that_saw(&self, put: u32) -> impl Iterator<Item = u32> + '_ {
        self.seen_by_write.iter().filter(move |(by, seen)| **by != put && seen.contains(&put)).map(|(by, _)| *by)
    }

    /// Returns the deletes without a context, and the TTL changes, that may have found the value of `put`.
    pub(in crate::oracle) fn blind_writes_over(&self, put: u32) -> impl Iterator<Item = u32> + '_ {
        self.blindly_replaced.iter().filter(move |(_, found)| found.contains(&put)).map(|(by, _)| *by)
    }

    /// Records the end of an operation, with the values that it read, if any.
    pub(crate) fn on_op_ended(&mut self, op: u32, record: &OpRecord, values: &[Bytes]) {
        if record.ending != Ending::Ok {
            return;
        }
        let seen = match record.what {
            OpKind::Get => values.iter().filter_map(|value| self.put_of_value(record.key, value)).collect(),
            // The TTL change found no value to update, so the client received no context.
            OpKind::Expire if !self.blindly_replaced.contains_key(&op) => Ops::new(),
            OpKind::Put | OpKind::Delete | OpKind::Expire | OpKind::Swap => {
                let mut seen = self.seen_by_write.get(&op).cloned().unwrap_or_default();
                seen.insert(op);
                seen
            }
        };
        self.seen_by_client.insert((record.client, record.key), seen);
    }

    /// Checks the final records of a key. `survivors` are the acknowledged writes that must have survived,
    /// `versions_of` returns all versions assigned to an operation, and `may_have_expired` returns whether its value
    /// may have expired.
    pub(crate) fn check_final_state<V: Iterator<Item = Version>>(
        &self,
        held: &[(usize, Option<&Record>)],
        survivors: impl Iterator<Item = (u32, Version)>,
        versions_of: impl Fn(u32) -> V,
        may_have_expired: impl Fn(u32) -> bool,
    ) -> (CheckResult, Option<u32>) {
        for (op, version) in survivors {
            let is_put = self.puts_by_value.values().any(|&put| put == op);
            for &(node, record) in held {
                let values = values_of(record);
                let is_present = |version: Version| values.iter().any(|value| value.version == version);
                if is_put && !is_present(version) && !self.is_superseded(op) && !may_have_expired(op) {
                    let (name, version, held) = (node_id_at(node), describe_versions(version), describe_values(values));
                    let message = format!(
                        "{version} was acknowledged and no later write saw it, but at the end of the run {name} \
                         holds {held}"
                    );
                    return (fail_check(Property::NoLostAck, message), Some(op));
                }
                let replaced = self.seen_by_write.get(&op).into_iter().flatten().filter(|&&put| put != op);
                for &put in replaced {
                    let mut versions = versions_of(put);
                    if let (Some(old), None) = (versions.next(), versions.next())
                        && is_present(old)
                    {
                        let (name, old, version) =
                            (node_id_at(node), describe_versions(old), describe_versions(version));
                        let message =
                            format!("{old} was replaced by the acknowledged {version}, but {name} still holds it");
                        return (fail_check(Property::NoLostAck, message), Some(op));
                    }
                }
            }
        }
        (Ok(()), None)
    }
}

fn describe_values(values: &[Sibling]) -> String {
    let texts: Vec<String> = values.iter().map(|one| format!("{:?}", Content::Value(one.value.clone()))).collect();
    if texts.is_empty() { "nothing".to_owned() } else { texts.join(" and ") }
}

fn values_of(record: Option<&Record>) -> &[Sibling] {
    match record {
        Some(Record::Siblings(siblings)) => siblings.values(),
        Some(Record::Stamped(_)) | None => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::NodeId;
    use quorate_core::types::version::{Actor, Dot, Hlc, Put, Summary};

    fn record(op: u32, client: u32, what: OpKind, value: Option<&'static str>) -> OpRecord {
        OpRecord {
            op,
            client,
            key: 0,
            what,
            value: value.map(|text| Bytes::from_static(text.as_bytes())),
            invoke: 0,
            ret: Some(1),
            ending: Ending::Ok,
            version: None,
            via: NodeId(1),
            acks: 2,
            hints: 0,
            expected: None,
            found: None,
        }
    }
    fn version(sequence: u64) -> Version {
        let actor = Actor { node: NodeId(1), ..Actor::default() };
        Version { hlc: Hlc::from_ticks(sequence).unwrap(), dot: Dot { actor, sequence } }
    }
    fn record_with(sequences: &[u64]) -> Record {
        let add_sibling = |held, &sequence: &u64| {
            let content = Content::Value(Bytes::from(sequence.to_string()));
            let put = Put {
                version: version(sequence),
                content,
                ends: None,
                seen: Summary::ABSENT,
                values_max: 9,
                bytes_max: 999,
                is_alone: false,
            };
            Some(
                quorate_core::types::version::Siblings::apply_put(held, &put)
                    .expect("the sequence numbers increase")
                    .record,
            )
        };
        sequences.iter().fold(None, add_sibling).expect("there is at least one sequence number").into()
    }

    #[test]
    fn sibling_is_replaced_only_by_a_write_that_saw_it() {
        for has_context in [false, true] {
            let mut siblings = SiblingOracle::default();
            let (put, read) = (record(1, 1, OpKind::Put, Some("a")), record(2, 2, OpKind::Get, Some("a")));
            siblings.on_op_started(1, &put, false);
            siblings.on_op_ended(1, &put, &[]);
            siblings.on_op_ended(2, &read, &[Bytes::from_static(b"a")]);
            let next = record(3, 2, OpKind::Put, Some("b"));
            siblings.on_op_started(3, &next, has_context);
            siblings.on_op_ended(3, &next, &[]);
            let passes = |held: &[u64]| {
                let record = record_with(held);
                let survivors = [(1, version(1)), (3, version(3))].into_iter();
                let versions_of = |op: u32| std::iter::once(version(op.into()));
                siblings.check_final_state(&[(0, Some(&record))], survivors, versions_of, |_| false).0.is_ok()
            };
            assert_eq!((passes(&[1, 3]), passes(&[3])), (!has_context, has_context));
            assert!(!passes(&[1]));
        }
    }
}
