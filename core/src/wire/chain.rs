//! Wire codec for chains, scans, GC and streams, which all travel as a [`ChainFrame`].
//!
//! The message follows the meta in its on-disk encoding. What that encoding lacks, such as the fingerprints of a
//! deduplication table, is in the meta, because peers skip unknown fields only there.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::format::META_BYTES_MAX;
use super::frame::Encoded;
use crate::io::message::{Body, ChainAnswer, ChainKind, ChainMessage, Kind, Message};
use crate::stored::chain::ChainFrame;
use crate::types::chain_update::Update;
use crate::types::config::Config;
use crate::types::dedup::{CLIENTS_MAX, RESULTS_MAX};
use crate::types::fingerprint::Fingerprint;
use crate::types::version::Hlc;
use alloc::vec::Vec;
use bytes::Bytes;

/// For each client of a table, one entry for each of its results.
type Fingerprints = Vec<Vec<Fingerprint>>;

const _: () = assert!(
    CLIENTS_MAX * (1 + RESULTS_MAX * size_of::<Fingerprint>()) + 1_024 <= META_BYTES_MAX,
    "the fingerprints of a full table must fit in the meta, beside its head"
);

pub(super) fn encode_chain(outgoing: &Outgoing, message: &ChainMessage) -> Encoded {
    let mut meta = meta::Chain { head: outgoing.head, ..meta::Chain::default() };
    match message {
        ChainMessage::Answer { answer, .. } => {
            meta.is_id_reused = matches!(answer, ChainAnswer::IdReused);
            meta.is_client_evicted = matches!(answer, ChainAnswer::ClientEvicted);
            meta.is_result_forgotten = matches!(answer, ChainAnswer::ResultForgotten);
        }
        ChainMessage::Read { is_for_metadata, .. } => meta.is_for_metadata = *is_for_metadata,
        ChainMessage::Append { update, .. } => {
            meta.request_hash = update.request_hash.map_or_default(|hash| encode_tail(&hash));
        }
        _ => {}
    }

    let mut message = ChainFrame::from(message.clone());
    meta.fingerprints = take_fingerprints(&mut message);
    outgoing.to_frames(&meta, encode_tail(&message))
}

/// Encodes a message of another protocol.
pub(super) fn encode(outgoing: &Outgoing, message: &ChainFrame) -> Encoded {
    outgoing.to_frames(&meta::Chain { head: outgoing.head, ..meta::Chain::default() }, encode_tail(message))
}

/// Removes the fingerprints from a message and returns their encoding, which is empty if there are none.
fn take_fingerprints(message: &mut ChainFrame) -> Bytes {
    let ChainFrame::Rows { base, .. } = message else { return Bytes::new() };
    let all: Fingerprints = base.clients.iter_mut().map(|(_, results)| results.take_fingerprints()).collect();
    if all.iter().flatten().any(|it| *it != Fingerprint::Missing) { encode_tail(&all) } else { Bytes::new() }
}

pub(super) fn decode(kind: ChainKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta, tail): (meta::Chain, _) = payload.read()?;
    let mut message: ChainFrame = decode_tail(&tail, "chain")?;
    if let (ChainFrame::Rows { base, .. }, false) = (&mut message, meta.fingerprints.is_empty()) {
        let all: Fingerprints = decode_tail(&meta.fingerprints, "fingerprints")?;
        base.clients.iter_mut().zip(all).for_each(|((_, results), of_client)| results.set_fingerprints(of_client));
    }

    let mut body = message.into_body();
    if body.kind().in_frames() != Kind::Chain(kind) {
        return Err(malformed("chain", Fault::Unexpected));
    }
    match &mut body {
        Body::Chain(ChainMessage::Answer { answer, .. }) if meta.is_id_reused => *answer = ChainAnswer::IdReused,
        Body::Chain(ChainMessage::Answer { answer, .. }) if meta.is_client_evicted => {
            *answer = ChainAnswer::ClientEvicted;
        }
        Body::Chain(ChainMessage::Answer { answer, .. }) if meta.is_result_forgotten => {
            *answer = ChainAnswer::ResultForgotten;
        }
        Body::Chain(ChainMessage::Read { is_for_metadata, .. }) => *is_for_metadata = meta.is_for_metadata,
        Body::Chain(ChainMessage::Append { update, .. }) => {
            if !meta.request_hash.is_empty() {
                update.request_hash = Some(decode_tail(&meta.request_hash, "request_hash")?);
            }
            validate_update(update)?;
        }
        _ => {}
    }
    build_message(meta.head, body)
}

/// Validates an update from a peer. An invalid one would otherwise be stored on every node of the chain.
pub(super) fn validate_update(update: &Update) -> Result<(), FrameError> {
    if Hlc::from_ticks(update.sequence()).is_none() || update.sequence() == 0 {
        return Err(malformed("update.version", Fault::OutOfRange));
    }
    if update.content.as_ref().is_some_and(|content| !update.is_met || content.len() > Config::VALUE_BYTES_LIMIT) {
        return Err(malformed("update.content", Fault::OutOfRange));
    }
    Ok(())
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use bytes::Bytes;
    use prost::Message;

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Chain {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(bytes = "bytes", tag = "2")]
        pub(super) fingerprints: Bytes,
        /// Set on an answer of `ChainAnswer::IdReused`.
        #[prost(bool, tag = "3")]
        pub(super) is_id_reused: bool,
        /// The field of a `Read`.
        #[prost(bool, tag = "4")]
        pub(super) is_for_metadata: bool,
        /// Set on an answer of `ChainAnswer::ClientEvicted`.
        #[prost(bool, tag = "5")]
        pub(super) is_client_evicted: bool,
        /// Set on an answer of `ChainAnswer::ResultForgotten`.
        #[prost(bool, tag = "6")]
        pub(super) is_result_forgotten: bool,
        /// The field of the update in an `Append`.
        #[prost(bytes = "bytes", tag = "7")]
        pub(super) request_hash: Bytes,
    }
}
