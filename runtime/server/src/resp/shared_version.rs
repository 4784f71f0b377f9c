//! The shared version of an `MSET` on `lww` keys: of two such commands, the same one wins every key.
//!
//! The first key is an ordinary put, and the others are written with the version that it got. A key may hold a newer
//! version from a write that was acknowledged before the command began. All keys are then written once more, beginning
//! with that key, and with a version above it. As for a single put, that second pass is the last.

use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::io::input::{Command, Lifetime};
use quorate_core::types::version::{CausalContext, Version};

#[derive(Debug, Default)]
pub(super) struct SharedVersion {
    /// The version of this pass, once its first key has been stored.
    version: Option<Version>,
    /// The highest version above that of the first pass, and the position of the key that holds it.
    newer: Option<(Version, usize)>,
    is_second_pass: bool,
}

impl SharedVersion {
    pub(super) fn is_known(&self) -> bool {
        self.version.is_some()
    }

    pub(super) fn is_second_pass(&self) -> bool {
        self.is_second_pass
    }

    /// Returns the write of the next key.
    pub(super) fn command(&self, value: Bytes) -> Command {
        let Some(version) = self.version else {
            let context = self.newer.map(|(newer, _)| CausalContext::of(newer.into()));
            return Command::Put { value, ttl: Lifetime::Forever, context, presented: None };
        };
        Command::PutAt { value, version, context: None }
    }

    /// Records the response for the key at `position`. Returns an error if the key cannot be written any more.
    pub(super) fn on_response(&mut self, position: usize, response: &ClientResponse) -> Option<String> {
        let version = *self.version.get_or_insert(response.version);
        let is_unstored = matches!(response.outcome, Outcome::Unmet { .. });
        if self.is_second_pass {
            return is_unstored
                .then(|| "TRYAGAIN the command took longer than gc.delay; nothing was written".to_owned());
        }

        if response.version > version || is_unstored {
            self.newer = self.newer.max(Some((response.version, position)));
        }
        None
    }

    /// Ends the first pass. If another is needed, returns the position of the key with which it must begin: only that
    /// key's replicas can confirm a version that is far ahead of this node's clock.
    pub(super) fn begin_second_pass(&mut self) -> Option<usize> {
        let (_, position) = self.newer?;
        self.version = None;
        self.is_second_pass = true;
        Some(position)
    }
}
