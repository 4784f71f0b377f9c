//! A minimal HTTP client for the admin port.
//!
//! [`get`] makes one request per connection. The demo's clients keep a connection, with [`handshake`] and [`send`].

use std::error::Error;
use std::io;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response, header};
use hyper_util::rt::TokioIo;
use quorate_server::client::explain_error;
use tokio::io::{AsyncRead, AsyncWrite};

use super::access::Access;
use super::error_reply::{is_tls_refusal, printable};

/// Maximum size of a response body. The admin endpoint never sends more.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(crate) type Sender = SendRequest<Full<Bytes>>;
type Connection<S> = http1::Connection<TokioIo<S>, Full<Bytes>>;

/// The status code and body of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HttpResponse {
    pub(crate) code: u16,
    pub(crate) body: Vec<u8>,
}

impl HttpResponse {
    /// Returns the body of an error response, safe to print.
    pub(crate) fn message(&self) -> String {
        printable(String::from_utf8_lossy(&self.body).trim_end())
    }
}

/// Why a request has no response.
#[derive(Debug)]
pub(crate) enum SendError {
    /// No valid head arrived.
    Head(hyper::Error),
    /// The body is incomplete or too long.
    Body(Box<dyn Error + Send + Sync>),
}

/// Starts HTTP/1.1 on `stream`. The caller must poll the connection, which does the I/O until the sender is dropped.
pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> hyper::Result<(Sender, Connection<S>)> {
    http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await
}

/// Sends one request and reads the whole response.
pub(crate) async fn send(sender: &mut Sender, request: Request<Full<Bytes>>) -> Result<Response<Bytes>, SendError> {
    let (head, body) = sender.send_request(request).await.map_err(SendError::Head)?.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(SendError::Body)?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

/// Sends a GET request. Fails after `timeout`.
///
/// It authenticates with the admin token if one is given, otherwise with the password if `access` names a user, and
/// otherwise with the client certificate.
pub(crate) async fn get(
    access: &Access,
    address: &str,
    path: &str,
    token: Option<&str>,
    timeout: Duration,
) -> io::Result<HttpResponse> {
    let response = async {
        let stream = access.connector.connect(address, timeout).await?;
        exchange(stream, request(address, path, authorization(access, token))?).await
    };
    tokio::time::timeout(timeout, response).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Returns the value of the `Authorization` header.
fn authorization(access: &Access, token: Option<&str>) -> Option<String> {
    if let Some(token) = token {
        return Some(format!("Bearer {token}"));
    }
    let (user, password) = (access.user.as_ref()?, access.password.as_ref()?);
    Some(format!("Basic {}", BASE64_STANDARD.encode([user.as_bytes(), b":", password.bytes()].concat())))
}

fn request(address: &str, path: &str, authorization: Option<String>) -> io::Result<Request<Full<Bytes>>> {
    let mut request = Request::get(path).header(header::HOST, address);
    if let Some(authorization) = authorization {
        request = request.header(header::AUTHORIZATION, authorization);
    }
    request.header(header::CONNECTION, "close").body(Full::default()).map_err(|_| {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            "the admin token contains a line break or another control character",
        )
    })
}

/// Uses `stream` for a single request.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> io::Result<HttpResponse> {
    let (mut sender, connection) = handshake(stream).await.map_err(to_io_error)?;
    let response = async move {
        match send(&mut sender, request).await {
            Ok(response) => Ok(HttpResponse { code: response.status().as_u16(), body: response.into_body().into() }),
            Err(SendError::Head(error)) => Err(to_io_error(error)),
            Err(SendError::Body(error)) => Err(io::Error::other(format!("cannot read the response: {error}"))),
        }
    };
    let (response, ended) = tokio::join!(response, connection);
    // If the connection fails before the request is sent, as after a refused certificate, only it has the cause.
    response.map_err(|error| ended.err().map(to_io_error).filter(is_tls_refusal).unwrap_or(error))
}

/// Returns the I/O error behind `error`. Any other cause means that the peer does not speak HTTP.
fn to_io_error(error: hyper::Error) -> io::Error {
    match error.source().and_then(|source| source.downcast_ref::<io::Error>()) {
        Some(cause) => explain_error(cause),
        None => {
            io::Error::new(io::ErrorKind::InvalidData, "the response is not HTTP; check that this is an admin port")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_server::secret::Secret;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Runs one request against an in-memory server that checks it, sends `reply` and closes the connection.
    async fn get_reply(reply: &[u8]) -> io::Result<HttpResponse> {
        const REQUEST: &[u8] =
            b"GET /v1/ring HTTP/1.1\r\nHost: n1:7401\r\nAuthorization: Bearer secret\r\nConnection: close\r\n\r\n";
        let (client, mut server) = tokio::io::duplex(1 << 16);
        let serve = async move {
            let mut received = [0; REQUEST.len()];
            server.read_exact(&mut received).await.unwrap();
            assert_eq!(received, REQUEST);
            // The client may close the connection before it has read everything.
            let _ = server.write_all(reply).await;
        };
        tokio::join!(exchange(client, request("n1:7401", "/v1/ring", Some("Bearer secret".to_owned())).unwrap()), serve)
            .0
    }

    #[tokio::test]
    async fn response_is_parsed_into_code_and_body() {
        for reply in
            [&b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 3\r\n\r\nno\n"[..], b"HTTP/1.0 503 No\r\n\r\nno\n"]
        {
            assert_eq!(get_reply(reply).await.unwrap(), HttpResponse { code: 503, body: b"no\n".to_vec() });
        }
    }

    #[tokio::test]
    async fn other_protocols_are_reported_as_not_http() {
        for other in [&b"-ERR this port speaks the Redis protocol\r\n"[..], b"HTTP/1.1 200 OK\r\n", b"", b"\r\n\r\n"] {
            let error = get_reply(other).await.unwrap_err();
            assert!(error.to_string().starts_with("the response is not HTTP"), "{error}");
        }
    }

    #[tokio::test]
    async fn oversized_or_truncated_body_is_an_error() {
        let oversized = [b"HTTP/1.1 200 OK\r\n\r\n".to_vec(), vec![b'x'; 2 * RESPONSE_BYTES_MAX]].concat();
        for reply in [&oversized[..], b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nn"] {
            let error = get_reply(reply).await.unwrap_err();
            assert!(error.to_string().starts_with("cannot read the response"), "{error}");
        }
    }

    #[test]
    fn token_with_a_line_break_is_rejected() {
        assert!(request("n1:7401", "/v1/ring", Some("Bearer two\nlines".to_owned())).is_err());
    }

    #[test]
    fn token_takes_precedence_over_the_password_of_a_user() {
        let password = Some(Secret::new("open sesame"));
        let access = Access { user: Some("Aladdin".to_owned()), password, ..Access::default() };
        assert_eq!(authorization(&access, Some("t")).unwrap(), "Bearer t");
        assert_eq!(authorization(&access, None).unwrap(), "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
        assert_eq!(authorization(&Access { user: None, ..access }, None), None);
    }
}
