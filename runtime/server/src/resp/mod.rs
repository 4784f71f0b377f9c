//! The Redis protocol (RESP2 and RESP3), implemented without I/O.
//!
//! A `Session` is the state of one connection, and the module `frontend` is its host. That reads bytes into
//! `read_buffer`, calls `execute_requests`, passes the resulting calls to the node, returns each response with
//! `on_response`, and writes the contents of `output`. Replies are sent in request order, regardless of the order of the
//! responses. This module never reads a clock, opens a socket or blocks.
//!
//! ```text
//! socket -> read_buffer -> decode -> session -> HostCall    -> node
//! socket <- output      <- reply  <- session <- on_response <- node
//! ```
//!
//! All sessions of a node share one [`Endpoint`]. It holds the clients' view of the cluster (which the host keeps up to
//! date), the limits and the users. Rights, errors and metrics come from the `service` module.
//!
//! | layer       | files                                                                                    |
//! |-------------|------------------------------------------------------------------------------------------|
//! | bytes       | `decode`, `reply`, `output`: request parsing and reply encoding                          |
//! | one request | `pipeline`, `join`, `render`, `options`: the state of a request, and its reply           |
//! | whole node  | `endpoint`, with `registry`, `stats`, `slowlog` and `bookmarks`: state of all sessions   |
//! | restores    | `restored_puts`: the puts that may exceed the sibling limits                             |
//! | connection  | `exchange`, using `client` and `login`: in-flight requests, reply ordering               |
//! | helpers     | `step`, `projection`: replies of string commands; `contexts`: causal contexts; `glob`    |
//! | commands    | `commands/`: one file of handlers per kind of command; `transaction`: `MULTI` state      |
//! | dispatch    | `commands`: the table of `command` rows; `unsupported`: errors for all other commands    |
//! | listings    | `listing/`: runs a `listing_command`, such as `SCAN` or `KEYS`, as rounds of calls       |
//! | scripts     | `script`, `shebang`, `script_request`: sources and calls; `scripting/`: runs the calls   |
//! | session     | `session`: the interface for the host; `tracker`: times and counts its commands          |
//!
//! The complete sequence for a host:
//!
//! ```text
//! while session.wants_input() and the socket has bytes:   read into session.read_buffer()
//! session.execute_requests(now, &mut calls)               also after completions, once per iteration and dirty session
//! for call in calls: node.handle(Client { call: CallId { connection, call.sequence }, request: call.request })
//! on Reply { call, response }:  session.on_response(now, call.sequence, response, &mut calls)    (may append calls)
//! once per iteration: write session.output() with one writev;  session.close() says whether and when to close
//! about once per second: session.on_tick(now)
//! the host counts connections and in-flight calls; the session counts completed requests
//! on a lost connection: the host sends the node `ClientGone` for each of session.waiting_calls(), then drops it
//! ```

mod bookmarks;
mod client;
mod command;
mod commands;
mod contexts;
mod decode;
mod endpoint;
mod exchange;
mod glob;
mod join;
mod listing;
mod listing_command;
mod login;
mod options;
mod output;
mod pipeline;
mod projection;
mod registry;
mod render;
mod reply;
mod restored_puts;
mod script;
mod script_request;
mod scripting;
mod session;
mod shared_version;
mod shebang;
mod slowlog;
mod stats;
mod step;
mod tracker;
mod transaction;
mod unsupported;

pub use crate::service::token;
pub(crate) use bookmarks::{Bookmarks, Position};
pub use decode::Malformed;
pub use endpoint::{Endpoint, SessionLimits};
pub use exchange::ScanRequest;
pub(crate) use exchange::{Close, HostCall, HostRequest, ListingResult, usage};
pub(crate) use glob::matches;
pub(crate) use listing::require_serving;
pub use output::Output;
pub(crate) use registry::Arrival;
pub(crate) use reply::{Protocol, Writer};
pub(crate) use script_request::ScriptReply;
pub(crate) use scripting::{
    Batch, FinishedBatch, InlineRunner, Interpreter, ScriptEffect, ScriptRunner, Scripts, Ticket,
};
pub(crate) use session::Session;
