//! The task that serves one connection: reads and delivers messages, and resumes blocked writes.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};

use bytes::BytesMut;
use quorate_core::io::message::Message;
use quorate_core::types::id::NodeId;
use quorate_core::wire::{Decoder, FrameError, Limits};
use tracing::{info, warn};

use super::{Connection, Link, PeerHost, Peers, authentication};
use crate::peer::handshake::Established;
use crate::peer::liveness::{ConnectionLiveness, DROP_AFTER};
use crate::peer::trust::PeerCredentials;
use crate::stream::Stream;

/// Maximum bytes read from one peer per event loop iteration.
const READ_BYTES: usize = 64 << 10;
/// How long a renewed connection stays open. The peer must not see it close before it has switched to the new one.
const RENEWED_LINGER: std::time::Duration = std::time::Duration::from_secs(2);

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
enum CloseCause {
    #[error("closed by the peer")]
    Closed,
    #[error("replaced by a newer connection, or the peer is no longer a member")]
    Replaced,
    #[error("its authentication is no longer valid")]
    Distrusted,
    #[error("nothing has arrived for {DROP_AFTER} s")]
    Silent,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("received invalid data: {0}")]
    Malformed(FrameError),
}

/// Serves a connection after a successful handshake, until it ends.
pub(in crate::peer) async fn serve<H: PeerHost>(host: &H, peer: NodeId, connection: Established) {
    let Established { stream, buffer, credentials, is_renewal } = connection;
    let tls = !credentials.remote.is_plaintext();
    // The peer was removed during the handshake.
    let Some((number, replaced)) = host.peers(|peers| peers.attach(peer, stream, credentials)) else { return };
    match replaced {
        // The messages in flight on the old connection are lost, and are resent like any lost message.
        Some(old) if is_renewal => drop(tokio::task::spawn_local(async move {
            tokio::time::sleep(RENEWED_LINGER).await;
            drop(old);
        })),
        Some(_) => host.lost(peer),
        None => {}
    }
    info!(ev = "peer.up", peer = %peer, tls, "connected");
    host.connected(peer);
    let end = read_loop(host, peer, number, buffer).await;
    if matches!(end, CloseCause::Malformed(_)) {
        host.peers(|peers| peers.count(|counters| counters.malformed += 1));
        warn!(ev = "peer.malformed", peer = %peer, "closed the connection: {end}");
    }
    if host.peers(|peers| peers.detach(peer, number)) {
        info!(ev = "peer.down", peer = %peer, "disconnected: {end}");
        host.lost(peer);
    }
}

async fn read_loop<H: PeerHost>(host: &H, peer: NodeId, number: u64, mut buffer: BytesMut) -> CloseCause {
    let cluster = host.peers(|peers| peers.bootstrap.cluster());
    let mut decoder = Decoder::new(cluster, Limits::default());
    let mut messages = Vec::new();
    // Bytes that arrived together with the hello must be decoded before the first read.
    let first = Cell::new(!buffer.is_empty());
    let mut step = |cx: &mut Context<'_>| -> Result<(), CloseCause> {
        host.peers(|peers| peers.poll_writing(peer, number, cx))?;
        if first.replace(false) {
            decode_and_deliver(host, (peer, number), &mut decoder, &mut buffer, &mut messages)?;
        }
        loop {
            // This reuses the same allocation once the previously read bytes have been dropped.
            buffer.reserve(READ_BYTES);
            let capacity = buffer.capacity() - buffer.len();
            let polled = host.peers(|peers| peers.poll_reading(peer, number, cx, &mut buffer))?;
            let Poll::Ready(bytes) = polled else { return Ok(()) };
            decode_and_deliver(host, (peer, number), &mut decoder, &mut buffer, &mut messages)?;
            if bytes == capacity {
                // More data may be waiting, but yield to the other connections first.
                cx.waker().wake_by_ref();
                return Ok(());
            }
            // A short read has emptied the socket; the next read only registers the waker.
        }
    };
    poll_fn(|cx| match step(cx) {
        Ok(()) => Poll::Pending,
        Err(end) => Poll::Ready(end),
    })
    .await
}

fn decode_and_deliver<H: PeerHost>(
    host: &H,
    (peer, number): (NodeId, u64),
    decoder: &mut Decoder,
    buffer: &mut BytesMut,
    messages: &mut Vec<Message>,
) -> Result<(), CloseCause> {
    let decoded = decoder.decode_all(buffer, messages);
    if host.peers(|peers| peers.on_bytes_received(peer, number, messages)) {
        info!(ev = "peer.up", peer = %peer, "peer is responding again");
        host.connected(peer);
    }
    if let Some(heartbeat) = decoder.take_heartbeat() {
        host.on_heartbeat(peer, host.peers(|peers| peers.on_heartbeat(peer, number, &heartbeat)));
    }
    // Messages decoded before the error are valid, so deliver them.
    if !messages.is_empty() {
        host.heard(peer, messages);
    }
    decoded.map_err(CloseCause::Malformed)
}

impl Peers {
    /// Makes a new connection the current one. Returns its number and the stream that it replaced, or `None` if the
    /// node is no longer a peer.
    fn attach(&mut self, peer: NodeId, stream: Stream, credentials: PeerCredentials) -> Option<(u64, Option<Stream>)> {
        let link = self.links.get_mut(&peer).filter(|_| !self.is_closed)?;
        self.last_number += 1;
        self.counters.connected += 1;
        link.outbox.clear();
        (link.disconnected_ticks, link.refusal) = (0, None);
        link.evidence.on_connected();
        let connection = Connection {
            number: self.last_number,
            stream,
            is_blocked: false,
            reader: None,
            liveness: ConnectionLiveness::default(),
            credentials,
            failed_reviews: 0,
        };
        let replaced = link.connection.replace(connection);
        if let Some(replaced) = &replaced {
            replaced.wake();
            self.counters.lost += 1;
        }
        self.send_heartbeat(peer);
        Some((self.last_number, replaced.map(|replaced| replaced.stream)))
    }

    /// Removes the connection with this number. Returns false if it was already gone, because it was replaced or its
    /// peer was removed.
    pub(super) fn detach(&mut self, peer: NodeId, number: u64) -> bool {
        let Some(link) = self.link(peer, number) else { return false };
        link.connection = None;
        link.outbox.clear();
        if link.is_non_member {
            self.links.remove(&peer);
        }
        self.counters.lost += 1;
        true
    }

    /// Registers the connection task's waker, and resumes a blocked write if the socket is writable.
    fn poll_writing(&mut self, peer: NodeId, number: u64, cx: &mut Context<'_>) -> Result<(), CloseCause> {
        let Link { outbox, connection, .. } = self.link(peer, number).ok_or(CloseCause::Replaced)?;
        let Some(connection) = connection else { return Err(CloseCause::Replaced) };
        if connection.failed_reviews > authentication::GRACE_REVIEWS {
            return Err(CloseCause::Distrusted);
        }
        if connection.liveness.has_expired() {
            return Err(CloseCause::Silent);
        }
        if connection.reader.as_ref().is_none_or(|reader| !reader.will_wake(cx.waker())) {
            connection.reader = Some(cx.waker().clone());
        }
        while connection.is_blocked {
            let Poll::Ready(ready) = connection.stream.poll_writable(cx) else { break };
            ready?;
            connection.is_blocked = !outbox.write(|slices| connection.stream.try_write(slices))?;
        }
        Ok(())
    }

    /// Reads once. End of stream is returned as an error.
    fn poll_reading(
        &mut self,
        peer: NodeId,
        number: u64,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Result<Poll<usize>, CloseCause> {
        let link = self.link(peer, number).ok_or(CloseCause::Replaced)?;
        let connection = link.connection.as_mut().ok_or(CloseCause::Replaced)?;
        match connection.stream.poll_read(cx, buffer) {
            Poll::Pending => Ok(Poll::Pending),
            Poll::Ready(Ok(0)) => Err(CloseCause::Closed),
            Poll::Ready(Ok(bytes)) => Ok(Poll::Ready(bytes)),
            Poll::Ready(Err(error)) => Err(error.into()),
        }
    }
}
