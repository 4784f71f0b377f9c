//! Lists and reads the keys of one master, without filling its memory.
//!
//! Redis counts unsent replies toward `maxmemory`, and evicts keys before a command if it is above that limit. So sizes
//! are read first, and values are requested in batches of at most [`BATCH_BYTES`]. A larger value is a batch of its own,
//! and nothing else is sent until it has arrived.
//!
//! A user without `STRLEN` asks for as much of each value as the largest of the last ones had.
//!
//! `MULTI` is not used: a full Redis refuses it, and a user who may only read lacks it. Instead, a key is read again if
//! it has grown, changed its type, or gained or lost its TTL during the read.

use std::time::{Duration, SystemTime};

use quorate_core::types::config::Config;
use quorate_server::client::{Reply, reply_text};

use super::clock::Clock;
use super::link::Link;
use crate::shared::exit::Failure;

pub(super) const TOO_LARGE: &str = "the value exceeds storage.max_value";

/// The size of the replies that are requested at once.
const BATCH_BYTES: usize = 64 << 10;
/// The size of the values that one read returns. Its last value may exceed that.
const READ_BYTES_MAX: usize = 16 << 20;
/// The smallest size that is assumed for a value that cannot be measured.
const ASSUMED_BYTES_MIN: usize = 256;
/// What a reply adds to the size of a string, at most.
const FRAME_BYTES: usize = 16;
/// The bounds of `SCAN`'s `COUNT`. The first page is small, because the size of the keys is not known yet.
const PAGE_KEYS_MIN: usize = 16;
const PAGE_KEYS_MAX: usize = 1000;
/// How often a key that has changed is read again.
const REREADS_MAX: usize = 8;

pub(super) struct Pages {
    pub(super) link: Link,
    expiries: Expiries,
    /// The size that values are assumed to have, if the user may not run `STRLEN`.
    assumed_size: Option<usize>,
    /// The `COUNT` of the next page.
    page_keys: usize,
}

/// The way in which expiry times are read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expiries {
    /// With `PEXPIRETIME`, whose replies count from this time of the target's clock.
    Absolute(SystemTime),
    /// With `PTTL`, and this clock of the target.
    Relative(Clock),
}

/// What a key holds.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    String { value: Vec<u8>, expires_at: Option<SystemTime> },
    Missing,
    Unsupported(String),
}

/// How much of a value is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    /// One byte more than its size, which shows whether it has grown.
    Measured,
    /// One byte more than any value that can be copied.
    Largest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expiry {
    KeyIsMissing,
    Never,
    At(SystemTime),
}

/// A string whose value is yet to be read.
#[derive(Debug)]
struct Pending {
    /// Its position among the keys.
    at: usize,
    size: usize,
    /// The largest value that the request returns completely.
    size_max: usize,
    expiry: Expiry,
}

impl Pages {
    pub(super) fn new(link: Link, expiries: Expiries, has_sizes: bool) -> Self {
        Self { link, expiries, assumed_size: (!has_sizes).then_some(ASSUMED_BYTES_MIN), page_keys: PAGE_KEYS_MIN }
    }

    /// Returns the next cursor, unless this is the last page, and the page's keys.
    pub(super) async fn scan(&mut self, cursor: u64) -> Result<(Option<u64>, Vec<Vec<u8>>), Failure> {
        let (cursor, count) = (cursor.to_string(), self.page_keys.to_string());
        let reply = self.link.call(&[b"SCAN", cursor.as_bytes(), b"COUNT", count.as_bytes()]).await?;
        let (next, keys) = parse_page(reply).ok_or_else(|| self.link.unexpected())?;

        let bytes: usize = keys.iter().map(|key| key.len() + FRAME_BYTES).sum();
        if let Some(fitting) = (BATCH_BYTES * keys.len()).checked_div(bytes) {
            self.page_keys = fitting.clamp(PAGE_KEYS_MIN, PAGE_KEYS_MAX);
        }
        Ok(((next != 0).then_some(next), keys))
    }

    /// Returns the contents of the first keys: of at least one, and of as many as fit in [`READ_BYTES_MAX`].
    pub(super) async fn read(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Content>, Failure> {
        let mut contents = Vec::new();
        let mut bytes = 0;
        for (key, mut content) in keys.chunks(1).zip(self.read_once(keys, Extent::Measured).await?) {
            if bytes >= READ_BYTES_MAX {
                break;
            }
            for _ in 0..REREADS_MAX {
                if content.is_none() {
                    content = self.read_once(key, Extent::Largest).await?.remove(0);
                }
            }
            bytes += content.as_ref().map_or(0, Content::size);
            contents.push(content.unwrap_or_else(|| Content::Unsupported("it changed during every read".to_owned())));
        }
        if let Some(size) = &mut self.assumed_size {
            *size = contents.iter().map(Content::size).fold(ASSUMED_BYTES_MIN, usize::max);
        }
        Ok(contents)
    }

    /// Returns the contents of the first keys, with `None` for one that has changed meanwhile.
    async fn read_once(&mut self, keys: &[Vec<u8>], extent: Extent) -> Result<Vec<Option<Content>>, Failure> {
        let (mut contents, mut pending) = self.measure(keys, extent).await?;
        let fitting = count_fitting(&pending, READ_BYTES_MAX);
        contents.truncate(pending.get(fitting).map_or(keys.len(), |first_left| first_left.at));
        pending.truncate(fitting);

        let mut values = Vec::new();
        for batch in batches(&pending) {
            for string in batch {
                self.link.push(&[b"GETRANGE", &keys[string.at], b"0", string.size_max.to_string().as_bytes()]);
            }
            for _ in batch {
                values.push(match self.receive_of_string().await? {
                    Some(Reply::BulkString(value)) => Some(value),
                    Some(_) => return Err(self.link.unexpected()),
                    None => None,
                });
            }
        }

        pending.iter().for_each(|string| self.push_expiry(&keys[string.at]));
        let origin = self.expiry_origin();
        for (string, value) in pending.iter().zip(values) {
            contents[string.at] = string.complete(value, self.receive_expiry(origin).await?);
        }
        Ok(contents)
    }

    /// Reads types, sizes and expiry times. Returns the contents that are known from these, and the other strings.
    async fn measure(
        &mut self,
        keys: &[Vec<u8>],
        extent: Extent,
    ) -> Result<(Vec<Option<Content>>, Vec<Pending>), Failure> {
        for key in keys {
            self.link.push(&[b"TYPE", key]);
            if self.assumed_size.is_none() {
                self.link.push(&[b"STRLEN", key]);
            }
            self.push_expiry(key);
        }
        let origin = self.expiry_origin();

        let (mut contents, mut pending) = (Vec::new(), Vec::new());
        for at in 0..keys.len() {
            let kind = reply_text(&self.link.receive().await?).ok_or_else(|| self.link.unexpected())?;
            let size = self.receive_size().await?;
            let expiry = self.receive_expiry(origin).await?;
            contents.push(match (&kind[..], size) {
                ("none", _) => Some(Content::Missing),
                ("string", Some(size)) if size <= Config::VALUE_BYTES_LIMIT => {
                    let size_max = match extent {
                        Extent::Measured => self.assumed_size.unwrap_or(size),
                        Extent::Largest => Config::VALUE_BYTES_LIMIT,
                    };
                    pending.push(Pending { at, size, size_max, expiry });
                    None
                }
                ("string", Some(_)) => Some(Content::Unsupported(TOO_LARGE.to_owned())),
                ("string", None) => None,
                (kind, _) => Some(Content::Unsupported(format!("its type is {kind}"))),
            });
        }
        Ok((contents, pending))
    }

    /// Returns the size that a string has at least, or `None` if the key has another type.
    async fn receive_size(&mut self) -> Result<Option<usize>, Failure> {
        if self.assumed_size.is_some() {
            return Ok(Some(0));
        }
        match self.receive_of_string().await? {
            Some(Reply::Integer(size)) => usize::try_from(size).map(Some).map_err(|_| self.link.unexpected()),
            Some(_) => Err(self.link.unexpected()),
            None => Ok(None),
        }
    }

    /// Returns the reply to a command on a string, or `None` if the key has another type.
    async fn receive_of_string(&mut self) -> Result<Option<Reply>, Failure> {
        match self.link.receive_any().await? {
            Reply::Error(text) if text.starts_with("WRONGTYPE") => Ok(None),
            reply => self.link.accept(reply).map(Some),
        }
    }

    fn push_expiry(&mut self, key: &[u8]) {
        self.link.push(&[if matches!(self.expiries, Expiries::Absolute(_)) { b"PEXPIRETIME" } else { b"PTTL" }, key]);
    }

    /// Returns the time from which the replies to [`Self::push_expiry`] count, if it is sent now.
    fn expiry_origin(&self) -> SystemTime {
        match self.expiries {
            Expiries::Absolute(origin) => origin,
            Expiries::Relative(target) => target.now(),
        }
    }

    async fn receive_expiry(&mut self, origin: SystemTime) -> Result<Expiry, Failure> {
        match self.link.receive().await? {
            Reply::Integer(-2) => Ok(Expiry::KeyIsMissing),
            Reply::Integer(-1) => Ok(Expiry::Never),
            Reply::Integer(millis @ 0..) => Ok(Expiry::At(origin + Duration::from_millis(millis.unsigned_abs()))),
            _ => Err(self.link.unexpected()),
        }
    }
}

impl Content {
    fn size(&self) -> usize {
        if let Self::String { value, .. } = self { value.len() } else { 0 }
    }
}

impl Pending {
    /// Combines the value with the expiry that was read after it. Returns `None` if they may not belong together.
    fn complete(&self, value: Option<Vec<u8>>, expiry: Expiry) -> Option<Content> {
        let expires_at = match (self.expiry, expiry) {
            (_, Expiry::KeyIsMissing) => return Some(Content::Missing),
            (Expiry::Never, Expiry::Never) => None,
            // A writer may renew the TTL at any time. The later one is current.
            (Expiry::At(_), Expiry::At(time)) => Some(time),
            (Expiry::KeyIsMissing, _) | (Expiry::Never, Expiry::At(_)) | (Expiry::At(_), Expiry::Never) => return None,
        };
        if value.as_ref().is_some_and(|value| value.len() > Config::VALUE_BYTES_LIMIT) {
            return Some(Content::Unsupported(TOO_LARGE.to_owned()));
        }
        // `GETRANGE` gives an empty string for a missing key too.
        let value = value.filter(|value| value.len() <= self.size_max && (self.size == 0 || !value.is_empty()))?;
        Some(Content::String { value, expires_at })
    }
}

/// Splits strings into batches whose replies take at most [`BATCH_BYTES`], or that have only one string.
fn batches(mut pending: &[Pending]) -> impl Iterator<Item = &[Pending]> {
    std::iter::from_fn(move || pending.split_off(..count_fitting(pending, BATCH_BYTES)))
}

/// Returns the number of leading strings whose replies take at most `bytes_max`, or else 1.
fn count_fitting(pending: &[Pending], bytes_max: usize) -> usize {
    let totals = pending.iter().scan(0, |total, string| {
        *total += string.size_max + FRAME_BYTES;
        Some(*total)
    });
    totals.take_while(|total| *total <= bytes_max).count().max(1)
}

fn parse_page(reply: Reply) -> Option<(u64, Vec<Vec<u8>>)> {
    let Reply::Array(parts) = reply else { return None };
    let Ok([next, Reply::Array(keys)]) = <[Reply; 2]>::try_from(parts) else { return None };
    let key = |key| if let Reply::BulkString(key) = key { Some(key) } else { None };
    Some((reply_text(&next)?.parse().ok()?, keys.into_iter().map(key).collect::<Option<_>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(size: usize, expiry: Expiry) -> Pending {
        Pending { at: 0, size, size_max: size, expiry }
    }

    #[test]
    fn batch_is_small_or_has_one_value() {
        let sizes = [10, 20_000, 20_000, 30_000, 1 << 20, 0, 10, 70_000, 70_000];
        let strings = sizes.map(|size| pending(size, Expiry::Never));
        assert_eq!(batches(&strings).map(<[_]>::len).collect::<Vec<_>>(), [3, 1, 1, 2, 1, 1]);
        assert_eq!(batches(&[]).count(), 0);
    }

    #[test]
    fn key_that_changes_during_its_read_is_never_copied_in_part() {
        let [soon, late] = [1, 2].map(|seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        let string = |value: &str, expires_at| Some(Content::String { value: value.into(), expires_at });
        for (size, before, value, after, expected) in [
            (3, Expiry::Never, Some("abc"), Expiry::Never, string("abc", None)),
            (0, Expiry::Never, Some(""), Expiry::Never, string("", None)),
            (3, Expiry::At(soon), Some("ab"), Expiry::At(late), string("ab", Some(late))),
            (3, Expiry::At(soon), Some(""), Expiry::KeyIsMissing, Some(Content::Missing)),
            // It has grown, was deleted and written again, or has become another type.
            (3, Expiry::Never, Some("abcd"), Expiry::Never, None),
            (3, Expiry::Never, Some(""), Expiry::Never, None),
            (0, Expiry::KeyIsMissing, Some(""), Expiry::Never, None),
            (3, Expiry::Never, None, Expiry::Never, None),
            (3, Expiry::Never, Some("abc"), Expiry::At(soon), None),
            (3, Expiry::At(soon), Some("abc"), Expiry::Never, None),
        ] {
            let content = pending(size, before).complete(value.map(Vec::from), after);
            assert_eq!(content, expected, "{size} {before:?} {value:?} {after:?}");
        }
    }
}
