//! The client port, and the door inside the process: who is let in, and one task for each who is.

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

/// The pause after a failed accept: the system has no file descriptors left, and asking at once would only burn time.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Connections that are closed patiently at once; beyond it they are closed at once.
const PARTING_MAX: usize = 256;
/// How long a client that is hung up on may go on sending, and how much: as much as Redis takes for one value. The times
/// are those of nginx.
const PARTING_TIME: Duration = Duration::from_secs(30);
const PARTING_BYTES_MAX: usize = 512 << 20;
/// A client that has sent nothing for so long has heard.
const PARTING_QUIET: Duration = Duration::from_secs(5);
/// The same when this process is about to end.
const PARTING_QUIET_AT_END: Duration = Duration::from_millis(100);
/// What a client hears that came when the node was full.
const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// Accepts clients for ever, as many at once as the host lets in.
pub async fn accept_clients(host: Rc<Host>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            // One that is gone already needs no place.
            Ok((socket, address)) => {
                drop(Stream::plain(socket).map(|stream| admit(&host, stream, address.to_string())))
            }
            Err(error) => {
                warn!(ev = "client.accept", "cannot accept a client's connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Accepts clients for ever that other threads of this process speak for; `way` names these.
pub async fn accept_inside(host: Rc<Host>, mut sockets: UnboundedReceiver<UnixStream>, way: &str) {
    while let Some(socket) = sockets.recv().await {
        match Stream::inside(socket) {
            Ok(stream) => admit(&host, stream, way.to_owned()),
            Err(error) => warn!(ev = "client.accept", "cannot take a request that came over {way}: {error}"),
        }
    }
}

fn admit(host: &Rc<Host>, stream: Stream, address: String) {
    if host.is_draining() {
        return;
    }
    if host.client_count() >= host.clients_max.get() {
        host.client_refused();
        // A fresh socket takes it at once, or the client is gone.
        if stream.try_write(&[IoSlice::new(TOO_MANY)]).is_ok() {
            let host = Rc::clone(host);
            spawn_local(async move { part(&host, stream).await });
        }
        return;
    }
    let id = host.add_client(stream, address);
    let host = Rc::clone(host);
    spawn_local(async move {
        poll_fn(|cx| host.poll_client(id, cx)).await;
        if let Some(stream) = host.remove_client(id) {
            part(&host, stream).await;
        }
    });
}

/// Closes a connection so that its last answers arrive: a socket that is closed while its client still sends is reset,
/// and what the client has not read by then is lost to it.
async fn part(host: &Host, stream: Stream) {
    if host.parting.get() >= PARTING_MAX {
        return;
    }
    host.parting.set(host.parting.get() + 1);
    let quiet = if host.is_draining() { PARTING_QUIET_AT_END } else { PARTING_QUIET };
    // Whatever ends it, the connection closes now.
    let _ = tokio::time::timeout(PARTING_TIME, stream.part(PARTING_BYTES_MAX, quiet)).await;
    host.parting.set(host.parting.get() - 1);
}
