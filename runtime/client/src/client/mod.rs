//! The client and its operations on keys.

mod builder;
mod conditional;
mod lock;
mod many;
mod range;
mod scan;
mod script;
mod write;

pub use builder::Builder;
pub use lock::Lock;
pub use range::Range;
pub use scan::{Scan, ScanEntry};
pub use script::ScriptValue;
pub use write::Write;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::error::{Cause, Error};
use crate::internal::connection::Reply;
use crate::mutex;
use crate::reply::{bytes, field, flag, integer, number_field, strings, text_field};
use crate::request::{Kind, Request};
use crate::sender::Sender;
use crate::topology::Mode;
use crate::types::{Entry, Expected, Level, Written, millis};

const UPDATE_UNSUPPORTED: &str = "update could lose a concurrent write in this key's keyspace; nothing was written: use a \
    keyspace with mode \"chain\" or \"siblings\", or get and put if the key has only one writer";

/// The latest causal context of each key that a session has used.
type Contexts = HashMap<Vec<u8>, Vec<u8>>;

/// A client of one cluster. Clones are cheap and share their connections.
#[derive(Clone)]
pub struct Client {
    sender: Arc<Sender>,
    level: Level,
    session: Option<Arc<Mutex<Contexts>>>,
}

impl Client {
    /// Starts the settings of a client. Each address is the `HOST:PORT` of a node's client port.
    pub fn builder(addresses: impl IntoIterator<Item = impl Into<String>>) -> Builder {
        Builder::new(addresses.into_iter().map(Into::into).collect())
    }

    /// Returns a client whose requests have this consistency level.
    #[must_use]
    pub fn with_level(&self, level: Level) -> Self {
        Self { level, ..self.clone() }
    }

    /// Returns a client with a new session. At any level, it reads its own writes and never an older value than before,
    /// and its writes replace the siblings that it has seen.
    ///
    /// A session remembers every key that it has used. Its guarantees hold among requests that do not overlap.
    #[must_use]
    pub fn session(&self) -> Self {
        Self { session: Some(Arc::default()), ..self.clone() }
    }

    /// Reads a key, with all its siblings.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error> {
        let key = key.as_ref();
        let options = self.options(key, None);
        let request: Vec<&[u8]> = [&b"Q.GET"[..], key].into_iter().chain(options.iter().map(Vec::as_slice)).collect();
        let parse = |reply: &_| {
            let values = strings(field(reply, "values")?)?;
            Some(Entry {
                has_value: !values.is_empty(),
                ttl_max: number_field(reply, if values.len() > 1 { "ttl_max" } else { "ttl" })
                    .map(Duration::from_millis),
                values,
                version: text_field(reply, "version")?,
                ttl: number_field(reply, "ttl").map(Duration::from_millis),
                context: bytes(field(reply, "ctx")?)?.to_vec(),
            })
        };
        let entry = self.send(Kind::Read, key, &request, parse).await?;
        self.remember(key, &entry.context);
        Ok(entry)
    }

    /// Writes a value when the result is awaited. In a siblings keyspace it adds a sibling, unless it
    /// [replaces](Write::replacing) the others.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Write<'_> {
        Write::new(self, key.as_ref(), Some(value.into()))
    }

    /// Deletes a key when the result is awaited.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Write<'_> {
        Write::new(self, key.as_ref(), None)
    }

    /// Reads a key, and replaces its values with the one that `merge` makes of them. No concurrent write is lost: it
    /// stays as a sibling or, on a chain, makes this fail with [`Cause::Conflict`], after which you can call it again.
    /// The modes `lww` and `register` can do neither, so there this fails with [`Cause::Invalid`].
    ///
    /// The new value expires when the last of the old ones would have, or never if one of them had no TTL. The time of
    /// the two requests can extend that.
    pub async fn update(
        &self,
        key: impl AsRef<[u8]>,
        merge: impl FnOnce(&[Vec<u8>]) -> Vec<u8>,
    ) -> Result<Written, Error> {
        if matches!(self.sender.cluster.mode(key.as_ref()), Some(Mode::Lww | Mode::Register)) {
            return Err(Error::not_applied(Cause::Invalid, UPDATE_UNSUPPORTED));
        }

        let entry = self.get(key.as_ref()).await?;
        let read_at = Instant::now();
        let write = self.put(key, merge(&entry.values)).replacing(&entry);
        match entry.ttl_max {
            Some(ttl) => write.ttl(ttl.saturating_sub(read_at.elapsed()).max(Duration::from_millis(1))).await,
            None => write.await,
        }
    }

    /// Writes a value, with an optional TTL, if a key of a chain keyspace is as expected. Returns whether it was.
    pub async fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: Expected<'_>,
        value: impl AsRef<[u8]>,
        ttl: Option<Duration>,
    ) -> Result<bool, Error> {
        let (key, ttl) = (key.as_ref(), ttl.map(millis));
        let request = conditional::swap_request(key, expected, value.as_ref(), ttl.as_deref());
        self.send(Kind::Write, key, &request, flag).await
    }

    /// Adds to the decimal integer in a key of a chain keyspace, and returns the sum. A missing key counts as 0, and a
    /// TTL is kept. It is not repeated after an indeterminate attempt, which could count twice. [`Self::add`] is.
    pub async fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, Error> {
        let key = key.as_ref();
        self.send(Kind::Unrepeatable, key, &[b"INCRBY", key, by.to_string().as_bytes()], integer).await
    }

    /// Like [`Self::increment`], but retries until the client's timeout, and counts once however often it is sent. It
    /// cannot return the sum.
    ///
    /// The result is indeterminate if the timeout passes first. Another call is then a new addition.
    pub async fn add(&self, key: impl AsRef<[u8]>, by: i64) -> Result<(), Error> {
        let key = key.as_ref();
        self.sender.send_with_id(key, &[b"Q.ADD", key, by.to_string().as_bytes()]).await
    }

    /// Sets the TTL of a key, and returns whether the key exists. Zero deletes it. A register key refuses a TTL, and so
    /// does a key with several siblings. The guarantees of a session do not cover this write.
    pub async fn expire(&self, key: impl AsRef<[u8]>, ttl: Duration) -> Result<bool, Error> {
        let key = key.as_ref();
        // A second attempt could change the TTL of a later value.
        self.send(Kind::Unrepeatable, key, &[b"PEXPIRE", key, millis(ttl).as_bytes()], flag).await
    }

    /// Removes the TTL of a key, and returns whether it had one. The limits of [`Self::expire`] apply.
    pub async fn persist(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let key = key.as_ref();
        self.send(Kind::Unrepeatable, key, &[b"PERSIST", key], flag).await
    }

    /// Takes the lock on a key of a chain keyspace for `ttl`. Returns `None` if it is held, or if `ttl` has passed
    /// before the reply.
    ///
    /// If the future is dropped or its result is indeterminate, a background task releases the lock. Should that fail
    /// too, the lock can stay taken until the TTL ends.
    pub async fn try_lock(&self, key: impl AsRef<[u8]>, ttl: Duration) -> Result<Option<Lock>, Error> {
        Lock::acquire(self, key.as_ref(), ttl).await
    }

    /// Like [`Self::try_lock`], but waits for the lock, and retries after errors. `ttl` starts when it is taken.
    ///
    /// After `wait`, it returns `None` if the lock is still held, or else the last error. A request that is in flight
    /// then can extend the wait by the client's timeout. Waiters are not served in order.
    pub async fn lock(&self, key: impl AsRef<[u8]>, ttl: Duration, wait: Duration) -> Result<Option<Lock>, Error> {
        Lock::wait_for(self, key.as_ref(), ttl, wait).await
    }

    /// Starts to read the keys with a prefix in byte order. The prefix must contain a hash tag, as in `order:{ann}:`.
    /// It is not a snapshot.
    pub fn range(&self, prefix: impl AsRef<[u8]>) -> Range {
        Range::new(self, prefix.as_ref())
    }

    /// Starts to list the keys with a prefix. A key that exists throughout is listed once; it is not a snapshot.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Scan {
        Scan::new(self, prefix.as_ref())
    }

    /// Returns whether concurrent writes of a key are kept as siblings.
    pub fn keeps_siblings(&self, key: impl AsRef<[u8]>) -> bool {
        self.sender.cluster.mode(key.as_ref()) == Some(Mode::Siblings)
    }

    async fn send<T>(
        &self,
        kind: Kind,
        key: &[u8],
        words: &[&[u8]],
        parse: impl Fn(&Reply) -> Option<T>,
    ) -> Result<T, Error> {
        self.sender.send(Request { kind, key: Some(key), level: self.level, words }, parse).await
    }

    /// Returns the options of a read or write. `context` takes the place of the session's.
    fn options(&self, key: &[u8], context: Option<Vec<u8>>) -> Vec<Vec<u8>> {
        let mut options = vec![b"META".to_vec()];
        if !self.is_linearizable(key) {
            let context = context.or_else(|| mutex::lock(self.session.as_ref()?).get(key).cloned());
            options.extend(context.into_iter().flat_map(|context| [b"CTX".to_vec(), context]));
            options.extend(self.level.name().into_iter().flat_map(|level| [b"LEVEL".to_vec(), level.into_bytes()]));
        }
        options
    }

    fn remember(&self, key: &[u8], context: &[u8]) {
        if let Some(session) = self.session.as_ref().filter(|_| !self.is_linearizable(key)) {
            mutex::lock(session).insert(key.to_vec(), context.to_vec());
        }
    }

    fn is_linearizable(&self, key: &[u8]) -> bool {
        matches!(self.sender.cluster.mode(key), Some(Mode::Register | Mode::Chain))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("level", &self.level).finish_non_exhaustive()
    }
}
