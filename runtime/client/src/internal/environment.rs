//! What `quorate-testing` gives a client in place of the operating system. Timers and tasks stay Tokio's.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

/// The source of a client's connections and random numbers.
pub trait Environment: Send + Sync {
    /// Opens a connection to `address`.
    ///
    /// # Errors
    /// Fails if there is no such address.
    fn dial(&self, address: &str) -> io::Result<Box<dyn ByteStream>>;

    /// Returns a random number.
    fn random(&self) -> u64;
}

/// A connection of any kind.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A setting of the client's builder that is not part of its stable API.
pub trait WithEnvironment {
    /// Replaces the network and the source of random numbers.
    #[must_use]
    fn environment(self, environment: Arc<dyn Environment>) -> Self;
}
