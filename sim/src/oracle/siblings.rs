//! No value of a `siblings` key goes before somebody who had seen it writes again; and then it goes for good.
//!
//! This oracle reads no contexts, since those are what may be wrong. Each put of such a key has a value of its own, so the
//! values that a client was given tell which puts it has seen. A put whose value is not there in the end must have been
//! seen by some other write, or have been there when a deletion looked for what there was to delete.

use super::property::{Judgement, Property, broken, node_name, show};
use crate::digest::value_hash;
use crate::history::{Ending, OpRecord};
use bytes::Bytes;
use quorate_core::types::version::{Content, Record, Sibling, Version};
use quorate_traces::Do;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Operations by their places in the table.
type Ops = BTreeSet<u32>;

/// What clients and writes have truly seen.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Siblings {
    /// For each key whose put a value is.
    putters: BTreeMap<(u32, u64), u32>,
    /// For each client and key the puts that it last saw the values of.
    known: BTreeMap<(u32, u32), Ops>,
    /// For each write the puts that its client had seen and said so.
    saw: BTreeMap<u32, Ops>,
    /// For each deletion by somebody who had seen nothing: all puts that there may have been to delete.
    swept: BTreeMap<u32, Ops>,
}

impl Siblings {
    /// A client begins an operation; it `presents` what it has seen, or not.
    pub(crate) fn began(&mut self, op: u32, record: &OpRecord, presents: bool) {
        if let (Do::Put, Some(value)) = (record.what, &record.value) {
            self.putters.insert((record.key, value_hash(value)), op);
        }
        if record.what != Do::Get {
            let known = self.known.get(&(record.client, record.key)).filter(|_| presents);
            self.saw.insert(op, known.cloned().unwrap_or_default());
        }
    }

    /// A version was chosen for a write of a key. True if it stands for any put that there was, as far as is known here.
    pub(crate) fn chose(&mut self, op: u32, key: u32, what: Option<Do>) -> bool {
        let is_blind = self.saw.get(&op).is_none_or(Ops::is_empty);
        let sweeps = what == Some(Do::Expire) || what == Some(Do::Delete) && is_blind;
        if sweeps {
            let of_key: Ops = self.puts(key).collect();
            self.swept.entry(op).or_default().extend(of_key);
        }
        sweeps
    }

    /// All puts of a key so far.
    pub(crate) fn puts(&self, key: u32) -> impl Iterator<Item = u32> + '_ {
        self.putters.range((key, 0)..=(key, u64::MAX)).map(|(_, put)| *put)
    }

    /// Whose put a value of a key is.
    pub(crate) fn putter(&self, key: u32, value: &[u8]) -> Option<u32> {
        self.putters.get(&(key, value_hash(value))).copied()
    }

    /// An operation ended, with these values if it read some.
    pub(crate) fn ended(&mut self, op: u32, record: &OpRecord, values: &[Bytes]) {
        if record.ending != Ending::Ok {
            return;
        }
        let seen = match record.what {
            Do::Get => values.iter().filter_map(|value| self.putter(record.key, value)).collect(),
            // It found nothing that could end, and was told of nothing.
            Do::Expire if !self.swept.contains_key(&op) => Ops::new(),
            Do::Put | Do::Delete | Do::Expire | Do::Swap => {
                let mut seen = self.saw.get(&op).cloned().unwrap_or_default();
                seen.insert(op);
                seen
            }
        };
        self.known.insert((record.client, record.key), seen);
    }

    /// The end of a key: `survivors` are the acknowledged writes that must have survived, `versions_of` all versions that
    /// were chosen for an operation; `may_have_ended` says whether its value may be gone by itself.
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
                        "{version} was acknowledged, and nobody who had seen it wrote again; yet in the end {name} holds {held}"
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
                            format!("{old} was replaced by {version}, which was acknowledged, but {name} has it still");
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
            Some(quorate_core::types::version::Siblings::mint(held, &put).expect("numbers rise").record)
        };
        sequences.iter().fold(None, mint).expect("there is one").into()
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
