//! The result of a finished import, as text or JSON.

use std::time::Duration;

use quorate_server::client::text_or_base64;
use serde_json::json;

use super::state::State;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit};
use crate::shared::units::{format_duration, grouped};
use crate::store::error_reply::printable;

pub(super) struct Report {
    pub(super) state: State,
    /// The number of keys that the source has evicted since the first attempt began, if it is known.
    pub(super) evicted_keys: Option<u64>,
    /// The questions about the source that stay open without `INFO`.
    pub(super) unchecked: Vec<&'static str>,
}

const EVICTIONS: &str = "whether the source has evicted keys";
const TARGET_LOSS: &str = "whether the target was flushed meanwhile";

impl Report {
    pub(super) fn print(&self, console: &Console, took: Duration, accepts_skipped: bool) -> CommandResult {
        self.state.keys.assert_balanced();
        let is_ok = self.state.keys.skipped() == 0 || accepts_skipped;
        self.warn(console);
        let text = if console.format == Format::Text { self.text(console, took, is_ok) } else { self.json(took) };
        console.print(&ResultFile::default(), &(text + "\n"))?;
        Ok(if is_ok { Exit::Ok } else { Exit::Violation })
    }

    fn warn(&self, console: &Console) {
        let warn = |text: String| console.print_diagnostic("warning", text);
        if self.state.copied_without_all_replicas > 0 {
            warn(format!(
                "{} keys of siblings keyspaces were copied without reading all replicas, so they may also keep an \
                 earlier value or a duplicate; import again once every node is up",
                grouped(self.state.copied_without_all_replicas)
            ));
        }
        if let Some(keys @ 1..) = self.evicted_keys {
            warn(format!(
                "the source has evicted at least {} keys during the import (evicted_keys), and the target may lack \
                 them; raise its maxmemory to prevent that",
                grouped(keys)
            ));
        }
        for question in self.unchecked_of_source() {
            warn(format!("could not check {question}; that needs the source's INFO command"));
        }
        if self.state.sentinel.is_none() {
            warn(format!("could not check {TARGET_LOSS}; that needs the rights to read and write all keys"));
        }
    }

    fn unchecked_of_source(&self) -> impl Iterator<Item = &'static str> {
        self.evicted_keys.is_none().then_some(EVICTIONS).into_iter().chain(self.unchecked.iter().copied())
    }

    fn text(&self, console: &Console, took: Duration, is_ok: bool) -> String {
        let (tally, skipped_keys) = (&self.state.keys, &self.state.skipped_keys);
        let keys = skipped_keys.iter().map(|(key, reason)| format!("skipped {}: {reason}", key.escape_ascii()));
        let counts = tally
            .skipped_by_reason()
            .iter()
            .map(|(reason, count)| format!("{} skipped in all: {reason}", grouped(*count)));
        let vanished = (tally.vanished() > 0)
            .then(|| format!("{} vanished: expired, deleted or evicted after the listing", grouped(tally.vanished())));
        let lines: String = keys.chain(counts).chain(vanished).map(|line| printable(&line) + "\n").collect();

        let (label, advice) = if is_ok { ("OK", "") } else { ("FAIL", "; --skip-incompatible accepts that") };
        let (copied, skipped, took) = (grouped(tally.copied()), grouped(tally.skipped()), format_duration(took));
        lines + &console.color_verdict(&format!("{label}  copied {copied} keys in {took}, skipped {skipped}{advice}"))
    }

    fn json(&self, took: Duration) -> String {
        let State { keys: tally, skipped_keys, copied_without_all_replicas, sentinel, .. } = &self.state;
        let keys = skipped_keys.iter().map(|(key, reason)| json!({"key": text_or_base64(key), "reason": reason}));
        let unchecked = self.unchecked_of_source().chain(sentinel.is_none().then_some(TARGET_LOSS));
        let object = json!({
            "schema": "quorate.import/1", "copied_keys": tally.copied(), "skipped_by_reason": tally.skipped_by_reason(),
            "skipped_keys": keys.collect::<Vec<_>>(), "elapsed_ms": took.as_millis() as u64,
            "keys_without_all_replicas": copied_without_all_replicas, "listed_keys": tally.listed(),
            "vanished_keys": tally.vanished(), "evicted_keys": self.evicted_keys,
            "unchecked": unchecked.collect::<Vec<_>>(),
        });
        object.to_string()
    }
}
