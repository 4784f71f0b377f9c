//! A minimal HTTP client for the admin endpoint: one request per connection.

use std::io;
use std::time::Duration;

use quorate_server::client::dial;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Maximum response size. The admin endpoint never sends more.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// The status code and body of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HttpResponse {
    pub(crate) code: u16,
    pub(crate) body: Vec<u8>,
}

/// Sends a GET request, with the admin token if one is given. Fails after `timeout`.
pub(crate) async fn get(address: &str, path: &str, token: Option<&str>, timeout: Duration) -> io::Result<HttpResponse> {
    let token = token.map_or(String::new(), |token| format!("Authorization: Bearer {token}\r\n"));
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n{token}Connection: close\r\n\r\n");
    let exchange = async {
        let mut stream = dial(address, timeout).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = Vec::new();
        stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
        parse(&response).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "the response is not HTTP; check that this is an admin port")
        })
    };
    tokio::time::timeout(timeout, exchange).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

fn parse(response: &[u8]) -> Option<HttpResponse> {
    let head = response.windows(4).position(|end| end == b"\r\n\r\n")?;
    let line = response[..head].split(|&byte| byte == b'\r').next()?;
    let code = std::str::from_utf8(line).ok()?.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    Some(HttpResponse { code, body: response[head + 4..].to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_parsed_into_code_and_body() {
        let response = parse(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 3\r\n\r\nno\n").unwrap();
        assert_eq!(response, HttpResponse { code: 503, body: b"no\n".to_vec() });
        for other in [&b"-ERR this port speaks the Redis protocol\r\n"[..], b"HTTP/1.1 200 OK\r\n", b"", b"\r\n\r\n"] {
            assert_eq!(parse(other), None);
        }
    }
}
