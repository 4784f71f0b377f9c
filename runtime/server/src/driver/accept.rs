//! Accepts client connections, from TCP and from other threads of this process, and spawns one task for each.

use std::future::poll_fn;
use std::io::IoSlice;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::time::Duration;

use quorate_console::warn;
use tokio::net::TcpListener;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::spawn_local;

use super::Host;
use crate::stream::Stream;

/// Pause after a failed accept. The usual cause is a lack of file descriptors, so retrying at once would only waste
/// CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of connections in lingering close. Further ones are closed immediately.
const LINGERING_MAX: usize = 256;
/// Limits on how long and how much a client may keep sending during a lingering close. The byte limit is Redis's
/// maximum value size; the times are those of nginx.
const LINGER_TIME_MAX: Duration = Duration::from_secs(30);
const LINGER_BYTES_MAX: usize = 512 << 20;
/// A lingering close ends once the client has sent nothing for this long.
const LINGER_IDLE: Duration = Duration::from_secs(5);
/// The same idle time while this process is shutting down.
const LINGER_IDLE_AT_SHUTDOWN: Duration = Duration::from_millis(100);
/// Reply to a client that connects when the connection limit has been reached.
const TOO_MANY_CLIENTS_REPLY: &[u8] = b"-ERR max number of clients reached\r\n";

/// Accepts TCP clients forever, up to the host's connection limit.
pub async fn accept_clients(host: Rc<Host>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            // Setup fails if the client has already disconnected; there is nothing to admit then.
            Ok((socket, address)) => {
                drop(Stream::plain(socket).map(|stream| admit(&host, stream, address.to_string())))
            }
            Err(error) => {
                warn!(ev = "client.accept", "cannot accept a client connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Accepts connections from other threads of this process forever. `source` names them in place of a peer address.
pub async fn accept_internal(host: Rc<Host>, mut sockets: UnboundedReceiver<UnixStream>, source: &str) {
    while let Some(socket) = sockets.recv().await {
        match Stream::in_process(socket) {
            Ok(stream) => admit(&host, stream, source.to_owned()),
            Err(error) => warn!(ev = "client.accept", "cannot accept an internal connection for {source}: {error}"),
        }
    }
}

fn admit(host: &Rc<Host>, stream: Stream, address: String) {
    if host.is_draining() {
        return;
    }
    if host.client_count() >= host.clients_max.get() {
        host.client_refused();
        // A new socket accepts this write immediately unless the client is gone.
        if stream.try_write(&[IoSlice::new(TOO_MANY_CLIENTS_REPLY)]).is_ok() {
            let host = Rc::clone(host);
            spawn_local(async move { close_lingering(&host, stream).await });
        }
        return;
    }
    let id = host.add_client(stream, address);
    let host = Rc::clone(host);
    spawn_local(async move {
        poll_fn(|cx| host.poll_client(id, cx)).await;
        if let Some(stream) = host.remove_client(id) {
            close_lingering(&host, stream).await;
        }
    });
}

/// Closes a connection with a lingering close, so that the last replies arrive. A socket closed while its client is
/// still sending is reset, and the client loses the replies it has not read yet.
async fn close_lingering(host: &Host, stream: Stream) {
    if host.lingering.get() >= LINGERING_MAX {
        return;
    }
    host.lingering.set(host.lingering.get() + 1);
    let idle_timeout = if host.is_draining() { LINGER_IDLE_AT_SHUTDOWN } else { LINGER_IDLE };
    // The connection closes now, whether draining succeeded, failed or timed out.
    let _ = tokio::time::timeout(LINGER_TIME_MAX, stream.close_gracefully(LINGER_BYTES_MAX, idle_timeout)).await;
    host.lingering.set(host.lingering.get() - 1);
}
