//! The two keys in which a restore keeps its state in the target. Both are named after the backup, written before the
//! first entry and deleted after the last. So a restore needs no writable directory and resumes from any machine.
//!
//! The *progress* is the number of leading files that have been written. The *sentinel* is written only once per attempt,
//! so it is missing at the end if the target has lost its keys meanwhile, for example to `FLUSHDB`.

use super::entry::{Entry, Value};
use super::failure;
use super::layout::Layout;
use super::manifest::Hex;
use super::session::Session;
use super::writes::{self, Existing, Replicas};
use crate::cli::exit::{Exit, Failure};

pub(super) struct Progress {
    key: Vec<u8>,
    sentinel: Vec<u8>,
}

impl Progress {
    pub(super) fn new(layout: &Layout, backup: Hex) -> Self {
        let prefix = layout.keyspaces.iter().map(|keyspace| &keyspace.prefix[..]).min().unwrap_or_default();
        let key = [prefix, format!("quorate-restore:{backup}").as_bytes()].concat();
        Self { sentinel: [&key[..], b":sentinel"].concat(), key }
    }

    /// Returns the progress of an earlier attempt, if there was one.
    pub(super) fn load(&self, session: &mut Session<'_>) -> Result<Option<u16>, Failure> {
        let values = read(session, &self.key, Replicas::Usual)?;
        Ok(values.iter().filter_map(|value| str::from_utf8(value).ok()?.parse().ok()).max())
    }

    pub(super) fn begin(&self, session: &mut Session<'_>, leading: u16) -> Result<(), Failure> {
        self.save(session, leading)?;
        write(session, &self.sentinel, Some(String::new()))
    }

    pub(super) fn save(&self, session: &mut Session<'_>, leading: u16) -> Result<(), Failure> {
        write(session, &self.key, Some(leading.to_string()))
    }

    /// Deletes both keys, or fails if the target has lost keys since [`Self::begin`].
    pub(super) fn finish(&self, session: &mut Session<'_>) -> Result<(), Failure> {
        // With a weak level, the first read can miss a key that exists.
        if read(session, &self.sentinel, Replicas::Usual)?.is_empty()
            && read(session, &self.sentinel, Replicas::All)?.is_empty()
        {
            self.save(session, 0)?;
            return Err(failure(
                Exit::Temporary,
                "the target has lost keys during the restore, for example to FLUSHDB, so restored keys may be missing",
            ));
        }
        write(session, &self.sentinel, None)?;
        write(session, &self.key, None)
    }
}

fn read(session: &mut Session<'_>, key: &[u8], replicas: Replicas) -> Result<Vec<Vec<u8>>, Failure> {
    let stored = session.retry(|session| writes::read(session, &[key], replicas))?;
    Ok(stored.into_iter().flat_map(|stored| stored.values).collect())
}

fn write(session: &mut Session<'_>, key: &[u8], text: Option<String>) -> Result<(), Failure> {
    let value = text.map(|text| Value { bytes: text.into_bytes(), expires_ms: None });
    writes::write(session, &[Entry { key: key.to_vec(), values: value.into_iter().collect() }], Existing::Unknown)
}
