//! A TLS connection after its handshake, with the non-blocking interface of a [`Stream`](super::Stream).
//!
//! Bytes count as written only once their ciphertext is in the socket. Callers therefore see a full socket exactly as
//! without TLS, and at most 64 KiB, the buffer limit of rustls, is encrypted ahead of an urgent frame.

use std::io::{self, BufRead, IoSlice, Write};
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use rustls::Connection;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use crate::tls::explain;

/// Size of one read from the socket: a full TLS record. rustls itself would read only 4 KiB at a time.
const READ_BYTES: usize = 17 << 10;

#[derive(Debug)]
pub(super) struct Encrypted {
    pub(super) socket: TcpStream,
    /// Received bytes that rustls has not seen yet.
    ciphertext: BytesMut,
    /// The lock is never contended. It exists because a stream is written through a shared reference.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    tls: Connection,
    /// The number of the caller's bytes that are encrypted, but not yet reported as written.
    unreported: usize,
}

impl Encrypted {
    pub(super) fn new(stream: TlsStream<TcpStream>) -> Self {
        let (socket, tls) = match stream {
            TlsStream::Client(stream) => {
                let (socket, tls) = stream.into_inner();
                (socket, tls.into())
            }
            TlsStream::Server(stream) => {
                let (socket, tls) = stream.into_inner();
                (socket, tls.into())
            }
        };
        Self { socket, ciphertext: BytesMut::new(), state: Mutex::new(State { tls, unreported: 0 }) }
    }

    /// Fills the spare capacity of `buffer` as far as possible without waiting.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        let tls = &mut self.state.get_mut().unwrap_or_else(PoisonError::into_inner).tls;
        buffer.reserve(1);
        let before = buffer.len();
        while buffer.len() < buffer.capacity() {
            let mut reader = tls.reader();
            match reader.fill_buf() {
                // The other side has sent close_notify.
                Ok([]) => break,
                Ok(plaintext) => {
                    let bytes = plaintext.len().min(buffer.capacity() - buffer.len());
                    buffer.extend_from_slice(&plaintext[..bytes]);
                    reader.consume(bytes);
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
            if self.ciphertext.is_empty() {
                self.ciphertext.reserve(READ_BYTES);
                match pin!(self.socket.read_buf(&mut self.ciphertext)).poll(cx) {
                    Poll::Ready(Ok(1..)) => {}
                    // Return what was decrypted; the next call sees the same condition again.
                    _ if buffer.len() > before => break,
                    // A missing close_notify is harmless, because every message carries its length.
                    other => return other,
                }
            }
            let bytes = tls.read_tls(&mut &self.ciphertext[..])?;
            self.ciphertext.advance(bytes);
            tls.process_new_packets().map_err(|error| explain(io::Error::other(error)))?;
        }
        Poll::Ready(Ok(buffer.len() - before))
    }

    pub(super) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let State { tls, unreported } = &mut *self.state();
        if *unreported == 0 {
            self.flush(tls)?;
            *unreported = tls.writer().write_vectored(slices)?;
        }
        self.flush(tls)?;
        Ok(std::mem::take(unreported))
    }

    /// Sends close_notify if the socket has room for it.
    pub(super) fn notify_close(&self) {
        let tls = &mut self.state().tls;
        tls.send_close_notify();
        // The connection is about to be closed anyway.
        let _ = self.flush(tls);
    }

    fn flush(&self, tls: &mut Connection) -> io::Result<()> {
        while tls.wants_write() {
            if tls.write_tls(&mut NonBlocking(&self.socket))? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adapts a socket to `Write`, which then returns `WouldBlock` instead of waiting.
struct NonBlocking<'a>(&'a TcpStream);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
