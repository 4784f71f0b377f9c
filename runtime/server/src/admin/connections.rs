//! Connections to the admin port: never more than so many at once, and whoever comes is served.
//!
//! Health checks must be answered whatever else holds connections open. So the newest connection is always accepted; when
//! there are too many, the oldest is closed, whether its client never asked or never read. A scraper that meets this
//! connects again.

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

/// So many connections at once; each costs a file descriptor of the reserve and some 20 KiB.
pub(super) const CONNECTIONS_MAX: usize = 32;

/// See the module's page.
pub(super) struct BoundedListener {
    listener: TcpListener,
    /// Those that are open, the oldest first. Whichever is dropped here is closed.
    open: VecDeque<oneshot::Sender<()>>,
}

impl BoundedListener {
    pub(super) fn new(listener: TcpListener) -> Self {
        Self { listener, open: VecDeque::new() }
    }
}

/// Who asks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// From this machine; a proxy here counts as such, whomever it speaks for.
    pub(super) is_local: bool,
}

impl Connected<IncomingStream<'_, BoundedListener>> for Caller {
    fn connect_info(stream: IncomingStream<'_, BoundedListener>) -> Self {
        *stream.remote_addr()
    }
}

impl Listener for BoundedListener {
    type Io = Connection;
    type Addr = Caller;

    async fn accept(&mut self) -> (Connection, Caller) {
        let (stream, address) = Listener::accept(&mut self.listener).await;
        self.open.retain(|connection| !connection.is_closed());
        if self.open.len() >= CONNECTIONS_MAX {
            self.open.pop_front();
        }
        let (keeps, closed) = oneshot::channel();
        self.open.push_back(keeps);
        let is_own = stream.local_addr().is_ok_and(|own| own.ip() == address.ip());
        let caller = Caller { is_local: is_own || address.ip().to_canonical().is_loopback() };
        (Connection { stream, closed: Some(closed) }, caller)
    }

    fn local_addr(&self) -> io::Result<Caller> {
        Ok(Caller { is_local: true })
    }
}

/// A connection that ends when its place is needed.
pub(super) struct Connection {
    stream: TcpStream,
    /// Gone once it was heard.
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
