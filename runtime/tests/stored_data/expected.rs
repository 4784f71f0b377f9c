//! The expected contents of a fixture, as recorded by the release that wrote it, and their comparison with a node's
//! replies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Deserialize;

use crate::support::Node;

/// The file `expected.json`: see `write-stored-data`.
#[derive(Deserialize)]
pub(crate) struct Expected {
    pub(crate) written_at_ms: i64,
    keys: Vec<Entry>,
    held: BTreeMap<String, Vec<Hex>>,
    hinted: BTreeMap<String, Vec<Hex>>,
}

#[derive(Deserialize)]
struct Entry {
    key: Hex,
    values: Vec<Hex>,
    version: Option<String>,
    expires_at_ms: Option<i64>,
}

#[derive(Deserialize)]
#[serde(from = "String")]
struct Hex(Vec<u8>);

impl From<String> for Hex {
    fn from(text: String) -> Self {
        Self(from_hex(&text))
    }
}

impl Expected {
    /// Returns the keys that the replicas on node `name` held when it stopped.
    pub(crate) fn held_by(&self, name: &str) -> BTreeSet<Vec<u8>> {
        self.held[name].iter().map(|key| key.0.clone()).collect()
    }

    /// Returns the keys for which other nodes hold pending hints for node `name`.
    pub(crate) fn hinted_for(&self, name: &str) -> BTreeSet<Vec<u8>> {
        self.hinted[name].iter().map(|key| key.0.clone()).collect()
    }

    /// Reads every key through a node whose clock is `clock_offset_s` ahead of ours.
    pub(crate) fn verify(&self, node: &Node, clock_offset_s: i64) {
        assert!(!self.keys.is_empty());
        for Entry { key: Hex(key), values, version, expires_at_ms } in &self.keys {
            let shown = key.escape_ascii();
            let reply = node.call_until_ok(&[b"Q.GET", key, b"META"]);
            let mut found: Vec<_> = reply.field("values").items().iter().map(|value| value.bytes()).collect();
            found.sort_unstable();
            let is_equal = found.iter().copied().eq(values.iter().map(|value| &value.0[..]));
            assert!(is_equal, "{shown} has {} values that differ from the {} expected", found.len(), values.len());
            if let Some(version) = version {
                assert_eq!(reply.field("version").text(), *version, "the version of {shown}");
            }
            if let Some(expires_at_ms) = expires_at_ms {
                let before = now_ms();
                let left = node.call_until_ok(&[b"PTTL", key]).integer();
                let answered_at = expires_at_ms - left - clock_offset_s * 1_000;
                // The fixture's expiry time was computed shortly before the write, so allow some slack.
                assert!((before - 5_000..=now_ms() + 5_000).contains(&answered_at), "{shown} has {left} ms left");
            }
        }
    }
}

pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

pub(crate) fn from_hex(text: &str) -> Vec<u8> {
    let digit = |digit: u8| char::from(digit).to_digit(16).unwrap() as u8;
    text.trim().as_bytes().chunks(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}
