//! Chain updates in rows and frames.
//!
//! The stored form has no field for a TTL. In an update that writes one, `is_met` is false although there is content,
//! which version 1 never produces, and the content is the encoded record.
//!
//! It has none for a request's hash either. In postcard, that is a further value of `is_met`.

use crate::types::chain_update::{RequestHash, Update};
use crate::types::codec;
use crate::types::id::{Key, NamedRequest, NodeId, RequestId};
use crate::types::version::{Content, Expiry, Hlc, Record, Version, VersionedValue};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// See [`Update`].
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredUpdate {
    version: Version,
    once: RequestId,
    named: Option<NamedRequest>,
    key: Key,
    content: Option<Content>,
    is_met: bool,
}

impl From<StoredUpdate> for Update {
    fn from(update: StoredUpdate) -> Self {
        let sealed = match &update.content {
            Some(Content::Value(encoded)) if !update.is_met => Record::decode(encoded.clone()),
            Some(_) | None => None,
        };
        let opened = match sealed {
            Some(Record::Stamped(VersionedValue { version, content, expiry: Some(expiry) }))
                if version == update.version =>
            {
                Some((content, *expiry))
            }
            _ => None,
        };
        let StoredUpdate { version, once, named, key, content, is_met } = update;
        let plain = Self { version, request_id: once, named, request_hash: None, key, content, expiry: None, is_met };
        match opened {
            Some((content, expiry)) => plain.writing(content, Some(expiry)),
            None => plain,
        }
    }
}

impl From<Update> for StoredUpdate {
    fn from(update: Update) -> Self {
        let sealed = update.expiry.is_some().then(|| update.record()).flatten();
        let Update { version, request_id, named, key, content, is_met, .. } = update;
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
    plain: StoredUpdate,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request_hash: Option<RequestHash>,
}

/// The last field of an update in postcard. The first two variants read as the flag `is_met`.
#[derive(Serialize, Deserialize)]
enum Evaluation {
    Unmet,
    Met,
    Hashed { is_met: bool, hash: RequestHash },
}

impl Serialize for Update {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (plain, request_hash) = (StoredUpdate::from(self.clone()), self.request_hash);
        match request_hash {
            None => plain.serialize(to),
            Some(_) if to.is_human_readable() => NamedFields { plain, request_hash }.serialize(to),
            Some(hash) => {
                let StoredUpdate { version, once, named, key, content, is_met } = plain;
                (version, once, named, key, content, Evaluation::Hashed { is_met, hash }).serialize(to)
            }
        }
    }
}

impl<'de> Deserialize<'de> for Update {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            let NamedFields { plain, request_hash } = NamedFields::deserialize(from)?;
            return Ok(Self { request_hash, ..plain.into() });
        }
        let (version, once, named, key, content, evaluation) = Deserialize::deserialize(from)?;
        let (is_met, request_hash) = match evaluation {
            Evaluation::Unmet => (false, None),
            Evaluation::Met => (true, None),
            Evaluation::Hashed { is_met, hash } => (is_met, Some(hash)),
        };
        Ok(Self { request_hash, ..StoredUpdate { version, once, named, key, content, is_met }.into() })
    }
}

impl Update {
    /// Encodes it as a row value.
    pub fn encode(&self) -> Bytes {
        match self.request_hash {
            Some(_) => codec::encode(self),
            // Encoding makes two passes, and this converts only once.
            None => codec::encode(&StoredUpdate::from(self.clone())),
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
