//! Minimal blocking clients for RESP and gRPC, and HTTP requests whose responses are checked.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use quorate_server::client::{Connector, GrpcChannel};
use quorate_server::grpc::proto::kv_client::KvClient;
use tonic::Status;

use super::{TIMEOUT, openapi};
use crate::http::{self, Response};
pub(crate) use crate::http::{head as http_head, read_until_closed};

pub(crate) fn connect(port: u16) -> TcpStream {
    http::connect(("127.0.0.1", port), TIMEOUT).unwrap()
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

/// Reads the response to `line`, which is a method and a target, and checks it against the OpenAPI document.
pub(crate) fn read_response(stream: &mut TcpStream, line: &str) -> io::Result<Response> {
    Response::parse(&read_until_closed(stream)).inspect(|response| openapi::check(line, response))
}

/// Sends one request on a new connection, and checks the response against the OpenAPI document.
#[track_caller]
pub(crate) fn http(port: u16, line: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    try_http(port, line, headers, body).unwrap()
}

pub(crate) fn try_http(port: u16, line: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<Response> {
    http::send(("127.0.0.1", port), line, headers, body, TIMEOUT).inspect(|response| openapi::check(line, response))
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
