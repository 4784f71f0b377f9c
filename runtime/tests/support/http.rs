//! A minimal blocking HTTP/1.1 client: one request per connection.
//!
//! A test that controls the connection itself, to send a request in parts, calls [`head`] and [`Response::read`].

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};

use super::stream::{Stream, try_read_until_closed};

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The headers, by lower-case name.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    /// Reads a response, which ends when the node closes the connection.
    pub(crate) fn read(stream: &mut impl Read) -> io::Result<Self> {
        let received = try_read_until_closed(stream)?;
        let Some(end) = received.windows(4).position(|bytes| bytes == b"\r\n\r\n") else {
            let message = format!("incomplete response {:?}", String::from_utf8_lossy(&received));
            return Err(io::Error::new(ErrorKind::UnexpectedEof, message));
        };
        let head = std::str::from_utf8(&received[..end]).unwrap();
        let headers = head.lines().filter_map(|line| line.split_once(": "));
        Ok(Self {
            status: head[9..12].parse().unwrap(),
            headers: headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect(),
            body: received[end + 4..].to_vec(),
        })
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Sends one request and reads its response. `line` is its method and target.
pub(super) fn exchange(
    mut stream: Box<dyn Stream>,
    line: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> io::Result<Response> {
    // The node may answer and close the connection before it has read the whole body.
    let _ = stream.write_all(&[head(line, headers, body.len()).as_bytes(), body].concat());
    Response::read(&mut stream)
}

/// Returns the head of a request with a body of `length` bytes. The host is 127.0.0.1 unless `headers` names one.
pub(crate) fn head(line: &str, headers: &[(&str, &str)], length: usize) -> String {
    let host = headers.iter().all(|(name, _)| *name != "Host").then_some(&("Host", "127.0.0.1"));
    let headers: String = headers.iter().chain(host).map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    format!("{line} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n")
}

/// Splits a header that is written as `Name: value`.
pub(crate) fn split_header(header: &str) -> (&str, &str) {
    let (name, value) = header.split_once(':').expect("a header has a colon");
    (name, value.trim())
}
