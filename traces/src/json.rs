//! JSON for the types that the other crates of the workspace store or show.
//!
//! Serde's code is generic, and is compiled again in every crate that calls it, and for every way of reading and writing.
//! These functions are not generic, and this crate reads and writes JSON only as text.

use crate::environment::{LayoutPlan, MessageDelays};
use crate::frontend::{FrontendInput, FrontendPlan};
use crate::lines::to_text;
use crate::{Directive, FaultRecord, KeyStep, NetworkPlan, Op, OperatorStep, Plan, ScanPlan, TransactionPlan};
use std::collections::BTreeMap;

/// A value with a JSON form.
pub trait Json: Sized {
    /// Returns the value as one line of JSON.
    fn to_json(&self) -> String;

    /// Parses a value.
    ///
    /// # Errors
    /// Fails if `text` is not the JSON form of this type.
    fn from_json(text: &str) -> serde_json::Result<Self>;
}

macro_rules! impl_json {
    ($($type:ty),* $(,)?) => {$(
        impl Json for $type {
            fn to_json(&self) -> String {
                to_text(self)
            }

            fn from_json(text: &str) -> serde_json::Result<Self> {
                serde_json::from_str(text)
            }
        }
    )*};
}

impl_json! {
    Plan, NetworkPlan, ScanPlan, FaultRecord, Directive, Option<LayoutPlan>, Option<MessageDelays>,
    Vec<Op>, Vec<OperatorStep>, Vec<KeyStep>, BTreeMap<u32, TransactionPlan>,
    FrontendPlan, Vec<FrontendInput>, quorate_core::Input, quorate_core::Effect,
}
