//! The content of chain frames, which also carry the messages of scans, GC and streams.
//!
//! Such a message travels as the value of an `Answer`, and a scan's request as the attempt of an `Order`, in every keyspace
//! mode. The slot of the request id names the protocol; chain requests use slot 0.

use super::attempt::{Envelope, placeholder_key};
use super::mirror::mirror;
use super::update::StoredUpdate;
use crate::io::message::gc::GcMessage;
use crate::io::message::scan::{RowsRequest, ScanMessage};
use crate::io::message::stream::StreamMessage;
use crate::io::message::{
    Body, ChainAnswer, ChainId, ChainKind, ChainMessage, JoinBase, Kind, ObservedValue, ScanKind,
};
use crate::types::chain_update::Attempt;
use crate::types::codec;
use crate::types::id::{Boot, Incarnation, Key, NamedRequest, RequestId};
use crate::types::time::Duration;
use crate::types::transaction::Observation;
use crate::types::version::{Record, Version};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const SCAN_SLOT: u32 = u32::MAX;
const GC_SLOT: u32 = u32::MAX - 1;
const STREAM_SLOT: u32 = u32::MAX - 2;

/// See [`ChainMessage`].
#[derive(Serialize, Deserialize)]
pub(crate) enum ChainFrame {
    Order {
        of: ChainId,
        request_id: RequestId,
        named: Option<NamedRequest>,
        within: Duration,
        key: Key,
        write: Attempt,
    },
    Read {
        of: ChainId,
        request: RequestId,
        key: Key,
    },
    Answer {
        request: RequestId,
        answer: StoredAnswer,
    },
    Append {
        of: ChainId,
        update: StoredUpdate,
    },
    Committed {
        of: ChainId,
        up_to: u64,
    },
    Ready {
        of: ChainId,
        up_to: u64,
        stored: u64,
    },
    Confirm {
        of: ChainId,
        round: u64,
    },
    Confirmed {
        of: ChainId,
        round: u64,
    },
    Knock {
        of: ChainId,
    },
    Fetch {
        of: ChainId,
        above: u64,
        after: Option<Key>,
    },
    Rows {
        of: ChainId,
        after: Option<Key>,
        rows: Vec<(Key, Record)>,
        resume: Option<Key>,
        base: JoinBase,
    },
    Behind {
        of: ChainId,
    },
}

/// See [`ChainAnswer`].
#[derive(Serialize, Deserialize)]
pub(crate) enum StoredAnswer {
    Done { version: Version, before: Option<ObservedValue> },
    Unmet { held: Option<ObservedValue> },
    Found { version: Version, value: Option<Bytes> },
    Elsewhere,
    Unknown,
}

mirror! {
    enum ChainFrame = ChainMessage {
        Order { of, request_id, named, within, key, write: Box },
        Answer { request, answer },
        Append { of, update: Box },
        Committed { of, up_to },
        Ready { of, up_to, stored },
        Confirm { of, round },
        Confirmed { of, round },
        Knock { of },
        Fetch { of, above, after },
        Rows { of, after, rows, resume, base },
        Behind { of },
    }
    from_stored {
        Stored::Read { of, request, key } => ChainMessage::Read { of, request, key, is_for_metadata: false },
    }
    to_stored {
        ChainMessage::Read { of, request, key, .. } => Stored::Read { of, request, key },
    }
}

mirror! {
    enum StoredAnswer = ChainAnswer {
        Done { version, before },
        Unmet { held },
        Elsewhere,
        Unknown,
    }
    from_stored {
        Stored::Found { version, value } => found(version, value),
    }
    to_stored {
        ChainAnswer::Found { version, value } => Stored::Found { version, value },
        // The frame has fields that tell these apart.
        ChainAnswer::IdReused | ChainAnswer::ClientEvicted | ChainAnswer::ResultForgotten => Stored::Unknown,
        ChainAnswer::Expiring(observation) => answer(Envelope::Transaction.marker(), &observation),
    }
}

impl Kind {
    /// Returns the kind that frames and traces give a message of this kind.
    pub const fn in_frames(self) -> Self {
        match self {
            Self::Scan(ScanKind::Request) => Self::Chain(ChainKind::Order),
            Self::Scan(_) | Self::Gc(_) | Self::Stream(_) => Self::Chain(ChainKind::Answer),
            own => own,
        }
    }
}

/// Opens the envelopes in a chain message of a node recording of format 1.
pub fn open_chain_message(message: ChainMessage) -> Body {
    ChainFrame::from(message).into_body()
}

fn found(version: Version, value: Option<Bytes>) -> ChainAnswer {
    let sealed = value.as_ref().filter(|_| version == Envelope::Transaction.marker());
    let observation = sealed.and_then(|sealed| Observation::decode(sealed));
    observation.map_or(ChainAnswer::Found { version, value }, ChainAnswer::Expiring)
}

fn answer(version: Version, payload: &impl Serialize) -> StoredAnswer {
    StoredAnswer::Found { version, value: Some(codec::encode(payload)) }
}

impl ChainFrame {
    pub(crate) fn of_scan(message: &ScanMessage) -> Self {
        let in_slot = |id: &RequestId| RequestId { slot: SCAN_SLOT, ..*id };
        match message {
            ScanMessage::Request(RowsRequest { id, of, within, selection }) => {
                let (key, write) = (placeholder_key(), Envelope::Scan.seal(selection));
                Self::Order { of: *of, request_id: in_slot(id), named: None, within: *within, key, write }
            }
            ScanMessage::Reply(id, reply) => {
                Self::Answer { request: in_slot(id), answer: answer(Envelope::Scan.marker(), reply) }
            }
            ScanMessage::Abandoned(id) => Self::Answer { request: in_slot(id), answer: StoredAnswer::Elsewhere },
        }
    }

    pub(crate) fn of_gc(message: &GcMessage) -> Self {
        Self::answer_in_slot(GC_SLOT, message)
    }

    pub(crate) fn of_stream(message: &StreamMessage) -> Self {
        Self::answer_in_slot(STREAM_SLOT, message)
    }

    fn answer_in_slot(slot: u32, payload: &impl Serialize) -> Self {
        let request = RequestId { incarnation: Incarnation(0), boot: Boot(0), counter: 0, slot };
        Self::Answer { request, answer: answer(Version::ABSENT, payload) }
    }

    /// Returns the message that this one carries, or else itself.
    pub(crate) fn into_body(self) -> Body {
        self.open().unwrap_or_else(|| Body::Chain(self.into()))
    }

    fn open(&self) -> Option<Body> {
        let scan_id = |id: &RequestId| RequestId { slot: 0, ..*id };
        match self {
            Self::Order { of, request_id, within, write, .. } if request_id.slot == SCAN_SLOT => {
                let selection = Envelope::Scan.open(write)?;
                Some(Body::Scan(ScanMessage::Request(RowsRequest {
                    id: scan_id(request_id),
                    of: *of,
                    within: *within,
                    selection,
                })))
            }
            Self::Answer { request, answer: StoredAnswer::Elsewhere } if request.slot == SCAN_SLOT => {
                Some(Body::Scan(ScanMessage::Abandoned(scan_id(request))))
            }
            Self::Answer { request, answer: StoredAnswer::Found { value: Some(payload), .. } } => match request.slot {
                SCAN_SLOT => {
                    Some(Body::Scan(ScanMessage::Reply(scan_id(request), postcard::from_bytes(payload).ok()?)))
                }
                GC_SLOT => postcard::from_bytes(payload).ok().map(Body::Gc),
                STREAM_SLOT => postcard::from_bytes(payload).ok().map(Body::Stream),
                _ => None,
            },
            _ => None,
        }
    }
}
