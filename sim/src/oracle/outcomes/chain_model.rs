//! A sequential model of one chain key: its value, its deadline, and the effect of each request.
//!
//! It shares no code with the core's evaluation, which would otherwise be checked against its own mistakes.

use bytes::Bytes;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Hlc, Version};
use quorate_traces::{KeyCondition, KeyStep, Ttl};
use serde::{Deserialize, Serialize};

/// A client's request, in the form of a transaction. A read has no steps.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ChainRequest {
    #[serde(with = "crate::as_json")]
    pub(crate) steps: std::sync::Arc<Vec<KeyStep>>,
    pub(crate) watched: Option<Version>,
    /// If the watched key was missing, the number of states that it had been through when the watch began.
    pub(crate) missing_at: Option<usize>,
    /// Whether the response shows the key's earlier state.
    pub(crate) returns_results: bool,
    /// Whether all of the request's calls carry one ID, so that at most one of them may take effect.
    pub(crate) has_id: bool,
}

/// The state of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::oracle) struct KeyModel {
    pub(in crate::oracle) value: Option<Bytes>,
    pub(in crate::oracle) deadline: Option<Deadline>,
}

/// An expiry time, and the head on whose wall clock it is based.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::oracle) struct Deadline {
    pub(in crate::oracle) at: Hlc,
    pub(in crate::oracle) setter: usize,
}

/// The head that evaluates a request, and its wall clock at that moment.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) node: usize,
    pub(crate) wall_clock: Hlc,
}

impl ChainRequest {
    /// Returns whether the request can be evaluated without the key's state.
    pub(in crate::oracle) fn is_blind(&self) -> bool {
        let overwrites = |step: &KeyStep| match step {
            KeyStep::Set(KeyCondition::Always, _, ttl) => *ttl != Some(Ttl::AsBefore),
            step => *step == KeyStep::Delete(KeyCondition::Always),
        };
        !self.steps.is_empty() && !self.returns_results && self.watched.is_none() && self.steps.iter().all(overwrites)
    }

    /// Returns the state that the request writes to a key with this version and state, if it writes.
    pub(in crate::oracle) fn evaluate(
        &self,
        version: Version,
        state: &KeyModel,
        head: Head,
        bytes_max: usize,
    ) -> Option<KeyModel> {
        if self.watched.is_some_and(|watched| watched != version) {
            return None;
        }
        self.steps.iter().fold(None, |written: Option<KeyModel>, step| {
            let next = written.as_ref().unwrap_or(state).after(step, head);
            next.filter(|next| next.value.as_ref().is_none_or(|value| value.len() <= bytes_max)).or(written)
        })
    }
}

impl KeyModel {
    pub(in crate::oracle) fn expires_at(&self) -> Option<Hlc> {
        self.deadline.map(|deadline| deadline.at)
    }

    /// Returns the state after a step, or `None` if the step writes nothing.
    fn after(&self, step: &KeyStep, head: Head) -> Option<Self> {
        let keeping_deadline = |value: Bytes| Self { value: Some(value), deadline: self.deadline };
        let expiring = |value: Bytes, micros: u64| match head.wall_clock.expiry_after(Duration::from_micros(micros)) {
            at if at <= head.wall_clock => Self::default(),
            at => Self { value: Some(value), deadline: Some(Deadline { at, setter: head.node }) },
        };
        match step {
            KeyStep::Read => None,
            KeyStep::Set(when, value, ttl) => self.meets(when).then(|| match *ttl {
                None => Self { value: Some(value.0.clone()), deadline: None },
                Some(Ttl::AsBefore) => keeping_deadline(value.0.clone()),
                Some(Ttl::For(micros)) => expiring(value.0.clone(), micros),
            }),
            KeyStep::Delete(when) => self.meets(when).then(Self::default),
            KeyStep::Add(by) => {
                let text = std::str::from_utf8(self.value.as_deref().unwrap_or(b"0")).ok()?;
                let number = text.parse::<i64>().ok().filter(|number| number.to_string() == text)?;
                Some(keeping_deadline(number.checked_add(*by)?.to_string().into()))
            }
            KeyStep::Append(more) => {
                Some(keeping_deadline([self.value.as_deref().unwrap_or_default(), &more.0].concat().into()))
            }
            KeyStep::Expire(micros) => Some(expiring(self.value.clone()?, *micros)),
            KeyStep::Persist => self.deadline.map(|_| Self { value: self.value.clone(), deadline: None }),
            other => unreachable!("the model lacks the step {other:?}"),
        }
    }

    fn meets(&self, condition: &KeyCondition) -> bool {
        match condition {
            KeyCondition::Always => true,
            KeyCondition::Absent => self.value.is_none(),
            KeyCondition::Equals(value) => self.value.as_ref() == Some(&value.0),
            other => unreachable!("the model lacks the condition {other:?}"),
        }
    }
}
