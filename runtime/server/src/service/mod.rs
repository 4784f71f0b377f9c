//! The request path that RESP, HTTP and gRPC share: authorization, limits, context tokens, errors and metrics.
//!
//! ```text
//! RESP session (event loop) -> checks ------------------> node -> RequestContext -> reply
//! HTTP, gRPC (own threads)  -> Client -> checks -> queue -> node -> RequestContext -> response
//! ```
//!
//! A RESP session pipelines its requests on the event loop, so it calls `checks` and `outcome` directly. The other
//! protocols use a [`Client`], which calls the same functions around a bounded queue to the event loop.
//!
//! | file | contents |
//! |---|---|
//! | `error` | the typed error, whose kind each protocol maps to its status codes |
//! | `checks` | rights, and limits on keys and batches |
//! | `level` | the names of consistency levels |
//! | `token` | causal contexts and retry tokens as authenticated text |
//! | `client_ids` | issues client ids, and binds request ids to their user |
//! | `outcome` | turns the node's response into metrics and an error |
//! | `slots` | the limit on clients, across protocols |
//! | `memory` | the budget for requests and replies, across protocols |
//! | `queue` | hands requests from other threads to the event loop |
//! | `client` | typed operations on behalf of one user |
//! | `scan` | listing keys on behalf of one user |
//! | `scan_budget` | where a reply of a listing ends, whichever keys are hidden from its user |
//! | `range` | the pages of one reply of a range |

pub(crate) mod checks;
mod client;
pub(crate) mod client_ids;
mod error;
pub(crate) mod level;
pub(crate) mod memory;
pub(crate) mod outcome;
mod queue;
pub(crate) mod range;
mod scan;
pub(crate) mod scan_budget;
mod slots;
pub mod token;

pub(crate) use client::{BATCH_BYTES_MAX, Client, Entry, Options, Written};
pub(crate) use error::{ErrorKind, ServiceError};
pub(crate) use queue::{Call, Service};
pub(crate) use scan::{Listing, ScanOptions};
pub(crate) use slots::{ClientSlot, ClientSlots};
