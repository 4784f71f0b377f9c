//! One end of a simulated connection: a Tokio stream for a client, and a transport for a front end.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use quorate_server::internal::Transport;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::journal::Origin;
use crate::network::{End, Links, Network};
use crate::process::Process;
use crate::traffic::Side;

#[derive(Debug)]
pub(crate) struct Socket {
    network: Arc<Network>,
    end: End,
    /// The task that a client belongs to, if any.
    process: Option<Arc<Process>>,
}

impl Socket {
    pub(crate) fn dial(network: &Arc<Network>, origin: &Origin, process: Option<Arc<Process>>, node: usize) -> Self {
        network.wakeup.notify_one();
        let end = network.links().open(network.now(), origin, node);
        process.iter().for_each(|process| process.add_connection(end));
        Self { network: Arc::clone(network), end, process }
    }

    pub(crate) fn new(network: &Arc<Network>, end: End) -> Self {
        Self { network: Arc::clone(network), end, process: None }
    }

    fn poll_running(&self, cx: &Context<'_>) -> Poll<()> {
        self.process.as_ref().map_or(Poll::Ready(()), |process| process.poll_running(cx))
    }

    /// Sends something at this end's time.
    fn send<T>(&self, send: impl FnOnce(&mut Links, u64, End) -> T) -> T {
        let mut links = self.network.links();
        let now = match self.end.side {
            Side::Node => links.now,
            Side::Client => {
                self.network.wakeup.notify_one();
                self.network.now()
            }
        };
        send(&mut links, now, self.end)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.send(Links::close);
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_running(cx));
        self.network
            .links()
            .poll_read(self.end, cx.waker(), buffer.remaining())
            .map_ok(|bytes| buffer.put_slice(&bytes))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_running(cx));
        Poll::Ready(self.send(|links, now, end| links.write(now, end, bytes)))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(Links::finish);
        Poll::Ready(Ok(()))
    }
}

impl Transport for Socket {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        self.network.links().poll_read(self.end, cx.waker(), buffer.capacity() - buffer.len()).map_ok(|bytes| {
            buffer.extend_from_slice(&bytes);
            bytes.len()
        })
    }

    fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut bytes = Vec::new();
        slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
        self.send(|links, now, end| links.write(now, end, &bytes))
    }

    fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.links().poll_writable(self.end, cx.waker()).map(Ok)
    }
}
