//! Sibling oracle: a value of a `siblings` key disappears only when a write that saw it replaces it, and then never
//! returns.
//!
//! The oracle does not use causal contexts, since they are what is being tested. Each put to such a key has a unique
//! value, so the values that a client received show which puts it has seen. If a put's value is absent at the end,
//! another write must have seen it, or it must have existed when a delete without a context read the key.

use super::property::{Judgement, Property, broken, node_name, show};
use crate::digest::value_hash;
use crate::history::{Ending, OpRecord};
use bytes::Bytes;
use quorate_core::types::version::{Content, Record, Sibling, Version};
use quorate_traces::Do;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A set of operations, as indexes into the operation table.
type Ops = BTreeSet<u32>;

/// Tracks which puts each client and each write has actually seen.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Siblings {
    /// The put that wrote each value, by key and value hash.
    putters: BTreeMap<(u32, u64), u32>,
    /// For each client and key, the puts whose values the client last saw.
    known: BTreeMap<(u32, u32), Ops>,
    /// For each write, the puts covered by the context that its client sent.
    saw: BTreeMap<u32, Ops>,
    /// For each delete without a context and each TTL change, all puts that it may have replaced.
    swept: BTreeMap<u32, Ops>,
}

impl Siblings {
    /// Records the start of an operation. `has_context` is true if the client sent a causal context.
    pub(crate) fn began(&mut self, op: u32, record: &OpRecord, presents: bool) {
        if let (Do::Put, Some(value)) = (record.what, &record.value) {
            self.putters.insert((record.key, value_hash(value)), op);
        }
        if record.what != Do::Get {
            let known = self.known.get(&(record.client, record.key)).filter(|_| presents);
            self.saw.insert(op, known.cloned().unwrap_or_default());
        }
    }

    /// Records that a version was assigned to a write. Returns `true` if the write may replace any earlier put of the
    /// key.
    pub(crate) fn chose(&mut self, op: u32, key: u32, what: Option<Do>) -> bool {
        let is_blind = self.saw.get(&op).is_none_or(Ops::is_empty);
        let sweeps = what == Some(Do::Expire) || what == Some(Do::Delete) && is_blind;
        if sweeps {
            let of_key: Ops = self.puts(key).collect();
            self.swept.entry(op).or_default().extend(of_key);
        }
        sweeps
    }

    /// Returns all puts to `key` so far.
    pub(crate) fn puts(&self, key: u32) -> impl Iterator<Item = u32> + '_ {
        self.putters.range((key, 0)..=(key, u64::MAX)).map(|(_, put)| *put)
    }

    /// Returns the put that wrote `value` to `key`.
    pub(crate) fn putter(&self, key: u32, value: &[u8]) -> Option<u32> {
        self.putters.get(&(key, value_hash(value))).copied()
    }

    /// Records the end of an operation, with the values that it read, if any.
    pub(crate) fn ended(&mut self, op: u32, record: &OpRecord, values: &[Bytes]) {
        if record.ending != Ending::Ok {
            return;
        }
        let seen = match record.what {
            Do::Get => values.iter().filter_map(|value| self.putter(record.key, value)).collect(),
            // The TTL change found no value to update, so the client received no context.
            Do::Expire if !self.swept.contains_key(&op) => Ops::new(),
            Do::Put | Do::Delete | Do::Expire | Do::Swap => {
                let mut seen = self.saw.get(&op).cloned().unwrap_or_default();
                seen.insert(op);
                seen
            }
        };
        self.known.insert((record.client, record.key), seen);
    }

    /// Checks the final records of a key. `survivors` are the acknowledged writes that must have survived,
    /// `versions_of` returns all versions assigned to an operation, and `may_have_expired` returns whether its value
    /// may have expired.
    pub(crate) fn settle<V: Iterator<Item = Version>>(
        &self,
        held: &[(usize, Option<&Record>)],
        survivors: impl Iterator<Item = (u32, Version)>,
        versions_of: impl Fn(u32) -> V,
        may_have_ended: impl Fn(u32) -> bool,
    ) -> (Judgement, Option<u32>) {
        let gone = |put: u32| self.saw.iter().chain(&self.swept).any(|(by, seen)| *by != put && seen.contains(&put));
        for (op, version) in survivors {
            let is_put = self.putters.values().any(|&put| put == op);
            for &(node, record) in held {
                let values = values_of(record);
                let stands = |version: Version| values.iter().any(|value| value.version == version);
                if is_put && !stands(version) && !gone(op) && !may_have_ended(op) {
                    let (name, version, held) = (node_name(node), show(version), told(values));
                    let words = format!(
                        "{version} was acknowledged and no later write saw it, but at the end of the run {name} \
                         holds {held}"
                    );
                    return (broken(Property::NoLostAck, words), Some(op));
                }
                let replaced = self.saw.get(&op).into_iter().flatten().filter(|&&put| put != op);
                for &put in replaced {
                    let mut versions = versions_of(put);
                    if let (Some(old), None) = (versions.next(), versions.next())
                        && stands(old)
                    {
                        let (name, old, version) = (node_name(node), show(old), show(version));
                        let words =
                            format!("{old} was replaced by the acknowledged {version}, but {name} still holds it");
                        return (broken(Property::NoLostAck, words), Some(op));
                    }
                }
            }
        }
        (Ok(()), None)
    }
}

fn told(values: &[Sibling]) -> String {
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

    fn record(op: u32, client: u32, what: Do, value: Option<&'static str>) -> OpRecord {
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
    fn holding(sequences: &[u64]) -> Record {
        let mint = |held, &sequence: &u64| {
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
                quorate_core::types::version::Siblings::mint(held, &put).expect("the sequence numbers increase").record,
            )
        };
        sequences.iter().fold(None, mint).expect("there is at least one sequence number").into()
    }

    #[test]
    fn a_value_goes_with_whoever_has_seen_it_and_not_otherwise() {
        for presents in [false, true] {
            let mut siblings = Siblings::default();
            let (put, read) = (record(1, 1, Do::Put, Some("a")), record(2, 2, Do::Get, Some("a")));
            siblings.began(1, &put, false);
            siblings.ended(1, &put, &[]);
            siblings.ended(2, &read, &[Bytes::from_static(b"a")]);
            let next = record(3, 2, Do::Put, Some("b"));
            siblings.began(3, &next, presents);
            siblings.ended(3, &next, &[]);
            let judge = |held: &[u64]| {
                let record = holding(held);
                let survivors = [(1, version(1)), (3, version(3))].into_iter();
                let versions_of = |op: u32| std::iter::once(version(op.into()));
                siblings.settle(&[(0, Some(&record))], survivors, versions_of, |_| false).0.is_ok()
            };
            assert_eq!((judge(&[1, 3]), judge(&[3])), (!presents, presents));
            assert!(!judge(&[1]));
        }
    }
}
