//! A put or delete with its options.

use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;

use super::Client;
use super::conditional::{self, Replaced};
use crate::error::{Cause, Error};
use crate::reply::{bytes, field, text_field};
use crate::request::Kind;
use crate::types::{Entry, Expiry, Written};

/// A put or delete. It is sent when it is awaited.
#[derive(Debug)]
#[must_use = "a write does nothing until it is awaited"]
pub struct Write<'a> {
    client: &'a Client,
    key: Vec<u8>,
    value: Option<Vec<u8>>,
    expiry: Option<Expiry>,
    context: Option<Vec<u8>>,
    replaced: Option<Replaced>,
}

impl<'a> Write<'a> {
    pub(super) fn new(client: &'a Client, key: &[u8], value: Option<Vec<u8>>) -> Self {
        Self { client, key: key.to_vec(), value, expiry: None, context: None, replaced: None }
    }

    /// Makes the value of a put expire after this time. Register keyspaces refuse that.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { expiry: Some(Expiry::After(ttl)), ..self }
    }

    /// Like [`Self::ttl`], with a time on the cluster's clocks.
    pub fn expires_at(self, time: SystemTime) -> Self {
        let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self { expiry: Some(Expiry::At(since_epoch.max(Duration::from_millis(1)))), ..self }
    }

    /// Makes the write supersede the values of `entry`, which must be a read of the same key.
    ///
    /// | mode | a write since that read |
    /// |---|---|
    /// | `siblings` | stays as a sibling |
    /// | `chain` | stays, and this write fails with [`Cause::Conflict`] |
    /// | `lww`, `register` | **can be overwritten without an error**, because these modes have no conditional write |
    pub fn replacing(self, entry: &Entry) -> Self {
        Self { context: Some(entry.context.clone()), replaced: Some(Replaced::of(entry)), ..self }
    }

    async fn send(self) -> Result<Written, Error> {
        let Self { client, key, value, expiry, context, replaced } = self;
        if let Some(replaced) = replaced.filter(|_| client.sender.is_chain(Some(&key))) {
            return match (value, expiry) {
                (Some(value), _) => conditional::put(client, &key, &replaced, &value, expiry).await,
                (None, None) => conditional::delete(client, &key, replaced).await,
                (None, Some(_)) => Err(Error::not_applied(Cause::Invalid, "a delete cannot have a TTL")),
            };
        }

        let expiry = expiry.map(Expiry::option);
        let options = client.options(&key, context);
        let mut request: Vec<&[u8]> = match &value {
            Some(value) => vec![b"Q.PUT", &key, value],
            None => vec![b"Q.DEL", &key],
        };
        request.extend(options.iter().map(Vec::as_slice));
        request.extend(expiry.iter().flat_map(|(name, millis)| [name.as_bytes(), millis.as_bytes()]));
        let parse = |reply: &_| Some((text_field(reply, "version")?, bytes(field(reply, "ctx")?)?.to_vec()));
        let (version, context) = client.send(Kind::Write, &key, &request, parse).await?;
        client.remember(&key, &context);
        Ok(Written { version })
    }
}

impl<'a> IntoFuture for Write<'a> {
    type Output = Result<Written, Error>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
