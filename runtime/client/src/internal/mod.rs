//! RESP connections and TLS, which the `quorate` binary shares. They are not part of the stable API.

pub mod connection;
mod environment;
mod tls;
pub mod tls_errors;

pub(crate) use environment::ObservedCall;
pub use environment::{ByteStream, Environment, WithEnvironment};
pub use tls::{Tls, handshake};
