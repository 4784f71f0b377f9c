//! Transport-independent byte stream for client and peer connections.
//!
//! A `Stream` carries both directions and never blocks. It is read and written during event loop iterations, and only
//! the task that owns the connection waits for it.

mod encrypted;

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::tls::Socket;
use encrypted::Encrypted;

/// A non-blocking, bidirectional connection.
#[derive(Debug)]
pub(crate) struct Stream(Transport);

#[derive(Debug)]
enum Transport {
    /// An unencrypted TCP connection.
    Plain(TcpStream),
    /// A TCP connection with TLS.
    Encrypted(Box<Encrypted>),
}

impl Stream {
    /// Wraps an unencrypted TCP connection.
    ///
    /// # Errors
    /// Fails if the remote end has already disconnected.
    #[cfg(test)]
    pub(crate) fn plain(socket: TcpStream) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        Ok(Self(Transport::Plain(socket)))
    }

    /// Wraps a TCP connection whose TLS handshake, if it has one, is complete.
    pub(crate) fn from_socket(socket: Socket) -> Self {
        Self(match socket {
            Socket::Left(socket) => Transport::Plain(socket),
            Socket::Right(stream) => Transport::Encrypted(Box::new(Encrypted::new(*stream))),
        })
    }

    /// Reads the available bytes into the spare capacity of `buffer`. Returns `Ok(0)` at the end of the stream. If it
    /// returns `Pending`, the task is woken when data arrives.
    ///
    /// # Errors
    /// After any error, the connection is unusable.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Transport::Plain(socket) => pin!(socket.read_buf(buffer)).poll(cx),
            Transport::Encrypted(stream) => stream.poll_read(cx, buffer),
        }
    }

    /// Writes as many bytes as the socket accepts without blocking.
    ///
    /// # Errors
    /// Returns `WouldBlock` if the socket accepts nothing. The next call must then start with the same bytes,
    /// because TLS may have encrypted them already. After any other error, the connection is unusable.
    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.0 {
            Transport::Plain(socket) => socket.try_write_vectored(slices),
            Transport::Encrypted(stream) => stream.try_write(slices),
        }
    }

    /// Polls until [`Self::try_write`] may accept data. If it returns `Pending`, the task is woken when that is the
    /// case.
    ///
    /// # Errors
    /// After any error, the connection is unusable.
    pub(crate) fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.0 {
            Transport::Plain(socket) => socket.poll_write_ready(cx),
            Transport::Encrypted(stream) => stream.socket.poll_write_ready(cx),
        }
    }

    /// Shuts down the write side, then discards incoming data until the remote end closes, sends nothing for
    /// `idle_timeout`, or has sent `bytes_max` bytes.
    ///
    /// # Errors
    /// Fails if the connection is already broken.
    pub(crate) async fn close_gracefully(mut self, bytes_max: usize, idle_timeout: Duration) -> io::Result<()> {
        match &mut self.0 {
            Transport::Plain(socket) => socket.shutdown().await?,
            Transport::Encrypted(stream) => {
                stream.notify_close();
                stream.socket.shutdown().await?;
            }
        }
        let (mut buffer, mut dropped) = (BytesMut::with_capacity(64 << 10), 0);
        while dropped < bytes_max {
            match tokio::time::timeout(idle_timeout, self.read(&mut buffer)).await {
                Err(_) | Ok(Ok(0)) => break,
                Ok(read) => dropped += read?,
            }
            buffer.clear();
        }
        Ok(())
    }

    /// Waits for data and reads once. Used for the handshake before a connection is served.
    ///
    /// # Errors
    /// The same as for [`Self::poll_read`].
    pub(crate) async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        poll_fn(|cx| self.poll_read(cx, buffer)).await
    }

    /// Writes all bytes, waiting as needed. Used for the handshake before a connection is served.
    ///
    /// # Errors
    /// The same as for [`Self::try_write`], except `WouldBlock`.
    pub(crate) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            poll_fn(|cx| self.poll_writable(cx)).await?;
            match self.try_write(&[IoSlice::new(bytes)]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => bytes = &bytes[written..],
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Returns whether retrying the write may succeed.
fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Port;
    use tokio::net::TcpListener;

    /// Returns a connected pair of streams without TLS, and one with it.
    async fn pairs() -> [(Stream, Stream); 2] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sockets = async || {
            let connecting = TcpStream::connect(listener.local_addr().unwrap());
            let (connected, accepted) = tokio::join!(connecting, listener.accept());
            (connected.unwrap(), accepted.unwrap().0)
        };
        let (plain, (dialed, accepted)) = (sockets().await, sockets().await);
        let tls = crate::tls::tests::node_tls();
        let (dialed, accepted) = tokio::join!(tls.connect(dialed), tls.acceptor(Port::Peer).accept(accepted));
        let accepted = Socket::Right(Box::new(accepted.unwrap().into()));
        [
            (Stream::plain(plain.0).unwrap(), Stream::plain(plain.1).unwrap()),
            (Stream::from_socket(dialed.unwrap()), Stream::from_socket(accepted)),
        ]
    }

    fn run(test: impl Future<Output = ()>) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
    }

    #[test]
    fn write_larger_than_socket_buffer_arrives_intact() {
        run(async {
            for (mut receiver, sender) in pairs().await {
                let sent: Vec<u8> = (0..16 << 20).map(|at: u32| (at % 251) as u8).collect();
                let mut buffer = BytesMut::new();
                let reading = async {
                    while buffer.len() < sent.len() {
                        buffer.reserve(64 << 10);
                        assert!(receiver.read(&mut buffer).await.unwrap() > 0);
                    }
                };
                let (written, ()) = tokio::join!(sender.write_all(&sent), reading);
                written.unwrap();
                assert!(buffer == sent);
            }
        });
    }

    #[test]
    fn full_socket_returns_would_block_and_close_is_detected() {
        run(async {
            for (mut receiver, sender) in pairs().await {
                let block = [7; 64 << 10];
                let full = loop {
                    if let Err(error) = sender.try_write(&[IoSlice::new(&block)]) {
                        break error;
                    }
                };
                assert_eq!(full.kind(), io::ErrorKind::WouldBlock);
                drop(sender);
                let mut buffer = BytesMut::with_capacity(1 << 20);
                while receiver.read(&mut buffer).await.unwrap() > 0 {
                    buffer.clear();
                }
            }
        });
    }
}
