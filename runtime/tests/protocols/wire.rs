//! Minimal blocking clients for RESP, HTTP/1.1 and gRPC.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;

use quorate_server::client::{Connector, GrpcChannel};
use quorate_server::grpc::proto::kv_client::KvClient;
use tonic::Status;

use super::{TIMEOUT, openapi};

pub(crate) fn connect(port: u16) -> TcpStream {
    try_connect(port).unwrap()
}

fn try_connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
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

/// A RESP2 reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    String(Vec<u8>),
    Error(String),
    Integer(i64),
    Array(Vec<Reply>),
    Null,
}

impl Reply {
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let Self::String(bytes) = self else { panic!("expected a string: {self:?}") };
        bytes.clone()
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.bytes()).unwrap()
    }

    pub(crate) fn integer(&self) -> i64 {
        let Self::Integer(number) = self else { panic!("expected an integer: {self:?}") };
        *number
    }

    pub(crate) fn items(&self) -> &[Self] {
        let Self::Array(items) = self else { panic!("expected an array: {self:?}") };
        items
    }

    /// Returns a field of a map, which RESP2 sends as an array of names and values.
    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        self.items().chunks(2).find(|pair| pair[0].text() == name).map(|pair| &pair[1])
    }
}

pub(crate) struct RespClient(BufReader<TcpStream>);

impl RespClient {
    pub(crate) fn connect(port: u16) -> Self {
        Self(BufReader::new(connect(port)))
    }

    pub(crate) fn call(&mut self, arguments: &[impl AsRef<[u8]>]) -> Reply {
        let mut bytes = Vec::new();
        quorate_server::client::encode(&mut bytes, &arguments.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        self.0.get_mut().write_all(&bytes).unwrap();
        self.read()
    }

    /// Sends a command whose arguments are separated by spaces.
    pub(crate) fn run(&mut self, line: &str) -> Reply {
        self.pipeline([line]).remove(0)
    }

    /// Like [`Self::run`], for several commands in one write.
    pub(crate) fn pipeline(&mut self, lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<Reply> {
        let (mut bytes, mut count) = (Vec::new(), 0);
        for line in lines {
            let words: Vec<&[u8]> = line.as_ref().split_whitespace().map(str::as_bytes).collect();
            quorate_server::client::encode(&mut bytes, &words);
            count += 1;
        }
        self.0.get_mut().write_all(&bytes).unwrap();
        (0..count).map(|_| self.read()).collect()
    }

    fn read(&mut self) -> Reply {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        match line.trim_end().split_at_checked(1).expect("the node replies before it closes the connection") {
            ("+", text) => Reply::String(text.into()),
            ("-", text) => Reply::Error(text.to_owned()),
            (":", number) => Reply::Integer(number.parse().unwrap()),
            ("$" | "*", "-1") => Reply::Null,
            ("$", length) => {
                let mut bytes = vec![0; length.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut bytes).unwrap();
                bytes.truncate(bytes.len() - 2);
                Reply::String(bytes)
            }
            ("*", count) => Reply::Array((0..count.parse().unwrap()).map(|_| self.read()).collect()),
            _ => panic!("unexpected reply {line:?}"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    /// The headers, by lower-case name.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl HttpResponse {
    /// Reads the response to `line`, which is a method and a target, and checks it against the OpenAPI document.
    pub(crate) fn read(stream: &mut TcpStream, line: &str) -> io::Result<Self> {
        let received = read_until_closed(stream);
        let end = received.windows(4).position(|bytes| bytes == b"\r\n\r\n").ok_or(ErrorKind::UnexpectedEof)?;
        let head = std::str::from_utf8(&received[..end]).unwrap();
        let headers = head.lines().filter_map(|line| line.split_once(": "));
        let response = Self {
            status: head[9..12].parse().unwrap(),
            headers: headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect(),
            body: received[end + 4..].to_vec(),
        };
        openapi::check(line, &response);
        Ok(response)
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Sends one request on a new connection. `line` is its method and target.
#[track_caller]
pub(crate) fn http(port: u16, line: &str, headers: &[(&str, &str)], body: &[u8]) -> HttpResponse {
    try_http(port, line, headers, body).unwrap()
}

pub(crate) fn try_http(port: u16, line: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<HttpResponse> {
    let mut stream = try_connect(port)?;
    // The node may answer and close the connection before it has read the whole body.
    let _ = stream.write_all(&[http_head(line, headers, body.len()).as_bytes(), body].concat());
    HttpResponse::read(&mut stream, line)
}

pub(crate) fn http_head(line: &str, headers: &[(&str, &str)], length: usize) -> String {
    let host = headers.iter().all(|(name, _)| *name != "Host").then_some(&("Host", "127.0.0.1"));
    let headers: String = headers.iter().chain(host).map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    format!("{line} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n")
}

/// Makes a gRPC call on a new connection. The channel does not enforce deadlines, so only the node does.
pub(crate) fn grpc<T>(
    port: u16,
    call: impl AsyncFnOnce(&mut KvClient<GrpcChannel>) -> Result<T, Status>,
) -> Result<T, Status> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let channel = GrpcChannel::open(&Connector::default(), &format!("127.0.0.1:{port}"), TIMEOUT).await?;
        tokio::time::timeout(TIMEOUT, call(&mut KvClient::new(channel))).await.expect("the call ends")
    })
}
