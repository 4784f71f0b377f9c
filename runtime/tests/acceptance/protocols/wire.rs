//! HTTP requests whose responses are checked against the OpenAPI document, and gRPC calls with their full status.

use std::io;
use std::net::{SocketAddr, TcpStream};

use quorate_server::client::{Connector, GrpcChannel};
use quorate_server::grpc::proto::kv_client::KvClient;
use tonic::Status;

use super::openapi;
use crate::support::http::Response;
use crate::support::{Client, TIMEOUT};

/// Reads the response to `line`, which is a method and a target, and checks it against the OpenAPI document.
pub(crate) fn read_response(stream: &mut TcpStream, line: &str) -> io::Result<Response> {
    Response::read(stream).inspect(|response| openapi::check(line, response))
}

/// Sends one request on a new connection, and checks the response against the OpenAPI document.
#[track_caller]
pub(crate) fn http(address: SocketAddr, line: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    try_http(address, line, headers, body).unwrap()
}

pub(crate) fn try_http(address: SocketAddr, line: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<Response> {
    Client::default().request(address, line, headers, body).inspect(|response| openapi::check(line, response))
}

/// Makes a gRPC call on a new connection. The channel does not enforce deadlines, so only the node does.
pub(crate) fn grpc<T>(
    address: SocketAddr,
    call: impl AsyncFnOnce(&mut KvClient<GrpcChannel>) -> Result<T, Status>,
) -> Result<T, Status> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let channel = GrpcChannel::open(&Connector::default(), &address.to_string(), TIMEOUT).await?;
        tokio::time::timeout(TIMEOUT, call(&mut KvClient::new(channel))).await.expect("the call ends")
    })
}
