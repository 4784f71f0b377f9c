//! What `quorate-testing` gives a client in place of the operating system. Timers and tasks stay Tokio's.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::Reply;
use crate::error::Error;

/// The source of a client's connections and random numbers, and the observer of its calls.
pub trait Environment: Send + Sync {
    /// Opens a connection to `address`.
    ///
    /// # Errors
    /// Fails if there is no such address.
    fn dial(&self, address: &str) -> io::Result<Box<dyn ByteStream>>;

    /// Returns a random number.
    fn random(&self) -> u64;

    /// Learns that a call begins, and returns a number for it. A call is one request with all its attempts.
    fn on_call(&self, _words: &[&[u8]]) -> Option<usize> {
        None
    }

    /// Learns the result of a call that has a number. There is none if its future was dropped.
    fn on_result(&self, _call: usize, _result: Option<Result<&Reply, &Error>>) {}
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

/// A call whose end an [`Environment`] may wait for.
pub(crate) struct ObservedCall<'a>(Option<(&'a dyn Environment, usize)>);

impl<'a> ObservedCall<'a> {
    pub(crate) fn begin(environment: Option<&'a dyn Environment>, words: &[&[u8]]) -> Self {
        Self(environment.and_then(|environment| Some((environment, environment.on_call(words)?))))
    }

    pub(crate) fn end(mut self, result: Result<&Reply, &Error>) {
        self.report(Some(result));
    }

    fn report(&mut self, result: Option<Result<&Reply, &Error>>) {
        if let Some((environment, call)) = self.0.take() {
            environment.on_result(call, result);
        }
    }
}

impl Drop for ObservedCall<'_> {
    fn drop(&mut self) {
        self.report(None);
    }
}
