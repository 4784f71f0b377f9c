//! Sends the workloads' requests to a node over RESP, HTTP or gRPC.
//!
//! Every protocol's reply becomes the same `KeyResponse`, so that the operations of all three form one history. A write
//! is `Failed` only if the node said that it had no effect. Contexts, versions and retry tokens are the same in all
//! protocols. Request IDs exist only in RESP.

mod grpc;
mod http;

use std::io;
use std::time::Duration;

use clap::ValueEnum;
use quorate_server::client::{Connection, KeyRequest, KeyResponse, Reply, Verb, reply_text, send_request};
use quorate_server::tls::Socket;

use crate::store::access::Access;
use grpc::GrpcConnection;
use http::HttpConnection;

/// Client timeout for a reply. Coordinators time out after two seconds.
const REPLY_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A client protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Protocol {
    Resp,
    Http,
    Grpc,
}

impl Protocol {
    pub(super) const ALL: [Self; 3] = [Self::Resp, Self::Http, Self::Grpc];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Resp => "resp",
            Self::Http => "http",
            Self::Grpc => "grpc",
        }
    }

    /// Returns the protocol of client `number`. The order shifts with each round, so that clients that are assigned to
    /// nodes round-robin do not all reach a node over the same protocol.
    pub(super) fn of_client(selected: &[Self], number: u32) -> Self {
        let (number, count) = (number as usize, selected.len());
        selected[(number + number / count) % count]
    }
}

/// The addresses of one node, and the way to connect to them.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub(super) access: Access,
    pub(super) client: String,
    pub(super) admin: String,
    pub(super) grpc: String,
}

/// The reason why a request has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendError {
    /// No connection could be opened, so the request had no effect.
    NotSent,
    /// The connection broke or the reply timed out. The outcome of a write is unknown.
    NoReply,
}

/// One client's connections to one node. Each is opened on first use, and again after an error.
pub(super) struct Transport {
    endpoint: Endpoint,
    connect_timeout: Duration,
    resp: Option<Connection<Socket>>,
    http: Option<HttpConnection>,
    grpc: Option<GrpcConnection>,
}

impl Transport {
    pub(super) fn new(endpoint: &Endpoint, connect_timeout: Duration) -> Self {
        Self { endpoint: endpoint.clone(), connect_timeout, resp: None, http: None, grpc: None }
    }

    /// Sends one request, at most once, and waits for its reply.
    pub(super) async fn send(
        &mut self,
        protocol: Protocol,
        verb: Verb,
        request: &KeyRequest<'_>,
    ) -> Result<KeyResponse, SendError> {
        assert!(protocol == Protocol::Resp || request.id.is_none(), "only RESP has request IDs");
        let (Endpoint { access, client, admin, grpc }, timeout) = (&self.endpoint, self.connect_timeout);
        match protocol {
            Protocol::Resp => {
                let exchange =
                    async |open: &mut Connection<Socket>| send_request(open, verb, request, REPLY_TIMEOUT).await;
                call(&mut self.resp, access.open(client, timeout), exchange).await
            }
            Protocol::Http => {
                self.http.take_if(|open| open.is_closed());
                let connect = HttpConnection::open(&access.connector, admin, timeout);
                call(&mut self.http, connect, async |open: &mut HttpConnection| open.send(verb, request).await).await
            }
            Protocol::Grpc => {
                self.grpc.take_if(|open| open.is_closed());
                let connect = GrpcConnection::open(&access.connector, grpc, timeout);
                call(&mut self.grpc, connect, async |open: &mut GrpcConnection| open.send(verb, request).await).await
            }
        }
    }

    /// Asks the node for a client ID, for use in request IDs.
    pub(super) async fn register(&mut self) -> Option<String> {
        reply_text(&self.command(&["Q.REGISTER"]).await.ok()?)
    }

    /// Sends one RESP command, at most once, and waits for its reply.
    pub(super) async fn command(&mut self, words: &[&str]) -> Result<Reply, SendError> {
        let arguments: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let connect = self.endpoint.access.open(&self.endpoint.client, self.connect_timeout);
        let exchange = async |open: &mut Connection<Socket>| open.call(&arguments, REPLY_TIMEOUT).await;
        call(&mut self.resp, connect, exchange).await
    }
}

/// Runs `exchange` on the connection in `slot`, or on a new one. The connection is kept only if a reply arrives.
async fn call<C, T>(
    slot: &mut Option<C>,
    connect: impl Future<Output = io::Result<C>>,
    exchange: impl AsyncFnOnce(&mut C) -> io::Result<T>,
) -> Result<T, SendError> {
    // Connection errors are expected during faults, so only their effect on the outcome matters.
    let mut connection = match slot.take() {
        Some(connection) => connection,
        None => connect.await.map_err(|_| SendError::NotSent)?,
    };
    let Ok(Ok(reply)) = tokio::time::timeout(REPLY_TIMEOUT, exchange(&mut connection)).await else {
        return Err(SendError::NoReply);
    };
    *slot = Some(connection);
    Ok(reply)
}
