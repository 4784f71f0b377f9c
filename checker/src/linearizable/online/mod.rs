//! Online linearizability checking of registers: consumes invocations and returns in time order, and reports the first
//! illegal return immediately.
//!
//! This module tracks many keys and their status so far; `OnlineKey` checks a single key. Memory use is proportional to
//! the open operations and the writes that they may still observe.
//!
//! Failed compare-and-sets that do not report the value they saw cannot be checked. They are only counted.

mod key;

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{KeyId, Operation, Time};
use crate::model::rules::FailedCas;
use crate::options::Options;
use crate::report::{Anomaly, Verdict};
pub(crate) use key::{ConfirmedWrite, Contradiction, OnlineKey, ReturnOutcome};

/// A caller-chosen identifier of an operation.
pub type CallId = u64;

/// A return that no order of the operations explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Illegal {
    /// The key.
    pub key: KeyId,
    /// The time of the return.
    pub at: Time,
    /// The kind of violation.
    pub anomaly: Anomaly,
    /// The operation whose return was illegal.
    pub call: CallId,
    /// The operations that it conflicts with, as far as they are still in memory.
    pub others: Vec<CallId>,
}

/// The status of an online check so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OnlineStatus {
    /// Number of keys without a verdict, because a result could have come from more than one write.
    pub undecided_keys: usize,
    /// Number of failed compare-and-sets that were not checked, because they only imply what the value was not.
    pub unjudged_calls: u64,
    /// Number of illegal returns so far.
    pub illegal: u64,
    /// Number of blocks and open operations currently in memory.
    pub held: usize,
}

impl OnlineStatus {
    /// Returns the verdict so far. It is `Ok` only if every operation was checked.
    pub fn verdict(&self) -> Verdict {
        if self.illegal > 0 {
            Verdict::Violation
        } else if self.undecided_keys > 0 || self.unjudged_calls > 0 {
            Verdict::Unknown
        } else {
            Verdict::Ok
        }
    }
}

/// An online linearizability checker for many register keys.
#[derive(Clone, Debug)]
pub struct Online {
    init: Value,
    failed_cas: FailedCas,
    keys: FastMap<KeyId, OnlineKey>,
    /// The version that reads of the initial value carry, if all versions are announced in advance.
    init_version: Option<Value>,
    unchecked_calls: u64,
    illegal: u64,
}

impl Online {
    /// Creates a checker with an empty history.
    pub fn new(options: &Options) -> Self {
        Online {
            init: options.init.clone(),
            failed_cas: options.failed_cas,
            keys: FastMap::default(),
            init_version: None,
            unchecked_calls: 0,
            illegal: 0,
        }
    }

    /// Declares that each write's version is announced with [`Self::on_version`] before any result can carry it, and
    /// that reads of the initial value carry the version `init`. A result is then never attributed to a write whose
    /// version is still unknown. Applies to keys first seen after this call.
    #[must_use]
    pub fn with_announced_versions(mut self, init: Value) -> Self {
        self.init_version = Some(init);
        self
    }

    /// Records that an operation was invoked at `call.invoke`. The value it writes is known at this point; the value it
    /// reads is not.
    ///
    /// # Panics
    /// If the events of a key are not in time order, or if the ID of an open operation is reused.
    pub fn on_invoke(&mut self, id: CallId, call: &Operation) {
        let Online { init, init_version, .. } = self;
        let new = || OnlineKey::new(init.clone(), init_version.clone());
        self.keys.entry(call.key).or_insert_with(new).on_invoke(id, call);
    }

    /// Announces the version of a write before its result arrives, if it ever does. Only the first announcement is
    /// used. If a result with a different version was already attributed to this write, the key becomes undecided.
    pub fn on_version(&mut self, id: CallId, key: KeyId, version: Value) {
        if let Some(key) = self.keys.get_mut(&key) {
            key.on_version(id, version);
        }
    }

    /// Records that an operation returned at `call.ret`, with its result. Report an unknown outcome as soon as it is
    /// known to be unknown.
    ///
    /// # Panics
    /// If the operation was not invoked, or if the events of a key are not in time order.
    pub fn on_return(&mut self, id: CallId, call: &Operation) -> Result<(), Illegal> {
        let key = self.keys.get_mut(&call.key).expect("an operation is invoked before it returns");
        match key.on_return(id, call, self.failed_cas) {
            Ok(ReturnOutcome::Checked(_)) => Ok(()),
            Ok(ReturnOutcome::Unchecked) => {
                self.unchecked_calls += u64::from(!key.undecided);
                Ok(())
            }
            Err(Contradiction { anomaly, others }) => {
                self.illegal += 1;
                Err(Illegal { key: call.key, at: call.ret, anomaly, call: id, others })
            }
        }
    }

    /// Returns whether the key has no verdict, because a result could have come from more than one write.
    pub fn is_undecided(&self, key: KeyId) -> bool {
        self.keys.get(&key).is_some_and(|key| key.undecided)
    }

    /// Returns the status so far.
    pub fn status(&self) -> OnlineStatus {
        OnlineStatus {
            undecided_keys: self.keys.values().filter(|key| key.undecided).count(),
            unjudged_calls: self.unchecked_calls,
            illegal: self.illegal,
            held: self.keys.values().map(OnlineKey::items_in_memory).sum(),
        }
    }
}
