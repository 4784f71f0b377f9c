//! Accepts client connections, and spawns one task for each.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tracing::warn;

use super::Host;
use crate::descriptors::Budget;
use crate::resp::{Arrival, Protocol, Writer};
use crate::security::{Remote, TlsMode};
use crate::service::{ClientSlot, Service, ServiceError};
use crate::stream::Stream;
use crate::tls::Port;

/// Pause after a failed accept. The usual cause is a lack of file descriptors, so retrying at once would only waste
/// CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Limits on how long and how much a client may keep sending during a lingering close. The byte limit is Redis's
/// maximum value size; the times are those of nginx.
const LINGER_TIME_MAX: Duration = Duration::from_secs(30);
const LINGER_BYTES_MAX: usize = 512 << 20;
/// A lingering close ends once the client has sent nothing for this long.
const LINGER_IDLE: Duration = Duration::from_secs(5);
/// The same idle time while this process is shutting down.
const LINGER_IDLE_AT_SHUTDOWN: Duration = Duration::from_millis(100);

/// Accepts TCP clients forever, up to the host's connection limit.
pub async fn accept_clients(host: Rc<Host>, listener: TcpListener) {
    accept_tcp(host, listener, false).await;
}

/// Like [`accept_clients`], for clients that send their listings to every master.
pub(crate) async fn accept_cluster_clients(host: Rc<Host>, listener: TcpListener) {
    accept_tcp(host, listener, true).await;
}

async fn accept_tcp(host: Rc<Host>, listener: TcpListener, is_on_cluster_listener: bool) {
    loop {
        match listener.accept().await {
            Ok((socket, address)) => match host.service.admit() {
                Ok(slot) => {
                    // This fails only if the client has already disconnected.
                    let local = socket.local_addr().map_or_default(|local| local.to_string());
                    let arrival = Arrival { peer: address.to_string(), local, is_on_cluster_listener };
                    spawn_local(accept(Rc::clone(&host), socket, arrival, slot));
                }
                Err(_) if host.service.slots.is_draining() => {}
                Err(error) => {
                    spawn_local(refuse_over_limit(Rc::clone(&host), socket, error));
                    // Let the refusal run first, or a burst of clients would take descriptors beyond the budget.
                    tokio::task::yield_now().await;
                }
            },
            Err(error) => {
                warn!(ev = "client.accept", "cannot accept a client connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn accept(host: Rc<Host>, socket: TcpStream, arrival: Arrival, slot: ClientSlot) {
    let Service { security, slots, .. } = &*host.service;
    let accepted = tokio::select! {
        biased;
        () = slots.until_draining() => None,
        accepted = security.accept(socket, Port::Client) => accepted,
    };
    let Some((socket, remote)) = accepted else { return };
    let stream = Stream::from_socket(socket);
    let Err(reason) = security.check(&remote, Port::Client) else {
        return serve(host, stream, remote, arrival, slot).await;
    };
    security.report_refusal(Port::Client, remote.ip(), &reason);
    drop((slot, remote));
    refuse(&host, stream, &ServiceError::refused_connection(&reason)).await;
}

async fn serve(host: Rc<Host>, stream: Stream, remote: Remote, arrival: Arrival, slot: ClientSlot) {
    let id = host.add_client(stream, remote, arrival);
    poll_fn(|cx| host.poll_client(id, cx)).await;
    drop(slot);
    if let Some(stream) = host.remove_client(id) {
        close_lingering(&host, stream).await;
    }
}

/// Tells a client that the limit is reached. With TLS that takes a handshake, so it counts as a lingering close.
async fn refuse_over_limit(host: Rc<Host>, socket: TcpStream, error: ServiceError) {
    let security = &host.service.security;
    if security.tls_mode() != TlsMode::Off && host.lingering.get() >= Budget::current().closing {
        return;
    }
    host.lingering.set(host.lingering.get() + 1);
    let accepted = security.accept(socket, Port::Client).await;
    host.lingering.set(host.lingering.get() - 1);
    if let Some((socket, _)) = accepted {
        refuse(&host, Stream::from_socket(socket), &error).await;
    }
}

async fn refuse(host: &Host, stream: Stream, error: &ServiceError) {
    let mut reply = BytesMut::new();
    Writer::new(&mut reply, Protocol::Resp2).error(error);
    // A new socket accepts this write unless the client is gone.
    if stream.write_all(&reply).await.is_ok() {
        close_lingering(host, stream).await;
    }
}

/// Closes a connection with a lingering close, so that the last replies arrive. A socket closed while its client is
/// still sending is reset, and the client loses the replies it has not read yet. Beyond the descriptor budget, it is closed
/// immediately.
async fn close_lingering(host: &Host, stream: Stream) {
    if host.lingering.get() >= Budget::current().closing {
        return;
    }
    host.lingering.set(host.lingering.get() + 1);
    let idle_timeout = if host.service.slots.is_draining() { LINGER_IDLE_AT_SHUTDOWN } else { LINGER_IDLE };
    // The connection closes now, whether draining succeeded, failed or timed out.
    let _ = tokio::time::timeout(LINGER_TIME_MAX, stream.close_gracefully(LINGER_BYTES_MAX, idle_timeout)).await;
    host.lingering.set(host.lingering.get() - 1);
}
