//! Key requests in programs that assemble the node and the admin endpoint themselves, as in release 0.1.0.
//!
//! Such a program links the two only by a channel of sockets (`KeyAccess::door` and `accept_internal`), so the endpoint
//! has no service. It forwards each key request through a new socket, and the node serves it with the usual routes.
//! The socket carries [`PREFACE`], which tells it from a RESP connection, a line with the [`Context`], and then HTTP.

use std::future::pending;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use quorate_console::warn;
use rustix::net::{RecvFlags, recv};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::mpsc::UnboundedSender;

use super::connections::RequestOrigin;
use super::keys::KeyState;
use super::responses::error_response;
use super::{Status, key_routes};
use crate::secret::Secret;
use crate::security::Remote;
use crate::service::{ErrorKind, Service, ServiceError};

const PREFACE: &[u8; 14] = b"\0quorate-http\0";

/// What the node needs, besides the request, to authorize it.
#[derive(Serialize, Deserialize)]
struct Context {
    is_local: bool,
    ip: Option<IpAddr>,
    admin_token: Option<Vec<u8>>,
}

/// Middleware that forwards a key request if the endpoint has only the channel.
pub(super) async fn forward(
    State(status): State<Arc<Status>>,
    Extension(origin): Extension<RequestOrigin>,
    request: Request,
    next: Next,
) -> Response {
    let Some(door) = status.door.get() else { return next.run(request).await };
    let admin_token = status.keys.token.as_ref().map(|token| token.bytes().to_vec());
    let context = Context { is_local: origin.is_local, ip: origin.remote.ip(), admin_token };
    let unavailable = |message| error_response(ServiceError::new(ErrorKind::Unavailable, "TRYAGAIN", message));
    let stream = match connect(door, &context).await {
        Ok(stream) => stream,
        Err(error) => return unavailable(format!("{error}; nothing was done, use another node")),
    };
    let method = request.method().clone();
    exchange(stream, request).await.unwrap_or_else(|error| match method {
        Method::PUT if error.is_user() => {
            error_response(ServiceError::invalid("the body is incomplete; nothing was done"))
        }
        Method::PUT | Method::DELETE => error_response(ServiceError::new(
            ErrorKind::Indeterminate,
            "ERR",
            "this node stopped before it answered (indeterminate)",
        )),
        _ => unavailable("this node is stopping; nothing was done, use another node".to_owned()),
    })
}

/// Returns whether `socket` comes from [`forward`]. It consumes no input.
pub(crate) fn is_forwarded(socket: &UnixStream) -> bool {
    let mut start = [0; PREFACE.len()];
    recv(socket, &mut start, RecvFlags::PEEK | RecvFlags::DONTWAIT).is_ok() && start == *PREFACE
}

/// Serves the request on a socket from [`forward`].
pub(crate) async fn serve_forwarded(socket: UnixStream, service: Arc<Service>) {
    if let Err(error) = serve(socket, service).await {
        warn!(ev = "admin", "cannot serve keys over HTTP: {error}");
    }
}

async fn connect(door: &UnboundedSender<UnixStream>, context: &Context) -> io::Result<tokio::net::UnixStream> {
    let (mut ours, theirs) = UnixStream::pair()?;
    // The node does not wait for the preface, because a RESP client may stay silent.
    ours.write_all(PREFACE)?;
    door.send(theirs).map_err(|_| io::Error::other("this node is stopping"))?;
    ours.set_nonblocking(true)?;
    let mut stream = tokio::net::UnixStream::from_std(ours)?;
    stream.write_all((serde_json::to_string(context)? + "\n").as_bytes()).await?;
    Ok(stream)
}

async fn exchange(stream: tokio::net::UnixStream, request: Request) -> hyper::Result<Response> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok(Response::from_parts(head, Body::from(body.collect().await?.to_bytes())))
    };
    let drive = async {
        // `response` gets the error too, unless it is complete.
        let _ = connection.await;
        pending().await
    };
    tokio::select! {
        response = response => response,
        never = drive => never,
    }
}

async fn serve(socket: UnixStream, service: Arc<Service>) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    let mut stream = BufReader::new(tokio::net::UnixStream::from_std(socket)?);
    let mut line = String::new();
    stream.read_exact(&mut [0; PREFACE.len()]).await?;
    stream.read_line(&mut line).await?;
    let Context { is_local, ip, admin_token } = serde_json::from_str(&line)?;
    // `Status::new` configures no TLS, so a node that requires it must refuse the request.
    let origin = RequestOrigin { is_local, remote: Arc::new(Remote::plaintext(ip)), account: Arc::default() };
    let keys = KeyState { service: OnceLock::from(service), token: admin_token.map(Secret::new) };
    let routes = TowerToHyperService::new(key_routes::<()>(Arc::new(keys)).layer(Extension(origin)));
    // An error means that the client went away or sent an incomplete request.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(&mut stream), routes).await;
    // Discard the body of a refused request. Closing now could fail the endpoint's write before it reads the refusal.
    let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn resp_connection_is_not_taken_for_a_forwarded_request() {
        for (sent, expected) in [(&b""[..], false), (b"PING\r\n", false), (PREFACE, true)] {
            let (mut ours, mut theirs) = UnixStream::pair().unwrap();
            ours.write_all(sent).unwrap();
            assert_eq!(is_forwarded(&theirs), expected);
            drop(ours);
            let mut received = Vec::new();
            theirs.read_to_end(&mut received).unwrap();
            assert_eq!(received, sent);
        }
    }
}
