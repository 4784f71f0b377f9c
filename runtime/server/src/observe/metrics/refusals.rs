//! Counts the Redis commands that were refused as unsupported, because many libraries hide such errors.
//!
//! The names come from the server's own tables, so their number is bounded and none is a client's text.

use super::Metrics;
use super::labels::CommandLabel;
use std::collections::BTreeMap;
use std::sync::PoisonError;
use tracing::warn;

impl Metrics {
    /// Counts one refusal, and logs the first of each command.
    pub(crate) fn count_refused_command(&self, command: &'static str, reason: &str) {
        self.refused_commands.get_or_create(&CommandLabel { command }).inc();
        let mut counts = self.refusal_counts.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts.entry(command).or_default();
        *count += 1;
        if *count == 1 {
            warn!(ev = "command.refused", command, "refused {command}, which the client may not report: {reason}");
        }
    }

    /// Returns the number of refusals of each command.
    pub(crate) fn refusal_counts(&self) -> BTreeMap<&'static str, u64> {
        self.refusal_counts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
