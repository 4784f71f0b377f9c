//! RESP2 and RESP3, as any Redis client speaks them, without a socket in sight.
//!
//! A [`Session`] is one connection as a value. The host reads bytes into [`Session::read_buffer`], calls
//! [`Session::advance`], carries the [`SessionCall`]s that come out to the node, brings every answer back with
//! [`Session::complete`], and writes what stands in [`Session::output`]. Replies leave in the order of their requests,
//! whatever order the answers come in. Nothing here reads a clock, opens a socket or waits.
//!
//! ```text
//! socket -> read_buffer -> decode -> session -> SessionCall -> node
//! socket <- output      <- reply  <- session <- complete    <- node
//! ```
//!
//! What a session must know of the node that hosts it stands in one [`Endpoint`] per node, which all its sessions share:
//! the cluster as clients see it (kept up to date by the host), the limits and the password.
//!
//! | layer       | files                                                                                  |
//! |-------------|----------------------------------------------------------------------------------------|
//! | bytes       | `decode`, `reply`, `output`, `token`: requests out of bytes, replies into bytes         |
//! | one request | `slots`, `words`, `answer`, `options`: how far it is, what its client is told           |
//! | connection  | `exchange` over `client` and `endpoint`: all requests under way, replies in order       |
//! | commands    | `data`, `expiry`, `server`, `cluster`, `connection`: one function each                  |
//! | dispatch    | `commands`, one table of `command` rows; `missing`: what is not in it                   |
//! | session     | `session`: what a host holds                                                            |
//!
//! The host's turn, in full:
//!
//! ```text
//! while session.wants_input() and the socket has bytes:   read into session.read_buffer()
//! session.advance(now, &mut calls)                        also after completions, once per turn and dirty session
//! for call in calls: node.handle(Client { call: CallId { connection, call.sequence }, request: call.request })
//! on Reply { call, response }:  session.complete(now, call.sequence, response, &mut calls)    (may append calls)
//! once per turn: write session.output() with one writev;  session.close() says whether to close after (or at once)
//! every second or so: session.on_tick(now)
//! connections and calls under way are counted by the host, ended requests by the session
//! on a lost connection: the host tells the node `ClientGone` for each of session.waiting_calls(), then drops it
//! ```

mod client;
mod command;
mod commands;
mod conditional;
mod contexts;
mod decode;
mod endpoint;
mod errors;
mod exchange;
mod glob;
mod options;
mod output;
mod pipeline;
mod render;
mod reply;
mod session;
pub mod token;
mod transaction;
mod unsupported;

pub use decode::{Bounds, Decoder, Malformed, Progress, Request};
pub use endpoint::{Endpoint, SessionLimits};
pub use exchange::{CallRequest, Close, CloseReason, Listed, SessionCall, Wanted};
pub(crate) use glob::matches;
pub use output::Output;
pub use reply::{Protocol, Writer};
pub use session::Session;
