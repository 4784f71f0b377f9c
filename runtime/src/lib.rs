//! The package of the `quorate` binary. The API of its library only keeps the paths of earlier releases working.
//!
//! New programs should depend on these crates directly:
//!
//! | crate             | contents                                                         |
//! |-------------------|------------------------------------------------------------------|
//! | `quorate-client`  | the async client of a cluster                                    |
//! | `quorate-server`  | hosts a node: event loop, peer connections, RESP, HTTP, settings |
//! | `quorate-storage` | the storage engine: write-ahead log files and an LSM tree        |
//! | `quorate-console` | non-blocking standard error, log macros, number formatting       |

#[doc(hidden)]
mod compat;

pub use compat::*;
pub use quorate_console as console;
