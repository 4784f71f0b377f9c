//! A minimal blocking HTTP/1.1 client: one request per connection.
//!
//! A test that controls the connection itself, to use TLS or to send a request in parts, calls [`head`] and
//! [`Response::parse`].
#![cfg(all(feature = "store", unix))]

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The headers, by lower-case name.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    /// Parses everything that a node sent before it closed the connection.
    pub(crate) fn parse(received: &[u8]) -> io::Result<Self> {
        let Some(end) = received.windows(4).position(|bytes| bytes == b"\r\n\r\n") else {
            let message = format!("incomplete response {:?}", String::from_utf8_lossy(received));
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

/// Sends one request on a new connection. `line` is its method and target.
pub(crate) fn send(
    address: impl ToSocketAddrs,
    line: &str,
    headers: &[(&str, &str)],
    body: &[u8],
    timeout: Duration,
) -> io::Result<Response> {
    let mut stream = connect(address, timeout)?;
    // The node may answer and close the connection before it has read the whole body.
    let _ = stream.write_all(&[head(line, headers, body.len()).as_bytes(), body].concat());
    Response::parse(&read_until_closed(&mut stream))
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

/// Opens a connection on which each read and write fails after `timeout`.
pub(crate) fn connect(address: impl ToSocketAddrs, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Reads until the node closes or resets the connection, and returns what it sent.
#[track_caller]
pub(crate) fn read_until_closed(stream: &mut TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    if let Err(error) = stream.read_to_end(&mut received) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "the node must close the connection");
    }
    received
}
