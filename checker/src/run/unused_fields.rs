//! Finds the fields that a format defines and a history has, but that the requested check does not use.
//!
//! Each could show a violation to another check, so the report names them.

use std::collections::{BTreeMap, BTreeSet};

use crate::Value;
use crate::history::{Kind, Operation, Outcome};
use crate::model::ModelKind;

/// Which optional fields the check of a key uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct UsedFields {
    pub(super) version: bool,
    pub(super) is_final: bool,
}

/// The unused fields of a history, each with the kinds of operation that have it.
#[derive(Debug, Default)]
pub(super) struct UnusedFields(BTreeMap<&'static str, BTreeSet<Kind>>);

impl UnusedFields {
    #[inline]
    pub(super) fn record(&mut self, operation: &Operation, model: ModelKind, used: UsedFields) {
        let (kind, is_ok) = (operation.kind, operation.outcome == Outcome::Ok);
        let mut add = |field| _ = self.0.entry(field).or_default().insert(kind);

        let is_token = kind == Kind::Acquire && model == ModelKind::FencedLock;
        if matches!(kind, Kind::Acquire | Kind::Release)
            && is_ok
            && !is_token
            && !matches!(operation.value, Value::Absent | Value::Any)
        {
            add("value");
        }
        if operation.version().is_some() && is_ok && !used.version && kind != Kind::Send {
            add("version");
        }
        // The error of a compare-and-set says whether it failed because of a mismatch.
        if operation.outcome == Outcome::Fail && kind != Kind::Cas && operation.error().is_some() {
            add("error");
        }
        if operation.is_final && !(used.is_final && kind == Kind::Read) {
            add("final");
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.keys().copied()
    }

    pub(super) fn note(&self) -> Option<String> {
        let describe = |(field, kinds): (&&str, &BTreeSet<Kind>)| {
            format!("\"{field}\" ({})", kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", "))
        };
        let fields: Vec<String> = self.0.iter().map(describe).collect();
        (!fields.is_empty()).then(|| format!("fields that this check does not use: {}", fields.join(", ")))
    }
}
