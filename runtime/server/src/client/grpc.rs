//! A gRPC channel over one connection, for the generated `KvClient`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::http::uri::{Authority, Scheme};
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tonic::body::Body;

use super::connector::Connector;

/// One HTTP/2 connection to a node. Clones share it. It does not reconnect, so a call is never sent twice.
#[derive(Clone, Debug)]
pub struct GrpcChannel {
    sender: SendRequest<Body>,
    scheme: Scheme,
    authority: Authority,
    authorization: Option<HeaderValue>,
}

impl GrpcChannel {
    /// Connects to `address` within `timeout`. The connection is driven by a task on the current runtime.
    ///
    /// # Errors
    /// The same as for [`Connector::connect`].
    pub async fn open(connector: &Connector, address: &str, timeout: Duration) -> io::Result<Self> {
        let authority = address.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let socket = connector.for_http2().connect(address, timeout).await?;
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.map_err(io::Error::other)?;
        // An error of the connection also fails its calls.
        tokio::spawn(connection);
        let scheme = if connector.uses_tls() { Scheme::HTTPS } else { Scheme::HTTP };
        Ok(Self { sender, scheme, authority, authorization: None })
    }

    /// Sends this user name and password with every call.
    #[must_use]
    pub fn with_login(self, user: &str, password: &[u8]) -> Self {
        let encoded = BASE64_STANDARD.encode([user.as_bytes(), b":", password].concat());
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).expect("base64 is valid in a header");
        value.set_sensitive(true);
        Self { authorization: Some(value), ..self }
    }

    /// Returns whether the connection has ended, so that further calls would fail.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl tonic::codegen::Service<Request<Body>> for GrpcChannel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.sender.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let mut uri = std::mem::take(request.uri_mut()).into_parts();
        (uri.scheme, uri.authority) = (Some(self.scheme.clone()), Some(self.authority.clone()));
        *request.uri_mut() = Uri::from_parts(uri).expect("a call has a path");
        request.headers_mut().extend(self.authorization.clone().map(|value| (AUTHORIZATION, value)));
        Box::pin(self.sender.send_request(request))
    }
}
