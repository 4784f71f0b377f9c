//! The TCP sockets between peers: name resolution, connecting, and socket options.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::HALF_OPEN_AFTER;

/// Timeout for resolving a name. A resolver may need seconds, so this is separate from `timeouts.connect`.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum unsent bytes in the kernel's socket buffer. This bounds how much an urgent frame may have to queue behind.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Resolves `address`, and tries each result for at most `connect_timeout`.
pub(super) async fn connect(address: &str, connect_timeout: Duration) -> io::Result<TcpStream> {
    let mut last_error = None;
    for candidate in resolve(address).await? {
        match connect_to(candidate, connect_timeout).await {
            Ok(socket) => return Ok(socket),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.expect("a resolved name has an address"))
}

/// Returns the addresses of a name, at least one.
pub(super) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let resolved = timeout(RESOLVE_TIMEOUT, lookup_host(address)).await;
    let addresses: Vec<_> =
        resolved.map_err(|_| timed_out("resolving the name timed out", RESOLVE_TIMEOUT))??.collect();
    if addresses.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(addresses) }
}

pub(super) async fn connect_to(address: SocketAddr, connect_timeout: Duration) -> io::Result<TcpStream> {
    let connected = timeout(connect_timeout, TcpStream::connect(address)).await;
    let socket = connected.map_err(|_| timed_out("timed out", connect_timeout))??;
    configure(&socket).map(|()| socket)
}

fn timed_out(what: &str, time: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} after {time:?}"))
}

/// Applies the socket options for peer connections.
pub(super) fn configure(socket: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let keepalive =
        TcpKeepalive::new().with_time(Duration::from_secs(2)).with_interval(Duration::from_secs(1)).with_retries(3);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    {
        socket.set_tcp_user_timeout(Some(HALF_OPEN_AFTER))?;
        socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    }
    Ok(())
}
