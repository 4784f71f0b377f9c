//! Wire codec for chains, scans, GC and streams, which all travel as a released [`ChainMessage`].
//!
//! The message follows the meta in its on-disk encoding. The fingerprints of
//! a deduplication table are in the meta, because peers skip unknown fields only there.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_tail, encode_tail, malformed};
use super::format::META_BYTES_MAX;
use super::frame::Encoded;
use crate::io::message::{self, Body, ChainKind, Message};
use crate::types::chain_update::Update;
use crate::types::config::Config;
use crate::types::dedup::{CLIENTS_MAX, RESULTS_MAX};
use crate::types::fingerprint::Fingerprint;
use crate::types::version::Hlc;
use crate::v2::chain::ChainMessage;
use alloc::vec::Vec;
use bytes::Bytes;

/// For each client of a table, one entry for each of its results.
type Fingerprints = Vec<Vec<Option<Fingerprint>>>;

const _: () = assert!(
    CLIENTS_MAX * (1 + RESULTS_MAX * size_of::<Option<Fingerprint>>()) + 1_024 <= META_BYTES_MAX,
    "the fingerprints of a full table must fit in the meta, beside its head"
);

pub(super) fn encode_chain(outgoing: &Outgoing, message: &message::ChainMessage) -> Encoded {
    let is_id_reused = matches!(message, message::ChainMessage::Answer { answer: message::ChainAnswer::IdReused, .. });
    let is_client_evicted =
        matches!(message, message::ChainMessage::Answer { answer: message::ChainAnswer::ClientEvicted, .. });
    let is_for_metadata = matches!(message, message::ChainMessage::Read { is_for_metadata: true, .. });
    let mut message = ChainMessage::from(message.clone());
    let fingerprints = take_fingerprints(&mut message);
    outgoing.to_frames(
        &meta::Chain { head: outgoing.head, fingerprints, is_id_reused, is_for_metadata, is_client_evicted },
        encode_tail(&message),
    )
}

/// Encodes a message of another protocol, in its released form.
pub(super) fn encode(outgoing: &Outgoing, message: &ChainMessage) -> Encoded {
    outgoing.to_frames(&meta::Chain { head: outgoing.head, ..meta::Chain::default() }, encode_tail(message))
}

/// Removes the fingerprints from a message and returns their encoding, which is empty if there are none.
fn take_fingerprints(message: &mut ChainMessage) -> Bytes {
    let ChainMessage::Rows { base, .. } = message else { return Bytes::new() };
    let all: Fingerprints = base.clients.iter_mut().map(|(_, results)| results.take_fingerprints()).collect();
    if all.iter().flatten().any(Option::is_some) { encode_tail(&all) } else { Bytes::new() }
}

pub(super) fn decode(kind: ChainKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta::Chain { head, fingerprints, is_id_reused, is_for_metadata, is_client_evicted }, tail) =
        payload.read()?;
    let mut message: ChainMessage = decode_tail(&tail, "chain")?;
    if message.kind().number() != kind.number() {
        return Err(malformed("chain", Fault::Unexpected));
    }
    if let (ChainMessage::Rows { base, .. }, false) = (&mut message, fingerprints.is_empty()) {
        let all: Fingerprints = decode_tail(&fingerprints, "fingerprints")?;
        base.clients.iter_mut().zip(all).for_each(|((_, results), of_client)| results.set_fingerprints(of_client));
    }
    let mut body = message.into_body();
    if is_id_reused && let Body::Chain(message::ChainMessage::Answer { answer, .. }) = &mut body {
        *answer = message::ChainAnswer::IdReused;
    }
    if is_client_evicted && let Body::Chain(message::ChainMessage::Answer { answer, .. }) = &mut body {
        *answer = message::ChainAnswer::ClientEvicted;
    }
    if let Body::Chain(message::ChainMessage::Read { is_for_metadata: flag, .. }) = &mut body {
        *flag = is_for_metadata;
    }
    if let Body::Chain(message::ChainMessage::Append { update, .. }) = &body {
        validate_update(update)?;
    }
    build_message(head, body)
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
    }
}
