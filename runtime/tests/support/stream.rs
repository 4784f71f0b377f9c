//! Blocking connections, with and without TLS.

use std::fmt::Debug;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};

use quorate_server::client::{Connector, explain_error};
use quorate_server::tls::Socket;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Runtime};

use super::wait::TIMEOUT;

pub(crate) trait Stream: Read + Write + Send + Debug {}

impl<T: Read + Write + Send + Debug> Stream for T {}

/// A connection that works only on the thread that opened it. Its errors are explained as the commands explain them.
#[derive(Debug)]
pub(super) struct TlsStream(Socket);

/// Opens a connection on which each read and write fails after [`TIMEOUT`].
pub(crate) fn try_connect(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[track_caller]
pub(crate) fn connect(address: impl ToSocketAddrs) -> TcpStream {
    try_connect(address).unwrap()
}

/// Reads until the node closes or resets the connection, and returns what it sent.
pub(super) fn try_read_until_closed(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut received = Vec::new();
    match stream.read_to_end(&mut received) {
        Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error),
        Ok(_) | Err(_) => Ok(received),
    }
}

#[track_caller]
pub(crate) fn read_until_closed(stream: &mut impl Read) -> Vec<u8> {
    try_read_until_closed(stream).expect("the node closes the connection")
}

/// Runs a future on this thread's runtime, which keeps connections open between calls.
pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    thread_local!(static RUNTIME: Runtime = Builder::new_current_thread().enable_all().build().unwrap());
    let result = RUNTIME.with(|runtime| runtime.block_on(async { tokio::time::timeout(TIMEOUT, future).await }));
    result.expect("the node responds")
}

pub(super) fn block_on_io<T>(future: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    block_on(future).map_err(|error| explain_error(&error))
}

impl TlsStream {
    pub(super) fn connect(connector: &Connector, address: SocketAddr) -> io::Result<Self> {
        block_on_io(connector.connect(&address.to_string(), TIMEOUT)).map(Self)
    }
}

impl Read for TlsStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        block_on_io(self.0.read(buffer))
    }
}

impl Write for TlsStream {
    /// Sends at once, as a `TcpStream` does.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = block_on_io(self.0.write(bytes))?;
        self.flush().map(|()| length)
    }

    fn flush(&mut self) -> io::Result<()> {
        block_on_io(self.0.flush())
    }
}
