//! A data directory as a whole: its formats, its migration, and the ways to read it while the node is stopped.
//!
//! | module            | contents                                                  |
//! |-------------------|-----------------------------------------------------------|
//! | `marker`          | the formats and the disk version of a data directory      |
//! | `format_1`        | the records, facts and files of release 303aaef           |
//! | `migration`       | crash-safe migration from format 1 to the current formats |
//! | `read_only`       | read-only views of a log and a tree                       |
//! | `inspect`         | examines a data directory without changing it             |
//! | `stored_replicas` | reads the keys in the data directory of a stopped node    |
//! | `mirrored_file`   | the server's records, each with a second copy             |
//! | `small_files`     | reports which small files of a data directory are damaged |

mod format_1;
pub mod inspect;
pub mod marker;
pub mod migration;
pub(crate) mod mirrored_file;
pub(crate) mod read_only;
pub(crate) mod small_files;
pub(crate) mod stored_replicas;
