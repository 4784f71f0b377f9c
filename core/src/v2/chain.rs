//! The released chain messages, which also carry those of scans, GC and streams.
//!
//! Such a message travels as the value of an `Answer`, and a scan's request as the attempt of an `Order`, in every keyspace
//! mode. The slot of the request id names the protocol; chain requests use slot 0.

use super::attempt::{Envelope, placeholder_key};
use super::mirror::mirror;
use super::update::Update;
use crate::io::message::gc::GcMessage;
use crate::io::message::kind::kinds;
use crate::io::message::scan::{RowsRequest, ScanMessage};
use crate::io::message::stream::StreamMessage;
use crate::io::message::{self as new, Body, ChainId, JoinBase, ObservedValue};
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

/// A chain replication message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainMessage {
    /// Asks the head to execute a write at most once.
    Order {
        /// The chain.
        of: ChainId,
        /// The deduplication ID. Retries use the same one.
        once: RequestId,
        /// The client's own request ID, if it supplied one.
        named: Option<NamedRequest>,
        /// The time remaining until the request's deadline.
        within: Duration,
        /// The key.
        key: Key,
        /// The write to apply.
        attempt: Attempt,
    },
    /// Asks a serving member for the current value of a key.
    Read {
        /// The chain.
        of: ChainId,
        /// The request ID.
        request: RequestId,
        /// The key.
        key: Key,
    },
    /// The reply to `Order` or `Read`.
    Answer {
        /// The ID of the request being answered.
        request: RequestId,
        /// The outcome.
        answer: ChainAnswer,
    },
    /// Passes the next update to the successor.
    Append {
        /// The chain.
        of: ChainId,
        /// The write to apply.
        update: Update,
    },
    /// Reports that all members hold every update up to `up_to`.
    Committed {
        /// The chain.
        of: ChainId,
        /// The sequence number of the last such update.
        up_to: u64,
    },
    /// Reports that the sender has every update up to `up_to`, and asks for the following ones.
    Ready {
        /// The chain.
        of: ChainId,
        /// The sequence number of the last such update.
        up_to: u64,
        /// The sequence number up to which the updates are durable on the sender.
        stored: u64,
    },
    /// Asks whether this epoch of the chain is still current.
    Confirm {
        /// The chain.
        of: ChainId,
        /// The sequence number of the sender's confirmation round.
        round: u64,
    },
    /// Confirms that the sender knows of no later epoch.
    Confirmed {
        /// The chain.
        of: ChainId,
        /// Echoed from the request.
        round: u64,
    },
    /// Asks to rejoin the chain.
    Knock {
        /// The chain of which the sender is an excluded replica.
        of: ChainId,
    },
    /// Requests the rows written while the sender was excluded.
    Fetch {
        /// The chain.
        of: ChainId,
        /// Only rows written after this sequence number are requested.
        above: u64,
        /// Only keys after this one are requested.
        after: Option<Key>,
    },
    /// One page of rows, in reply to `Fetch`.
    Rows {
        /// The chain.
        of: ChainId,
        /// Echoed from the request.
        after: Option<Key>,
        /// The keys and their records.
        rows: Vec<(Key, Record)>,
        /// The key after which to resume, if more rows may follow.
        resume: Option<Key>,
        /// The point from which the joining member takes updates.
        base: JoinBase,
    },
    /// Reports the latest epoch that the sender knows, and shows that the sender is alive.
    Behind {
        /// The chain, with the sender's epoch.
        of: ChainId,
    },
}

mirror! {
    enum ChainMessage = new::ChainMessage {
        Order { of, once, named, within, key, attempt: Box }
            => Order { of, request_id: once, named, within, key, write: attempt },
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
    from_released {
        Old::Read { of, request, key } => New::Read { of, request, key, is_for_metadata: false },
    }
    to_released {
        New::Read { of, request, key, .. } => Old::Read { of, request, key },
    }
}

kinds! {
    /// Kinds of [`ChainMessage`].
    ChainKind of ChainMessage
    144 Order "Order" Data,
    145 Read "ChainRead" Data,
    146 Answer "ChainAnswer" Data,
    147 Append "AppendUpdate" Data,
    148 Committed "Committed" Data,
    149 Ready "Ready" Data,
    150 Confirm "Confirm" Data,
    151 Confirmed "Confirmed" Data,
    152 Knock "Knock" Data background,
    153 Fetch "FetchRows" Data,
    154 Rows "Rows" Data,
    155 Behind "Behind" Data,
}

impl ChainMessage {
    /// Returns whether the message shows that its sender receives messages. Other messages may come from a node that
    /// can send but not receive.
    pub fn proves_sender_receives(&self) -> bool {
        match self {
            Self::Answer { .. }
            | Self::Committed { .. }
            | Self::Ready { .. }
            | Self::Confirmed { .. }
            | Self::Rows { .. }
            | Self::Behind { .. } => true,
            Self::Order { .. }
            | Self::Read { .. }
            | Self::Append { .. }
            | Self::Confirm { .. }
            | Self::Knock { .. }
            | Self::Fetch { .. } => false,
        }
    }

    /// Returns the chain that the message belongs to, or `None` for an `Answer`, which belongs to a request.
    pub fn of(&self) -> Option<ChainId> {
        match self {
            Self::Answer { .. } => None,
            Self::Order { of, .. }
            | Self::Read { of, .. }
            | Self::Append { of, .. }
            | Self::Committed { of, .. }
            | Self::Ready { of, .. }
            | Self::Confirm { of, .. }
            | Self::Confirmed { of, .. }
            | Self::Knock { of }
            | Self::Fetch { of, .. }
            | Self::Rows { of, .. }
            | Self::Behind { of } => Some(*of),
        }
    }
}

/// The outcome of a chain request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainAnswer {
    /// The write was applied.
    Done {
        /// The version of the write.
        version: Version,
        /// The previous value, if the head read it. It is not available when a retry is answered later.
        before: Option<ObservedValue>,
    },
    /// The write's condition did not hold, so nothing was changed.
    Unmet {
        /// The current value, if it is still known.
        held: Option<ObservedValue>,
    },
    /// The result of a read.
    Found {
        /// The version of the key.
        version: Version,
        /// The value, if there is one.
        value: Option<Bytes>,
    },
    /// Nothing was done; the request must go to another node.
    Elsewhere,
    /// The outcome is indeterminate: the write may have been applied.
    Unknown,
}

mirror! {
    enum ChainAnswer = new::ChainAnswer {
        Done { version, before },
        Unmet { held },
        Elsewhere,
        Unknown,
    }
    from_released {
        Old::Found { version, value } => found(version, value),
    }
    to_released {
        New::Found { version, value } => Old::Found { version, value },
        // The answer of earlier releases in these cases. Its frame has fields that tell them apart.
        New::IdReused | New::ClientEvicted | New::ResultForgotten => Old::Unknown,
        New::Expiring(observation) => answer(Envelope::Transaction.marker(), &observation),
    }
}

fn found(version: Version, value: Option<Bytes>) -> new::ChainAnswer {
    let sealed = value.as_ref().filter(|_| version == Envelope::Transaction.marker());
    let observation = sealed.and_then(|sealed| Observation::decode(sealed));
    observation.map_or(new::ChainAnswer::Found { version, value }, new::ChainAnswer::Expiring)
}

fn answer(version: Version, payload: &impl Serialize) -> ChainAnswer {
    ChainAnswer::Found { version, value: Some(codec::encode(payload)) }
}

impl ChainMessage {
    pub(crate) fn of_scan(message: &ScanMessage) -> Self {
        let in_slot = |id: &RequestId| RequestId { slot: SCAN_SLOT, ..*id };
        match message {
            ScanMessage::Request(RowsRequest { id, of, within, selection }) => {
                let (key, attempt) = (placeholder_key(), Envelope::Scan.seal(selection));
                Self::Order { of: *of, once: in_slot(id), named: None, within: *within, key, attempt }
            }
            ScanMessage::Reply(id, reply) => {
                Self::Answer { request: in_slot(id), answer: answer(Envelope::Scan.marker(), reply) }
            }
            ScanMessage::Abandoned(id) => Self::Answer { request: in_slot(id), answer: ChainAnswer::Elsewhere },
        }
    }

    pub(crate) fn of_gc(message: &GcMessage) -> Self {
        Self::answer_in_slot(GC_SLOT, message)
    }

    pub(crate) fn of_stream(message: &StreamMessage) -> Self {
        Self::answer_in_slot(STREAM_SLOT, message)
    }

    pub(super) fn answer_in_slot(slot: u32, payload: &impl Serialize) -> Self {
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
            Self::Order { of, once, within, attempt, .. } if once.slot == SCAN_SLOT => {
                let selection = Envelope::Scan.open(attempt)?;
                Some(Body::Scan(ScanMessage::Request(RowsRequest {
                    id: scan_id(once),
                    of: *of,
                    within: *within,
                    selection,
                })))
            }
            Self::Answer { request, answer: ChainAnswer::Elsewhere } if request.slot == SCAN_SLOT => {
                Some(Body::Scan(ScanMessage::Abandoned(scan_id(request))))
            }
            Self::Answer { request, answer: ChainAnswer::Found { value: Some(payload), .. } } => match request.slot {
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
