//! Logical backup and restore, as an ordinary client of the cluster.
//!
//! A backup scans each partition with `Q.SCAN` into its own file, and writes a manifest once all files are durable. A
//! restore verifies all files, checks that the target is empty and can hold them, and then writes each value with
//! `Q.PUT`. Both hold one page or block per connection in memory, and resume at the granularity of a file.
//! The rules for identity, resumption and accounting are in [`crate::store::transfer`].
//!
//! | modules | contents |
//! |---|---|
//! | `entry`, `file`, `manifest`, `directory` | the format, and the order of writes that makes it crash-safe |
//! | `jobs` | worker threads, progress and interruption |
//! | `link`, `session`, `scan`, `writes` | checked requests to the cluster, with retries and failover |
//! | `create`, `verify`, `restore`, `target`, `progress` | the operations |
//! | `survivor` | a backup from the data directory of one stopped member, without a cluster |
//! | `command` | flags and output |

mod command;
mod create;
mod directory;
mod entry;
mod file;
mod jobs;
mod link;
mod manifest;
mod progress;
mod restore;
mod scan;
mod session;
mod survivor;
mod target;
mod verify;
mod writes;

use std::fmt::Display;
use std::io;
use std::path::Path;

pub(crate) use command::{Backup, Restore};
pub(super) use target::check_cluster_empty;

use super::error_reply::printable;
use super::transfer::{advise, failure};
use crate::shared::exit::{Exit, Failure};

/// Reports a file of a backup whose contents are wrong. `problem` may quote those contents.
fn damaged(path: &Path, problem: impl Display) -> Failure {
    failure(Exit::Violation, printable(&format!("{}: {problem}", path.display())))
}

fn io_failure(path: &Path, error: io::Error) -> Failure {
    failure(Exit::Io, format!("{}: {error}", path.display()))
}
