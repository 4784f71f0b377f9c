//! The host's side of a client connection.

use std::io::{self, IoSlice};
use std::task::{Context, Poll};

use bytes::BytesMut;

use crate::stream::Stream;

/// A connection that never blocks. Its methods behave as those of `Stream`.
pub trait Transport {
    /// See `Stream::poll_read`.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>>;

    /// See `Stream::try_write`.
    fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize>;

    /// See `Stream::poll_writable`.
    fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
}

impl Transport for Stream {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        Stream::poll_read(self, cx, buffer)
    }

    fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        Stream::try_write(self, slices)
    }

    fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Stream::poll_writable(self, cx)
    }
}
