//! Reads the steps of a node recording of format 1, which the releases up to 0.5.0 wrote, into today's types.
//!
//! That format had the types of cluster version 1. Reading a step takes two passes: `names` rewrites its JSON with today's
//! names, and `envelopes` opens the values in which it held everything newer.
//!
//! The format also left out some details of an effect. `details` removes them, so that a replay can compare the rest. An
//! effect that the format could not express equals no recorded one, so a new variant needs no code here.

mod details;
mod envelopes;
mod names;

pub(super) use details::{restore_owner, without_details};

use quorate_core::{Effect, Input};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

pub(super) fn read_input(json: Value) -> serde_json::Result<Input> {
    parse(json, "input").map(envelopes::open_input)
}

pub(super) fn read_effect(json: Value) -> serde_json::Result<Effect> {
    parse(json, "effects").map(envelopes::open_effect)
}

/// Deserializes an input of a plan trace. Earlier releases wrote it in format 1, whose reader leaves today's form as it is.
pub(crate) fn deserialize_input<'de, D: Deserializer<'de>>(from: D) -> Result<Box<Input>, D::Error> {
    if !from.is_human_readable() {
        return Deserialize::deserialize(from);
    }
    read_input(Value::deserialize(from)?).map(Box::new).map_err(D::Error::custom)
}

fn parse<T: DeserializeOwned>(mut json: Value, field: &str) -> serde_json::Result<T> {
    names::rewrite(&mut json, field)?;
    serde_json::from_str(&json.to_string())
}
