//! The messages of a call to `quorate.v1.Kv`: each is read and answered within a reservation of the memory budget.
//!
//! All calls are unary, so a request is read whole once its length is known, and before it is decoded.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::Response;
use hyper::body::Incoming;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quorate_core::types::config::Config;
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::{Code, Status};

use super::status::{NOT_APPLIED, OUTCOME_TRAILER};
use crate::service::memory::{Account, Reservation, SMALL_BYTES};
use crate::service::{BATCH_BYTES_MAX, Client, ErrorKind, ServiceError};

/// Maximum size of a request: enough for a compare-and-set of two 1 MiB values, or for 100,000 keys of 38 bytes.
pub(super) const REQUEST_BYTES_MAX: usize = 4 << 20;
/// A message starts with a flag for compression and its length.
const PREFIX_BYTES: usize = 5;
/// The field `BatchGetRequest.keys`.
const KEYS_FIELD: u32 = 1;

/// The memory of one connection's calls.
pub(super) struct Messages {
    pub(super) account: Arc<Account>,
    /// The unread part of a large request that waits for memory takes up the connection's flow control window. That has
    /// room for one besides those that are being read, so further ones are refused.
    large_waiter: Semaphore,
}

impl Messages {
    pub(super) fn new() -> Self {
        Self { account: Arc::default(), large_waiter: Semaphore::new(1) }
    }

    /// Reads the request of `method`, and reserves memory for it and its reply.
    pub(super) async fn read(
        &self,
        client: &Client,
        method: &str,
        mut body: Incoming,
    ) -> Result<(Body, Reservation), ServiceError> {
        let mut message = BytesMut::new();
        while message.len() < PREFIX_BYTES {
            message.extend_from_slice(&next_data(&mut body).await?);
        }
        let bytes = (&message[1..]).get_u32() as usize;
        if bytes > REQUEST_BYTES_MAX {
            let text = format!("the request has {bytes} bytes, but the limit is {REQUEST_BYTES_MAX}; nothing was done");
            return Err(ServiceError::new(ErrorKind::TooLarge, "ERR", text));
        }
        let waiter = (bytes > SMALL_BYTES).then(|| self.large_waiter.try_acquire());
        let deadline = if let Some(Err(_)) = waiter { Some(Instant::now()) } else { client.deadline };
        let reservation =
            self.account.reserve(&client.service.memory, (bytes, reply_bytes_max(method)), deadline).await?;
        drop(waiter);
        message.reserve((PREFIX_BYTES + bytes).saturating_sub(message.len()));
        let began = Instant::now();
        while message.len() < PREFIX_BYTES + bytes {
            message.extend_from_slice(&reservation.receive((began, message.len()), next_data(&mut body)).await??);
        }
        // Dropping the stream before its end would reset it after the response.
        while reservation.receive((began, bytes), body.frame()).await?.is_some_and(|frame| frame.is_ok()) {}
        if method == "BatchGet" {
            // Decoding takes sixteen times the size of an empty key.
            client.check_batch_size(count_keys(&message[PREFIX_BYTES..]))?;
        }
        Ok((Body::new(Full::new(message.freeze())), reservation))
    }
}

/// Returns a response whose message counts against the budget until it has been sent. An error that tonic has found
/// before the call ran gets the code and the trailer of the service's own.
pub(super) async fn finish(response: Response<Body>, reservation: Reservation) -> Result<Response<Body>, ServiceError> {
    let (mut head, body) = response.into_parts();
    if let Some(status) = Status::from_header_map(&head.headers) {
        if !head.headers.contains_key(OUTCOME_TRAILER) && status.code() != Code::Unimplemented {
            return Err(ServiceError::invalid(format!("{}; nothing was done", status.message())));
        }
        head.headers.entry(OUTCOME_TRAILER).or_insert(NOT_APPLIED.parse().expect("the value is ASCII"));
        return Ok(Response::from_parts(head, body));
    }
    let collected = body.collect().await.map_err(|status| {
        ServiceError::new(ErrorKind::Indeterminate, "ERR", format!("{} (indeterminate)", status.message()))
    })?;
    let trailers = collected.trailers().cloned().map(Ok);
    let body = Full::new(reservation.into_reply(collected.to_bytes())).with_trailers(std::future::ready(trailers));
    Ok(Response::from_parts(head, Body::new(body)))
}

/// Returns the next data of a message that is not complete yet.
async fn next_data(body: &mut Incoming) -> Result<Bytes, ServiceError> {
    let data = body.frame().await.and_then(|frame| frame.ok()?.into_data().ok());
    data.ok_or_else(|| ServiceError::invalid("the request is incomplete; nothing was done"))
}

fn reply_bytes_max(method: &str) -> usize {
    match method {
        "BatchGet" | "Scan" | "Range" => BATCH_BYTES_MAX,
        "Get" | "CompareAndSet" => Config::VALUE_BYTES_LIMIT,
        _ => 0,
    }
}

/// Counts the keys of a `BatchGetRequest`, up to the first field that is malformed.
fn count_keys(mut message: &[u8]) -> usize {
    let fields = std::iter::from_fn(|| {
        let (field, wire_type) = decode_key(&mut message).ok()?;
        skip_field(wire_type, field, &mut message, DecodeContext::default()).ok().map(|()| field)
    });
    fields.filter(|field| *field == KEYS_FIELD).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::proto::BatchGetRequest;
    use crate::grpc::status::is_not_applied;
    use prost::Message;

    #[tokio::test]
    async fn error_that_tonic_finds_is_marked_as_not_applied() {
        let (account, budget) = (Arc::<Account>::default(), Arc::default());
        for (found, code) in [(Code::Internal, Code::InvalidArgument), (Code::Unimplemented, Code::Unimplemented)] {
            let reservation = account.reserve(&budget, (0, 0), None).await.unwrap();
            let status = match finish(Status::new(found, "cause").into_http(), reservation).await {
                Ok(response) => Status::from_header_map(response.headers()).unwrap(),
                Err(error) => error.into(),
            };
            assert!(status.code() == code && is_not_applied(&status), "{status:?}");
        }
    }

    #[test]
    fn keys_of_a_batch_are_counted_without_decoding_them() {
        let keys = vec![Bytes::new(), Bytes::from_static(b"\x0a\x00"), Bytes::from(vec![1; 300])];
        let message = BatchGetRequest { keys, level: 1, replicas: 2 }.encode_to_vec();
        assert_eq!((count_keys(&message), count_keys(&message[..100]), count_keys(b"")), (3, 2, 0));
    }
}
