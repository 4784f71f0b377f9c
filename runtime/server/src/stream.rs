//! A connection as bytes: what clients' sockets and peers' sockets have in common, and where encryption joins.
//!
//! One [`Stream`] carries both directions and never blocks: it is read and written within turns, and whoever waits for
//! it does so in the one task that owns the connection. Another kind of transport (TLS) is another variant of
//! [`Transport`], made where the listener or the caller has its socket; its handshake is part of reading and writing,
//! and what it holds back encrypted is pushed on by [`Stream::poll_writable`]. Nothing above this file tells one kind
//! from another.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

/// See the module's page.
#[derive(Debug)]
pub struct Stream(Transport);

#[derive(Debug)]
enum Transport {
    /// As it stands on the wire.
    Plain(TcpStream),
    /// From another thread of this process.
    Inside(UnixStream),
}

impl Stream {
    /// An unencrypted connection.
    ///
    /// # Errors
    /// The other side is gone already.
    pub fn plain(socket: TcpStream) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        Ok(Self(Transport::Plain(socket)))
    }

    /// A connection within this process.
    ///
    /// # Errors
    /// The system's.
    pub fn inside(socket: std::os::unix::net::UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self(Transport::Inside(UnixStream::from_std(socket)?)))
    }

    /// Reads what has come into the room that `buffer` has. `Ok(0)` when the other side sends no more. While it is
    /// pending, the task is woken when something comes.
    ///
    /// # Errors
    /// The connection is of no use any more.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Transport::Plain(socket) => pin!(socket.read_buf(buffer)).poll(cx),
            Transport::Inside(socket) => pin!(socket.read_buf(buffer)).poll(cx),
        }
    }

    /// Writes as much as is taken at once.
    ///
    /// # Errors
    /// `WouldBlock` when nothing is; anything else: the connection is of no use any more.
    pub fn try_write(&self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.0 {
            Transport::Plain(socket) => socket.try_write_vectored(pieces),
            Transport::Inside(socket) => socket.try_write_vectored(pieces),
        }
    }

    /// Ready when [`Self::try_write`] may take something. While it is pending, the task is woken then.
    ///
    /// # Errors
    /// The connection is of no use any more.
    pub fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.0 {
            Transport::Plain(socket) => socket.poll_write_ready(cx),
            Transport::Inside(socket) => socket.poll_write_ready(cx),
        }
    }

    /// Says that nothing more will come, and drops what the other side still sends: until it ends, is quiet for a while,
    /// or has sent too much.
    ///
    /// # Errors
    /// The other side is gone.
    pub async fn part(mut self, bytes_max: usize, quiet: Duration) -> io::Result<()> {
        match &mut self.0 {
            Transport::Plain(socket) => socket.shutdown().await?,
            Transport::Inside(socket) => socket.shutdown().await?,
        }
        let (mut buffer, mut dropped) = (BytesMut::with_capacity(64 << 10), 0);
        while dropped < bytes_max {
            match tokio::time::timeout(quiet, self.read(&mut buffer)).await {
                Err(_) | Ok(Ok(0)) => break,
                Ok(read) => dropped += read?,
            }
            buffer.clear();
        }
        Ok(())
    }

    /// Reads once, waiting for it: for what is said before a connection is served.
    ///
    /// # Errors
    /// As [`Self::poll_read`].
    pub async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        poll_fn(|cx| self.poll_read(cx, buffer)).await
    }

    /// Writes everything, waiting for it: for what is said before a connection is served.
    ///
    /// # Errors
    /// As [`Self::try_write`], but for `WouldBlock`.
    pub async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            poll_fn(|cx| self.poll_writable(cx)).await?;
            match self.try_write(&[IoSlice::new(bytes)]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => bytes = &bytes[written..],
                Err(error) if is_passing(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Whether the same write may succeed later.
fn is_passing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    async fn pair() -> (Stream, Stream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let calling = TcpStream::connect(listener.local_addr().unwrap());
        let (called, answered) = tokio::join!(calling, listener.accept());
        (Stream::plain(called.unwrap()).unwrap(), Stream::plain(answered.unwrap().0).unwrap())
    }

    fn run(test: impl Future<Output = ()>) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
    }

    #[test]
    fn more_than_a_socket_takes_at_once_arrives_whole() {
        run(async {
            let (mut here, there) = pair().await;
            let sent: Vec<u8> = (0..4 << 20).map(|at: u32| (at % 251) as u8).collect();
            let mut buffer = BytesMut::new();
            let reading = async {
                while buffer.len() < sent.len() {
                    buffer.reserve(64 << 10);
                    assert!(here.read(&mut buffer).await.unwrap() > 0);
                }
            };
            let (written, ()) = tokio::join!(there.write_all(&sent), reading);
            written.unwrap();
            assert!(buffer == sent);
        });
    }

    #[test]
    fn a_full_socket_blocks_nobody_and_the_end_is_told() {
        run(async {
            let (mut here, there) = pair().await;
            let block = [7; 64 << 10];
            let full = loop {
                if let Err(error) = there.try_write(&[IoSlice::new(&block)]) {
                    break error;
                }
            };
            assert_eq!(full.kind(), io::ErrorKind::WouldBlock);
            drop(there);
            let mut buffer = BytesMut::with_capacity(1 << 20);
            while here.read(&mut buffer).await.unwrap() > 0 {
                buffer.clear();
            }
        });
    }
}
