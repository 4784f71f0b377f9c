//! A minimal HTTP client for the admin endpoint: one request per connection.

use std::io;
use std::time::Duration;

use quorate_server::client::dial;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Maximum response size. The admin endpoint never sends more.
const ANSWER_BYTES_MAX: u64 = 16 << 20;

/// The status code and body of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) code: u16,
    pub(crate) body: Vec<u8>,
}

/// Sends a GET request, with the admin token if one is given. Fails after `timeout`.
pub(crate) async fn get(address: &str, path: &str, token: Option<&str>, patience: Duration) -> io::Result<Answer> {
    let token = token.map_or(String::new(), |token| format!("Authorization: Bearer {token}\r\n"));
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n{token}Connection: close\r\n\r\n");
    let exchange = async {
        let mut stream = dial(address, patience).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
        parse(&answer).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "the response is not HTTP; check that this is an admin port")
        })
    };
    tokio::time::timeout(patience, exchange).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

fn parse(answer: &[u8]) -> Option<Answer> {
    let head = answer.windows(4).position(|end| end == b"\r\n\r\n")?;
    let line = answer[..head].split(|&byte| byte == b'\r').next()?;
    let code = std::str::from_utf8(line).ok()?.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    Some(Answer { code, body: answer[head + 4..].to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_a_code_and_a_body() {
        let answer = parse(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 3\r\n\r\nno\n").unwrap();
        assert_eq!(answer, Answer { code: 503, body: b"no\n".to_vec() });
        for other in [&b"-ERR this port speaks the Redis protocol\r\n"[..], b"HTTP/1.1 200 OK\r\n", b"", b"\r\n\r\n"] {
            assert_eq!(parse(other), None);
        }
    }
}
