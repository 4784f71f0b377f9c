//! The code that both the offline commands and the store's commands use.
//!
//! | module        | contents                                                               |
//! |---------------|------------------------------------------------------------------------|
//! | `console`     | results, diagnostics and progress                                      |
//! | `escape`      | makes text from a file safe to print                                   |
//! | `exit`        | exit codes, and the failure of a command                               |
//! | `files`       | refuses paths that are not local, and outputs that overwrite inputs    |
//! | `input_file`  | reads input files in any encoding and compression                      |
//! | `units`       | parsers for durations, sizes and counts                                |
//! | `current_exe` | runs this executable again                                             |
//! | `version`     | `quorate version`, and the identity of this build                      |
//! | `workload`    | generates the requests of `quorate bench` and `quorate sim experiment` |

pub(super) mod console;
pub(super) mod current_exe;
pub(super) mod escape;
pub(super) mod exit;
pub(super) mod files;
pub(super) mod input_file;
pub(super) mod units;
pub(super) mod version;
#[cfg(feature = "store")]
pub(super) mod workload;
