//! Lists keys with `Q.SCAN`, whose cursor is valid on any node.

use super::Client;
use crate::error::Error;
use crate::reply::{bytes, items, strings};
use crate::retry::Kind;

/// A listing of keys in progress, from [`Client::scan`].
#[derive(Debug)]
#[must_use]
pub struct Scan {
    client: Client,
    pattern: Vec<u8>,
    /// `None` after the last page.
    cursor: Option<Vec<u8>>,
}

impl Scan {
    pub(super) fn new(client: &Client, prefix: &[u8]) -> Self {
        let escaped = |byte: &u8| b"*?[]\\".contains(byte).then_some(b'\\').into_iter().chain([*byte]);
        let pattern = prefix.iter().flat_map(escaped).chain([b'*']).collect();
        Self { client: client.clone(), pattern, cursor: Some(b"0".to_vec()) }
    }

    /// Returns the next keys, in no particular order, or `None` at the end. After an error, it can be called again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Vec<u8>>>, Error> {
        let level = self.client.level.name();
        while let Some(cursor) = &self.cursor {
            let mut request: Vec<&[u8]> = vec![b"Q.SCAN", cursor, b"MATCH", &self.pattern];
            request.extend(level.iter().flat_map(|level| [&b"LEVEL"[..], level.as_bytes()]));
            let parse = |reply: &_| {
                let [cursor, keys] = items(reply)? else { return None };
                Some((bytes(cursor)?.to_vec(), strings(keys)?))
            };
            let (next, keys) = self.client.sender.send((Kind::Read, None), &request, parse).await?;
            self.cursor = Some(next).filter(|next| next != b"0");
            if !keys.is_empty() {
                return Ok(Some(keys));
            }
        }
        Ok(None)
    }
}
