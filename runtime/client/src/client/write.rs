//! A put or delete with its options.

use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;

use super::Client;
use crate::error::Error;
use crate::reply::{bytes, field, text_field};
use crate::retry::Kind;
use crate::types::{Entry, Written, millis};

/// A put or delete. It is sent when it is awaited.
#[derive(Debug)]
#[must_use = "a write does nothing until it is awaited"]
pub struct Write<'a> {
    client: &'a Client,
    key: Vec<u8>,
    value: Option<Vec<u8>>,
    /// The name and the argument of the option.
    expiry: Option<(&'static str, String)>,
    context: Option<Vec<u8>>,
}

impl<'a> Write<'a> {
    pub(super) fn new(client: &'a Client, key: &[u8], value: Option<Vec<u8>>) -> Self {
        Self { client, key: key.to_vec(), value, expiry: None, context: None }
    }

    /// Makes the value of a put expire after this time. Register keyspaces refuse that.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { expiry: Some(("TTL", millis(ttl))), ..self }
    }

    /// Like [`Self::ttl`], with a time on the cluster's clocks.
    pub fn expires_at(self, time: SystemTime) -> Self {
        let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self { expiry: Some(("PXAT", millis(since_epoch.max(Duration::from_millis(1))))), ..self }
    }

    /// Makes the write supersede the values of `entry`, which must be a read of the same key, but no later sibling.
    pub fn replacing(self, entry: &Entry) -> Self {
        Self { context: Some(entry.context.clone()), ..self }
    }

    async fn send(self) -> Result<Written, Error> {
        let Self { client, key, value, expiry, context } = self;
        let options = client.options(&key, context);
        let mut request: Vec<&[u8]> = match &value {
            Some(value) => vec![b"Q.PUT", &key, value],
            None => vec![b"Q.DEL", &key],
        };
        request.extend(options.iter().map(Vec::as_slice));
        request.extend(expiry.iter().flat_map(|(name, millis)| [name.as_bytes(), millis.as_bytes()]));
        let parse = |reply: &_| Some((text_field(reply, "version")?, bytes(field(reply, "ctx")?)?.to_vec()));
        let (version, context) = client.sender.send((Kind::Write, Some(&key)), &request, parse).await?;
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
