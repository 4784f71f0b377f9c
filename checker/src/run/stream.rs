//! Checks a stream of events, and counts what that check examined.

use std::io::Read;

use super::coverage::Coverage;
use crate::format::read::{ReadError, StreamDetails, StreamReport, check_events};
use crate::history::{KeySelection, Meaning};
use crate::options::Options;
use crate::report::Verdict;

/// The results of a streaming check.
pub(super) struct CheckedStream {
    pub(super) report: StreamReport,
    pub(super) details: StreamDetails,
    pub(super) coverage: Coverage,
    /// The verdict of the online checker, however little it examined.
    pub(super) found: Verdict,
}

/// Checks a stream of events in the native format.
pub fn check_stream(input: impl Read, options: &Options) -> Result<StreamReport, ReadError> {
    check_stream_with(input, KeySelection::default(), &|_| options.clone()).map(|checked| checked.report)
}

/// Like [`check_stream`], for the selected keys, with options that depend on the stream's header.
pub(super) fn check_stream_with(
    input: impl Read,
    selection: KeySelection<'_>,
    options_for: &dyn Fn(&Meaning) -> Options,
) -> Result<CheckedStream, ReadError> {
    let options = options_for(&Meaning::default());
    let mut coverage = Coverage::of_stream(&options, selection);
    let (mut report, details) = check_events(input, selection, options_for, &mut |operation, keys, failed_cas| {
        coverage.record_streamed(operation, keys, failed_cas);
    })?;
    coverage.unknown_fields = details.ignored.names().to_vec();
    coverage.finish();

    let found = report.verdict;
    report.verdict = coverage.tally.conclude(found, &options);
    Ok(CheckedStream { report, details, coverage, found })
}
