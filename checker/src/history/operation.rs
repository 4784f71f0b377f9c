//! A single operation of a history.

use super::log_messages::Seek;
use super::{ClientId, FailedCas, KeyId, Kind, Level, NEVER, Outcome, Time};
use crate::Value;
use std::sync::Arc;

/// Rarely used fields, boxed so that most operations stay small.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Extras {
    expected: Value,
    seen: Option<Value>,
    version: Option<Value>,
    error: Option<Arc<String>>,
    seek: Option<Box<Seek>>,
}

impl Extras {
    fn bytes(&self) -> usize {
        let values = [Some(&self.expected), self.seen.as_ref(), self.version.as_ref()];
        let error = self.error.as_ref().map_or(0, |error| size_of::<String>() + error.len());
        size_of::<Extras>() + values.into_iter().flatten().map(Value::heap_bytes).sum::<usize>() + error
    }
}

const NO_EXTRAS: Extras = Extras { expected: Value::Absent, seen: None, version: None, error: None, seek: None };

/// What a failed compare-and-set shows about its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailedSwap<'a> {
    /// It may have failed for any reason.
    Nothing,
    /// The key held this value.
    Saw(&'a Value),
    /// The key held another value than the expected one.
    Differed,
}

/// One operation, with its time interval and outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The client that invoked it.
    pub client: ClientId,
    /// The key that it operates on.
    pub key: KeyId,
    /// The 1-based line in the source file, or 0 if it did not come from a file.
    pub line: u32,
    /// The kind of operation.
    pub kind: Kind,
    /// The outcome.
    pub outcome: Outcome,
    /// The requested consistency level.
    pub level: Level,
    /// Whether the history marks it as a final operation, invoked after the workload ended.
    pub is_final: bool,
    /// The value that was read, written, appended or added. For a compare-and-set, the new value.
    pub value: Value,
    /// The time of the invocation.
    pub invoke: Time,
    /// The time of the return, or [`NEVER`] if it did not return.
    pub ret: Time,
    extras: Option<Box<Extras>>,
}

impl Operation {
    /// Creates a successful operation. Set another outcome with [`Operation::unknown`] or [`Operation::failed`].
    pub fn new(client: ClientId, key: KeyId, kind: Kind, value: Value, invoke: Time, ret: Time) -> Self {
        Operation {
            client,
            key,
            line: 0,
            kind,
            outcome: Outcome::Ok,
            level: Level::Unspecified,
            is_final: false,
            value,
            invoke,
            ret,
            extras: None,
        }
    }

    /// Creates a successful compare-and-set.
    pub fn cas(client: ClientId, key: KeyId, expected: Value, new: Value, invoke: Time, ret: Time) -> Self {
        let mut operation = Operation::new(client, key, Kind::Cas, new, invoke, ret);
        operation.extras_mut().expected = expected;
        operation
    }

    /// Marks the outcome as unknown. The operation then has no end, because it may take effect after its client gave
    /// up.
    #[must_use]
    pub fn unknown(mut self) -> Self {
        self.outcome = Outcome::Unknown;
        self.ret = NEVER;
        self
    }

    /// Marks the operation as having definitely had no effect.
    #[must_use]
    pub fn failed(mut self) -> Self {
        self.outcome = Outcome::Fail;
        self
    }

    /// Sets the requested consistency level.
    #[must_use]
    pub fn at_level(mut self, level: Level) -> Self {
        self.level = level;
        self
    }

    /// Sets the version (or write ID) that the result carried.
    #[must_use]
    pub fn with_version(mut self, version: Value) -> Self {
        self.extras_mut().version = Some(version);
        self
    }

    /// Sets the value that a failed compare-and-set found instead of the expected one.
    #[must_use]
    pub fn having_seen(mut self, seen: Value) -> Self {
        self.extras_mut().seen = Some(seen);
        self
    }

    /// Returns the value that a compare-and-set expects. It is absent for other operations.
    pub fn expected(&self) -> &Value {
        &self.extras().expected
    }

    /// Returns the value that made a compare-and-set fail, if it was recorded.
    pub fn seen(&self) -> Option<&Value> {
        self.extras().seen.as_ref()
    }

    /// Returns the version in the result: a write's own version, or the version that a read observed.
    pub fn version(&self) -> Option<&Value> {
        self.extras().version.as_ref()
    }

    /// Returns the version if it must not be older than any seen before: the operation succeeded at a strong level.
    pub(crate) fn promised_version(&self) -> Option<&Value> {
        self.version().filter(|_| self.outcome == Outcome::Ok && !self.level.is_eventual())
    }

    /// Returns the error as the history states it (`:timeout`, `empty`), if one was recorded.
    pub fn error(&self) -> Option<&str> {
        self.extras().error.as_ref().map(|error| error.as_str())
    }

    /// Returns whether a failed compare-and-set implies a value mismatch: its error names one, or it has no error.
    pub fn implies_mismatch(&self) -> bool {
        self.error().is_none_or(is_mismatch)
    }

    /// Returns what a failed compare-and-set shows about its key.
    pub(crate) fn failed_swap(&self, meaning: FailedCas) -> FailedSwap<'_> {
        let is_mismatch = meaning == FailedCas::Mismatch && self.implies_mismatch();
        match self.seen() {
            Some(seen) if is_mismatch && seen == self.expected() => FailedSwap::Differed,
            // Recorders that write every field have null here after any error, so only a mismatch makes it a result.
            Some(seen) if is_mismatch || !seen.is_absent() => FailedSwap::Saw(seen),
            None if is_mismatch => FailedSwap::Differed,
            _ if meaning == FailedCas::Mismatch && self.has_missing_key_error() => FailedSwap::Saw(&Value::Absent),
            _ => FailedSwap::Nothing,
        }
    }

    /// Returns whether the error says that the key does not exist.
    pub(crate) fn has_missing_key_error(&self) -> bool {
        self.error().is_some_and(is_missing_key)
    }

    /// Returns whether it is a dequeue whose error says that the queue is empty.
    pub(crate) fn has_empty_queue_error(&self) -> bool {
        self.kind == Kind::Dequeue && self.error().is_some_and(is_empty_queue)
    }

    /// Returns the latest time at which it can take effect: its return if it succeeded or failed, otherwise [`NEVER`].
    pub fn end(&self) -> Time {
        match self.outcome {
            Outcome::Ok | Outcome::Fail => self.ret,
            Outcome::Unknown => NEVER,
        }
    }

    /// Returns the approximate heap size of the operation in bytes.
    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        self.value.heap_bytes() + self.extras.as_ref().map_or(0, |extras| extras.bytes())
    }

    fn extras(&self) -> &Extras {
        self.extras.as_deref().unwrap_or(&NO_EXTRAS)
    }

    /// Returns the value, the expected value and the seen value.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Value> {
        let extras = self.extras.iter_mut().flat_map(|extras| [Some(&mut extras.expected), extras.seen.as_mut()]);
        std::iter::once(&mut self.value).chain(extras.flatten())
    }

    /// Returns the logs in which the consumer of this poll may have moved since its client's previous poll.
    pub(crate) fn seek(&self) -> Option<&Seek> {
        self.extras().seek.as_deref()
    }

    /// Records a seek, if there is one.
    pub(crate) fn mark_seek(&mut self, seek: Option<Seek>) {
        if let Some(seek) = seek {
            self.extras_mut().seek = Some(Box::new(seek));
        }
    }

    pub(crate) fn set_expected(&mut self, expected: Value) {
        self.extras_mut().expected = expected;
    }

    pub(crate) fn set_seen(&mut self, seen: Option<Value>) {
        self.extras_mut().seen = seen;
    }

    pub(crate) fn set_version(&mut self, version: Option<Value>) {
        self.extras_mut().version = version;
    }

    pub(crate) fn set_error(&mut self, error: Option<&str>) {
        let error = error.filter(|error| !is_no_error(error));
        if error.is_some() || self.extras.is_some() {
            self.extras_mut().error = error.map(|error| Arc::new(error.to_string()));
        }
    }

    fn extras_mut(&mut self) -> &mut Extras {
        self.extras.get_or_insert_with(|| Box::new(NO_EXTRAS))
    }
}

/// Returns whether the text is what a program prints in the error field if there was no error.
pub(crate) fn is_no_error(error: &str) -> bool {
    const WORDS: [&str; 11] = ["", "-", "0", "[]", "false", "none", "null", "nil", "<nil>", "n/a", "ok"];
    WORDS.iter().any(|word| error.trim().eq_ignore_ascii_case(word))
}

/// Error prefixes that mean a value mismatch. They are matched as whole words, ignoring case and punctuation.
const MISMATCH_ERRORS: [&str; 5] =
    ["mismatch", "cas mismatch", "value mismatch", "precondition failed", "compare failed"];

fn is_mismatch(error: &str) -> bool {
    let normalized = error.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty());
    let normalized = normalized.map(str::to_ascii_lowercase).collect::<Vec<String>>().join(" ");
    MISMATCH_ERRORS
        .iter()
        .any(|known| normalized.strip_prefix(known).is_some_and(|rest| rest.is_empty() || rest.starts_with(' ')))
}

/// Returns whether an error says that the key does not exist. A bare "not found" counts, but not "leader not found".
fn is_missing_key(error: &str) -> bool {
    let name = plain_error_name(error);
    ["keydoesnotexist", "keynotfound", "nosuchkey"].iter().any(|known| name.starts_with(known))
        || ["notfound", "nokey"].contains(&name.as_str())
}

/// Returns whether an error says that the queue is empty. A bare "empty" counts, but not "empty response".
fn is_empty_queue(error: &str) -> bool {
    ["empty", "queueempty", "queueisempty", "emptyqueue"].contains(&plain_error_name(error).as_str())
}

/// Returns the letters of an error in lower case, without a leading "error" or "err".
fn plain_error_name(error: &str) -> String {
    let letters: String = error.chars().filter(char::is_ascii_alphabetic).map(|c| c.to_ascii_lowercase()).collect();
    letters.strip_prefix("error").or(letters.strip_prefix("err")).unwrap_or(&letters).to_string()
}

/// Returns whether the linearizability check skips the operation because of its consistency level.
pub(crate) fn is_weak_read(operation: &Operation) -> bool {
    operation.kind == Kind::Read && operation.outcome == Outcome::Ok && operation.level.is_eventual()
}
