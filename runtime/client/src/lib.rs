//! The async client of the Quorate key-value store. It needs a Tokio runtime.
//!
//! ```no_run
//! use quorate_client::{Client, Level};
//!
//! # async fn example() -> Result<(), quorate_client::Error> {
//! let client = Client::builder(["10.0.0.1:6379", "10.0.0.2:6379"]).connect().await?;
//! client.put("greeting", "hello").await?;
//! let entry = client.with_level(Level::One).get("greeting").await?;
//! println!("{:?}", entry.value());
//! # Ok(())
//! # }
//! ```
//!
//! Each request goes to a replica of its key in the client's region. After a failure it is retried on other nodes
//! until the timeout, but only if that cannot apply a write twice. [`Error`] says whether it may have taken effect.
//! Dropping the future of a write leaves its outcome open.

mod client;
mod cluster;
mod discovery;
mod error;
mod mutex;
mod pool;
mod reply;
mod request;
mod request_ids;
mod retry;
mod sender;
mod timers;
mod topology;
mod types;

#[doc(hidden)]
pub mod internal;

pub use client::{Builder, Client, Lock, Range, Scan, ScanEntry, ScriptValue, Write};
pub use error::{Cause, Error};
pub use internal::Tls;

pub use types::{Entry, Expected, Level, Written};
