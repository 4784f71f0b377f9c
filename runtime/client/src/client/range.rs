//! Reads the keys with one hash tag in order, with `Q.RANGE`.

use super::Client;
use super::scan::{ScanEntry, parse_entry, parse_key};
use crate::error::Error;
use crate::internal::connection::Reply;
use crate::reply::items;
use crate::request::Kind;

/// A read of a range of keys in progress, from [`Client::range`]. Its bounds are whole keys, with their prefix.
#[derive(Debug)]
#[must_use]
pub struct Range {
    client: Client,
    prefix: Vec<u8>,
    from: Option<Vec<u8>>,
    after: Option<Vec<u8>>,
    to: Option<Vec<u8>>,
    page_size: Option<u32>,
    has_ended: bool,
}

impl Range {
    pub(super) fn new(client: &Client, prefix: &[u8]) -> Self {
        let (client, prefix) = (client.clone(), prefix.to_vec());
        Self { client, prefix, from: None, after: None, to: None, page_size: None, has_ended: false }
    }

    /// Leaves out the keys before this one.
    pub fn from(self, key: impl AsRef<[u8]>) -> Self {
        Self { from: Some(key.as_ref().to_vec()), ..self }
    }

    /// Leaves out this key and those before it. Pass the last key that an earlier range has returned, to continue it.
    pub fn after(self, key: impl AsRef<[u8]>) -> Self {
        Self { after: Some(key.as_ref().to_vec()), ..self }
    }

    /// Leaves out this key and those after it.
    pub fn to(self, key: impl AsRef<[u8]>) -> Self {
        Self { to: Some(key.as_ref().to_vec()), ..self }
    }

    /// Sets the maximum number of keys in a page, from 1 to 10,000. The default is 100. A page can have fewer although
    /// more follow.
    pub fn page_size(self, keys: u32) -> Self {
        Self { page_size: Some(keys), ..self }
    }

    /// Returns the next keys, in byte order, or `None` at the end. After an error, it can be called again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Vec<u8>>>, Error> {
        self.read_page(&[], parse_key).await
    }

    /// Like [`Self::next_page`], with the values of each key.
    pub async fn next_page_with_values(&mut self) -> Result<Option<Vec<ScanEntry>>, Error> {
        self.read_page(&[b"VALUES"], parse_entry).await
    }

    async fn read_page<T>(
        &mut self,
        flags: &[&[u8]],
        parse_item: fn(&Reply) -> Option<T>,
    ) -> Result<Option<Vec<T>>, Error> {
        let count = self.page_size.map(|keys| keys.to_string().into_bytes());
        let level = self.client.level.name().map(String::into_bytes);
        while !self.has_ended {
            let mut request: Vec<&[u8]> = vec![b"Q.RANGE", &self.prefix];
            let options =
                [("FROM", &self.from), ("AFTER", &self.after), ("TO", &self.to), ("COUNT", &count), ("LEVEL", &level)];
            for (name, value) in options {
                request.extend(value.iter().flat_map(|value| [name.as_bytes(), value]));
            }
            request.extend(flags);

            let parse = |reply: &_| {
                let [after, keys] = items(reply)? else { return None };
                let after = if *after == Reply::Null { None } else { Some(parse_key(after)?) };
                Some((after, items(keys)?.iter().map(parse_item).collect::<Option<Vec<T>>>()?))
            };
            let (after, keys) = self.client.send(Kind::Scan, &self.prefix, &request, parse).await?;
            self.has_ended = after.is_none();
            self.after = after;
            if !keys.is_empty() {
                return Ok(Some(keys));
            }
        }
        Ok(None)
    }
}
