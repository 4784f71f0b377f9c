//! Console output and the memory limit, shared by the Quorate server and its command line.
//!
//! | module             | contents                                                          |
//! |--------------------|-------------------------------------------------------------------|
//! | [`stderr`]         | a writer for standard error that a slow reader cannot block       |
//! | [`mod@format`]     | sizes, counts and durations in human-readable form                |
//! | [`units`]          | parsing of durations and sizes                                    |
//! | [`failure_counts`] | counts of failed and slow requests, which are logged as a summary |
//! | [`memory`]         | the memory limit of the machine or the container                  |

pub mod failure_counts;
pub mod format;
pub mod memory;
pub mod stderr;
pub mod units;
