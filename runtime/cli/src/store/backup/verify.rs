//! Reads the files of a finished backup, and compares them with the manifest.

use std::path::Path;

use super::entry::Entry;
use super::file::Reader;
use super::jobs::Jobs;
use super::manifest::{FileSummary, Manifest};
use super::{advise, failure};
use crate::shared::console::Console;
use crate::shared::exit::{Exit, Failure};

/// The number of damaged files that an error lists.
const LISTED_MAX: usize = 10;

/// A finished backup whose manifest is intact.
pub(super) struct Source<'a> {
    pub(super) directory: &'a Path,
    pub(super) manifest: Manifest,
}

impl<'a> Source<'a> {
    pub(super) fn open(directory: &'a Path) -> Result<Self, Failure> {
        Ok(Self { directory, manifest: Manifest::of_finished(directory)? })
    }

    /// Reads all files, and passes each entry to `inspect`. The error lists the damaged files.
    pub(super) fn verify(
        &self,
        console: &Console,
        jobs: &Jobs,
        threads: usize,
        inspect: impl Fn(Entry) + Sync,
    ) -> Result<(), Failure> {
        let partitions = 0..self.manifest.cluster.partitions;
        let damage = jobs.run((console, "files verified"), &mut vec![(); threads], partitions, |(), partition| {
            let read = self.read(jobs, partition, |entries| {
                entries.into_iter().for_each(&inspect);
                Ok(())
            });
            match read {
                Err(cause) if cause.exit == Exit::Violation => Ok(Some(cause.error.to_string())),
                other => other.map(|()| None),
            }
        })?;
        let damage: Vec<String> = damage.into_iter().flatten().collect();
        if damage.is_empty() {
            return Ok(());
        }
        let (count, files) = (damage.len(), self.manifest.files.len());
        let listed = damage[..count.min(LISTED_MAX)].join("\n  ");
        let cause = failure(Exit::Violation, format!("the backup is damaged in {count} of {files} files:\n  {listed}"));
        Err(advise(cause, "Copy those files again from where the backup was made, or use another backup"))
    }

    /// Passes each intact block of one file to `visit`, and then checks that this was the file in the manifest.
    pub(super) fn read(
        &self,
        jobs: &Jobs,
        partition: u16,
        visit: impl FnMut(Vec<Entry>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut reader = Reader::open(self.directory, self.manifest.id, partition)?;
        if read_to_end(&mut reader, jobs, visit)? != self.manifest.files[usize::from(partition)] {
            return Err(reader.damaged("its size, key count or checksum differs from the manifest"));
        }
        Ok(())
    }
}

/// Passes each remaining block to `visit`, and returns the summary of the file.
pub(super) fn read_to_end(
    reader: &mut Reader,
    jobs: &Jobs,
    mut visit: impl FnMut(Vec<Entry>) -> Result<(), Failure>,
) -> Result<FileSummary, Failure> {
    while let Some(entries) = reader.next_block()? {
        jobs.check()?;
        let keys = entries.len();
        visit(entries)?;
        jobs.count_keys(keys);
    }
    Ok(reader.summary())
}
