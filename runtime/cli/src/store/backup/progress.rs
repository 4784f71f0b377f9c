//! The two keys in which a restore keeps its state in the target. Both are named after the backup, written before the
//! first entry and deleted after the last. So a restore needs no writable directory, resumes from any machine, and finds
//! no progress in another cluster.
//!
//! The *progress* is the number of leading files that have been written. The other key is a [`Sentinel`].

use super::failure;
use super::manifest::Hex;
use super::session::Session;
use crate::shared::exit::{Exit, Failure};
use crate::store::transfer::layout::Layout;
use crate::store::transfer::sentinel::{Keys, Replicas, Sentinel};

pub(super) struct Progress {
    key: Vec<u8>,
    sentinel: Sentinel,
}

impl Progress {
    pub(super) fn new(layout: &Layout, backup: Hex) -> Self {
        let key = layout.temporary_key(&format!("quorate-restore:{backup}"));
        Self { sentinel: Sentinel { key: [&key[..], b":sentinel"].concat(), value: String::new() }, key }
    }

    /// Returns the progress of an earlier attempt, if there was one.
    pub(super) fn load(&self, session: &mut Session<'_>) -> Result<Option<u16>, Failure> {
        let values = session.read(&self.key, Replicas::Usual)?;
        Ok(values.iter().filter_map(|value| str::from_utf8(value).ok()?.parse().ok()).max())
    }

    pub(super) fn begin(&self, session: &mut Session<'_>, leading: u16) -> Result<(), Failure> {
        self.save(session, leading)?;
        self.sentinel.place(session)
    }

    pub(super) fn save(&self, session: &mut Session<'_>, leading: u16) -> Result<(), Failure> {
        session.write(&self.key, Some(&leading.to_string()))
    }

    /// Deletes both keys, or fails if the target has lost keys since [`Self::begin`].
    pub(super) fn finish(&self, session: &mut Session<'_>) -> Result<(), Failure> {
        if !self.sentinel.is_present(session)? {
            self.save(session, 0)?;
            return Err(failure(
                Exit::Temporary,
                "the target has lost keys during the restore, for example to FLUSHDB, so restored keys may be missing",
            ));
        }
        self.sentinel.remove(session)?;
        session.write(&self.key, None)
    }
}
