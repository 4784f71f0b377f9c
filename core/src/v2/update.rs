//! The released chain update.
//!
//! It has no field for a TTL. In an update that writes one, `is_met` is false although there is content, which version 1
//! never produces, and the content is the encoded record.
//!
//! It has none for a request's hash either. In the stored form, that is a further value of `is_met`.

use crate::types::chain_update::{self as new, Forgotten, RequestHash};
use crate::types::dedup::{ClientChanges, Clients, Verdict};
use crate::types::id::{Epoch, Key, NamedRequest, NodeId, RequestId};
use crate::types::version::{Actor, Content, Expiry, Hlc, Record, Version, VersionedValue};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// One update of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// The update's sequence number and the head that assigned it.
    pub version: Version,
    /// The coordinator's id for the request that produced the update.
    pub once: RequestId,
    /// The client's id for the request, if it has one.
    pub named: Option<NamedRequest>,
    /// The key.
    pub key: Key,
    /// The key's new content. `None` if the condition failed, and in a stub.
    pub content: Option<Content>,
    /// Whether the request's condition held.
    pub is_met: bool,
}

impl Update {
    /// Returns the update's sequence number, starting at 1.
    pub fn sequence(&self) -> u64 {
        self.version.hlc.as_ticks()
    }

    /// Returns the version of the update with a given sequence number.
    pub fn version_at(sequence: u64, actor: Actor, epoch: Epoch) -> Version {
        new::Update::version_at(sequence, actor, epoch)
    }

    /// Returns the record that the update writes to the data rows, if any.
    pub fn record(&self) -> Option<Record> {
        match self.content.clone()? {
            Content::Value(encoded) if self.is_envelope() => Record::decode(encoded),
            content => Some(Record::versioned(self.version, content)),
        }
    }

    /// Returns whether the update writes, or did before it became a stub.
    pub const fn is_applied(&self) -> bool {
        self.is_met || self.content.is_some()
    }

    /// Returns whether the update writes a value with a TTL.
    const fn is_envelope(&self) -> bool {
        !self.is_met && self.content.is_some()
    }

    /// Returns the size of the key and value in bytes.
    pub fn bytes(&self) -> usize {
        self.key.bytes().len() + self.content.as_ref().map_or(0, Content::len)
    }

    /// Converts the update into its stub.
    #[must_use]
    pub fn into_stub(self) -> Self {
        Self { content: None, is_met: self.is_applied(), ..self }
    }

    /// Encodes it as a row value.
    pub fn encode(&self) -> Bytes {
        crate::types::codec::encode(self)
    }

    /// Decodes a row value. Returns `None` if the bytes are not a valid update.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

impl From<Update> for new::Update {
    fn from(update: Update) -> Self {
        let opened = match update.is_envelope().then(|| update.record()).flatten() {
            Some(Record::Stamped(VersionedValue { version, content, expiry: Some(expiry) }))
                if version == update.version =>
            {
                Some((content, *expiry))
            }
            _ => None,
        };
        let Update { version, once, named, key, content, is_met } = update;
        let plain = Self { version, request_id: once, named, request_hash: None, key, content, expiry: None, is_met };
        match opened {
            Some((content, expiry)) => plain.writing(content, Some(expiry)),
            None => plain,
        }
    }
}

impl From<new::Update> for Update {
    fn from(update: new::Update) -> Self {
        let sealed = update.expiry.is_some().then(|| update.record()).flatten();
        let new::Update { version, request_id, named, key, content, is_met, .. } = update;
        let plain = Self { version, once: request_id, named, key, content, is_met };
        match sealed {
            Some(record) => Self { content: Some(Content::Value(record.encode())), is_met: false, ..plain },
            None => plain,
        }
    }
}

/// An update in JSON.
#[derive(Serialize, Deserialize)]
struct NamedFields {
    #[serde(flatten)]
    released: Update,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request_hash: Option<RequestHash>,
}

/// The last field of an update in postcard. The first two variants read as [`Update::is_met`].
#[derive(Serialize, Deserialize)]
enum Evaluation {
    Unmet,
    Met,
    Hashed { is_met: bool, hash: RequestHash },
}

impl Serialize for new::Update {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (released, request_hash) = (Update::from(self.clone()), self.request_hash);
        match request_hash {
            None => released.serialize(to),
            Some(_) if to.is_human_readable() => NamedFields { released, request_hash }.serialize(to),
            Some(hash) => {
                let Update { version, once, named, key, content, is_met } = released;
                (version, once, named, key, content, Evaluation::Hashed { is_met, hash }).serialize(to)
            }
        }
    }
}

impl<'de> Deserialize<'de> for new::Update {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            let NamedFields { released, request_hash } = NamedFields::deserialize(from)?;
            return Ok(Self { request_hash, ..released.into() });
        }
        let (version, once, named, key, content, evaluation) = Deserialize::deserialize(from)?;
        let (is_met, request_hash) = match evaluation {
            Evaluation::Unmet => (false, None),
            Evaluation::Met => (true, None),
            Evaluation::Hashed { is_met, hash } => (is_met, Some(hash)),
        };
        Ok(Self { request_hash, ..Update { version, once, named, key, content, is_met }.into() })
    }
}

impl new::Update {
    /// Encodes it as a row value.
    pub fn encode(&self) -> Bytes {
        match self.request_hash {
            Some(_) => crate::types::codec::encode(self),
            // Encoding makes two passes, and this converts only once.
            None => Update::from(self.clone()).encode(),
        }
    }

    /// Returns the size of the key and the stored value in bytes.
    pub fn bytes(&self) -> usize {
        let sealed = self.expiry.is_some().then(|| self.record()).flatten();
        let value = sealed.map(|record| record.encoded_bytes()).or(self.content.as_ref().map(Content::len));
        self.key.bytes().len() + value.unwrap_or(0)
    }
}

/// The setter of a chain value's expiry time is stored in the timestamp that orders the TTL changes of one version. A
/// chain does not need that, because each of its TTL changes is a new version.
impl Expiry {
    /// Returns the expiry that a chain head sets.
    pub(crate) fn set_by(head: NodeId, expires_at: Hlc) -> Self {
        Self { said: Hlc::from_ticks(u64::from(head.0)).expect("a node id has 32 bits"), ends: Some(expires_at) }
    }

    /// Returns whether this chain head set the expiry time.
    pub(crate) fn was_set_by(self, head: NodeId) -> bool {
        self.said.as_ticks() == u64::from(head.0)
    }
}

impl Verdict {
    /// Returns the result of an update.
    pub const fn of(update: &Update) -> Self {
        Self { version: update.version, is_met: update.is_applied() }
    }
}

impl Clients {
    /// Returns the changes to the table that applying these updates would cause.
    pub fn changes_for<'a>(
        &self,
        updates: impl Iterator<Item = &'a Update>,
        forgotten: &mut Forgotten,
    ) -> ClientChanges {
        let updates: Vec<new::Update> = updates.cloned().map(Into::into).collect();
        self.plan_changes(updates.iter(), forgotten, &crate::types::limits::Limits::default())
    }
}
