//! Lists keys with `Q.SCAN`, whose cursor is valid on any node.

use std::time::{Duration, SystemTime};

use super::Client;
use crate::error::Error;
use crate::internal::connection::Reply;
use crate::reply::{bytes, integer, items};
use crate::request::{Kind, Request};

/// A listing of keys in progress, from [`Client::scan`].
#[derive(Debug)]
#[must_use]
pub struct Scan {
    client: Client,
    pattern: Vec<u8>,
    /// `None` after the last page.
    cursor: Option<Vec<u8>>,
}

/// A key as a scan or a range found it. Unlike an [`Entry`](crate::Entry), it has no version that a write could replace.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScanEntry {
    /// The key.
    pub key: Vec<u8>,
    /// The values, newest first: several if the key has siblings.
    pub values: Vec<Vec<u8>>,
    /// The expiry time of the newest value, on the cluster's clocks.
    pub expires_at: Option<SystemTime>,
}

impl Scan {
    pub(super) fn new(client: &Client, prefix: &[u8]) -> Self {
        let escaped = |byte: &u8| b"*?[]\\".contains(byte).then_some(b'\\').into_iter().chain([*byte]);
        let pattern = prefix.iter().flat_map(escaped).chain(*b"*").collect();
        Self { client: client.clone(), pattern, cursor: Some(b"0".to_vec()) }
    }

    /// Returns the next keys, in no particular order, or `None` at the end. After an error, it can be called again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Vec<u8>>>, Error> {
        self.read_page(&[], parse_key).await
    }

    /// Like [`Self::next_page`], with the values of each key.
    pub async fn next_page_with_values(&mut self) -> Result<Option<Vec<ScanEntry>>, Error> {
        self.read_page(&[b"VALUES"], parse_entry).await
    }

    async fn read_page<T>(
        &mut self,
        options: &[&[u8]],
        parse_item: fn(&Reply) -> Option<T>,
    ) -> Result<Option<Vec<T>>, Error> {
        let level = self.client.level.name();
        while let Some(cursor) = &self.cursor {
            let mut request: Vec<&[u8]> = vec![b"Q.SCAN", cursor, b"MATCH", &self.pattern];
            request.extend(level.iter().flat_map(|level| [&b"LEVEL"[..], level.as_bytes()]));
            request.extend(options);
            let parse = |reply: &_| {
                let [cursor, keys] = items(reply)? else { return None };
                Some((bytes(cursor)?.to_vec(), items(keys)?.iter().map(parse_item).collect::<Option<Vec<T>>>()?))
            };
            let (next, keys) = self.client.sender.send(Request::new(Kind::Scan, None, &request), parse).await?;
            self.cursor = Some(next).filter(|next| next != b"0");
            if !keys.is_empty() {
                return Ok(Some(keys));
            }
        }
        Ok(None)
    }
}

pub(super) fn parse_key(key: &Reply) -> Option<Vec<u8>> {
    bytes(key).map(<[u8]>::to_vec)
}

/// Reads `[key, [value, expiry], ...]`. The expiry is in Unix milliseconds, or -1.
pub(super) fn parse_entry(entry: &Reply) -> Option<ScanEntry> {
    let (key, siblings) = items(entry)?.split_first()?;
    let value = |sibling| Some(bytes(items(sibling)?.first()?)?.to_vec());
    let expiry = u64::try_from(integer(items(siblings.first()?)?.get(1)?)?).ok();
    Some(ScanEntry {
        key: parse_key(key)?,
        values: siblings.iter().map(value).collect::<Option<_>>()?,
        expires_at: expiry.and_then(|millis| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(millis))),
    })
}
