//! Connection limit for the admin endpoint, enforced by evicting the oldest connection.
//!
//! Health checks must be answered even if other clients hold connections open. A new connection is therefore always
//! accepted. At the limit, the oldest one is closed, including one whose client never sent a request or never read the
//! response. An evicted metrics scraper reconnects.

use std::collections::VecDeque;
use std::future::Future;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// Maximum number of open connections. Each takes one of the reserved file descriptors and about 20 KiB.
pub(super) const CONNECTIONS_MAX: usize = 32;

/// A listener that keeps at most [`CONNECTIONS_MAX`] connections open.
pub(super) struct BoundedListener {
    listener: TcpListener,
    /// One sender per open connection, oldest first. Dropping a sender closes its connection.
    open: VecDeque<oneshot::Sender<()>>,
}

impl BoundedListener {
    pub(super) fn new(listener: TcpListener) -> Self {
        Self { listener, open: VecDeque::new() }
    }
}

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestOrigin {
    /// Whether the connection comes from this machine. A local proxy counts as local, whichever client it forwards for.
    pub(super) is_local: bool,
}

impl Connected<IncomingStream<'_, BoundedListener>> for RequestOrigin {
    fn connect_info(stream: IncomingStream<'_, BoundedListener>) -> Self {
        *stream.remote_addr()
    }
}

impl Listener for BoundedListener {
    type Io = Connection;
    type Addr = RequestOrigin;

    async fn accept(&mut self) -> (Connection, RequestOrigin) {
        let (stream, address) = Listener::accept(&mut self.listener).await;
        self.open.retain(|connection| !connection.is_closed());
        if self.open.len() >= CONNECTIONS_MAX {
            self.open.pop_front();
        }
        let (keep_open, closed) = oneshot::channel();
        self.open.push_back(keep_open);
        let is_same_host = stream.local_addr().is_ok_and(|own| own.ip() == address.ip());
        let origin = RequestOrigin { is_local: is_same_host || address.ip().to_canonical().is_loopback() };
        (Connection { stream, closed: Some(closed) }, origin)
    }

    fn local_addr(&self) -> io::Result<RequestOrigin> {
        Ok(RequestOrigin { is_local: true })
    }
}

/// A connection that the listener can evict.
pub(super) struct Connection {
    stream: TcpStream,
    /// Resolves when the connection is evicted. `None` afterwards.
    closed: Option<oneshot::Receiver<()>>,
}

impl Connection {
    fn poll_open(&mut self, cx: &mut Context<'_>) -> io::Result<&mut TcpStream> {
        let is_closed = self.closed.as_mut().is_none_or(|closed| Pin::new(closed).poll(cx).is_ready());
        if is_closed {
            self.closed = None;
            return Err(ErrorKind::ConnectionAborted.into());
        }
        Ok(&mut self.stream)
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.poll_open(cx)?).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(self.poll_open(cx)?).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.poll_open(cx)?).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
