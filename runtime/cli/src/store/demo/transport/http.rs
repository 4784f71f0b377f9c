//! The HTTP transport: `/v1/kv/KEY` on the admin port, over a persistent connection.

use std::fmt::Write;
use std::io;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{HeaderMap, Method, Request, StatusCode, header};
use quorate_server::client::{Answer, Connector, KeyRequest, KeyResponse, Verb};
use serde_json::Value;

use crate::store::http::{self, SendError, Sender};

const CONTEXT: &str = "x-quorate-context";
const RETRY_TOKEN: &str = "x-quorate-retry-token";

pub(super) struct HttpConnection {
    sender: Sender,
    address: String,
}

impl HttpConnection {
    pub(super) async fn open(connector: &Connector, address: &str, timeout: Duration) -> io::Result<Self> {
        let socket = connector.connect(address, timeout).await?;
        let (sender, connection) = http::handshake(socket).await.map_err(io::Error::other)?;
        // An error of the connection also fails its request.
        tokio::spawn(connection);
        Ok(Self { sender, address: address.to_owned() })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends one request. The only condition that a compare-and-set can have is that the key has no value.
    pub(super) async fn send(&mut self, verb: Verb, request: &KeyRequest<'_>) -> io::Result<KeyResponse> {
        let (method, value) = match verb {
            Verb::Get => (Method::GET, &[][..]),
            Verb::Put | Verb::Cas => (Method::PUT, request.value),
            Verb::Delete => (Method::DELETE, &[][..]),
        };
        let mut builder = Request::builder().method(method).uri(path(request)).header(header::HOST, &self.address);
        if verb == Verb::Cas {
            assert_eq!(request.when, [b"NIL"], "HTTP cannot compare by value");
            builder = builder.header(header::IF_NONE_MATCH, "*");
        }
        for (name, token) in [(CONTEXT, request.context), (RETRY_TOKEN, request.presented)] {
            if let Some(token) = token {
                builder = builder.header(name, token);
            }
        }
        let request = builder.body(Full::new(Bytes::copy_from_slice(value))).map_err(io::Error::other)?;
        self.sender.ready().await.map_err(io::Error::other)?;
        match http::send(&mut self.sender, request).await {
            Ok(response) => Ok(interpret(verb, response.status(), response.headers(), response.body())),
            Err(SendError::Head(error)) => Err(io::Error::other(error)),
            Err(SendError::Body(error)) => Err(io::Error::other(error)),
        }
    }
}

fn path(request: &KeyRequest<'_>) -> String {
    let mut path = String::from("/v1/kv/");
    for &byte in request.key {
        if byte.is_ascii_alphanumeric() {
            path.push(char::from(byte));
        } else {
            write!(path, "%{byte:02X}").expect("writing to a String cannot fail");
        }
    }
    path.extend(request.level.map(|level| format!("?level={level}")));
    path
}

fn interpret(verb: Verb, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> KeyResponse {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let message = || format!("{status}: {}", String::from_utf8_lossy(body).trim_end());
    let context = text(CONTEXT).map(str::to_owned);
    let mut siblings = Vec::new();
    let answer = match (verb, status) {
        (Verb::Get, StatusCode::OK) => Answer::Value(body.to_vec()),
        // Without a context, it is the path that does not exist.
        (Verb::Get, StatusCode::NOT_FOUND) if context.is_some() => Answer::Missing,
        (Verb::Get, StatusCode::MULTIPLE_CHOICES) => match parse_siblings(body) {
            Some(values) if !values.is_empty() => {
                siblings = values;
                Answer::Value(siblings.remove(0))
            }
            Some(_) | None => Answer::Failed(message()),
        },
        (Verb::Put | Verb::Cas | Verb::Delete, StatusCode::CREATED | StatusCode::NO_CONTENT) => Answer::Stored,
        (Verb::Cas, StatusCode::PRECONDITION_FAILED) => Answer::Unmet,
        _ if status.is_client_error() || status == StatusCode::SERVICE_UNAVAILABLE => Answer::Failed(message()),
        _ => Answer::Unknown(message()),
    };
    let version = text(header::ETAG.as_str()).map(|tag| tag.trim_matches('"')).or(text(RETRY_TOKEN));
    KeyResponse { version: version.map(str::to_owned), context, siblings, ..KeyResponse::without_metadata(answer) }
}

/// Returns the values in the body of a 300 response, provided that they are text, as all of the workloads' values are.
fn parse_siblings(body: &[u8]) -> Option<Vec<Vec<u8>>> {
    let document: Value = serde_json::from_slice(body).ok()?;
    document["values"].as_array()?.iter().map(|value| Some(value.as_str()?.as_bytes().to_vec())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(verb: Verb, code: u16, headers: &[(&str, &str)], body: &str) -> KeyResponse {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        interpret(verb, StatusCode::from_u16(code).unwrap(), &headers, body.as_bytes())
    }

    #[test]
    fn write_has_failed_only_after_4xx_or_503() {
        for (code, has_failed) in [(400, true), (404, true), (503, true), (500, false), (504, false)] {
            let write = response(Verb::Put, code, &[], "");
            assert!(!write.is_served(), "{code}");
            assert_eq!(matches!(write.answer, Answer::Failed(_)), has_failed, "{code}");
        }
        assert_eq!(response(Verb::Put, 504, &[(RETRY_TOKEN, "t")], "").version.as_deref(), Some("t"));
        assert_eq!(response(Verb::Cas, 412, &[], "").answer, Answer::Unmet);
    }

    #[test]
    fn read_yields_siblings_version_and_context() {
        let headers = [("etag", "\"7.n1.i2.3\""), (CONTEXT, "q3ff")];
        let read = response(Verb::Get, 300, &headers, r#"{"values":["a","b"]}"#);
        assert_eq!((read.answer, read.siblings), (Answer::Value(b"a".to_vec()), vec![b"b".to_vec()]));
        assert_eq!((read.version.as_deref(), read.context.as_deref()), (Some("7.n1.i2.3"), Some("q3ff")));
        assert_eq!(response(Verb::Get, 404, &headers, "").answer, Answer::Missing);
        assert!(!response(Verb::Get, 404, &[], "").is_served());
    }
}
