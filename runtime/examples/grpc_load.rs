//! A closed-loop gRPC load generator that drives Quorate and etcd with the same code. `runtime/benches/compare` runs it.
//!
//! ```text
//! grpc_load quorate|etcd get|put CLIENTS SECONDS KEY_PREFIX HOST:PORT...
//! ```
//!
//! Each client has its own connection. A run first writes every key, so that all reads find a value. It prints the
//! requests per second, and fails if any request does.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use quorate_server::client::{Connector, GrpcChannel};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic_prost::ProstCodec;

const KEYS: usize = 1_000;
const VALUE: [u8; 100] = [b'v'; 100];

/// The get and put requests of both stores have the key in field 1, and a put has the value in field 2.
#[derive(Clone, PartialEq, prost::Message)]
struct Request {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// In the response to a get, field 2 is Quorate's value or etcd's key-value pair.
#[derive(Clone, PartialEq, prost::Message)]
struct Response {
    #[prost(bytes = "bytes", tag = "2")]
    found: Bytes,
}

struct Client {
    grpc: Grpc<GrpcChannel>,
    /// The paths of the get and put methods.
    paths: [&'static str; 2],
    prefix: String,
}

impl Client {
    async fn call(&mut self, key: usize, is_put: bool) -> Result<()> {
        let value = if is_put { Bytes::from_static(&VALUE) } else { Bytes::new() };
        let request = tonic::Request::new(Request { key: format!("{}{:04}", self.prefix, key % KEYS).into(), value });
        let path = PathAndQuery::from_static(self.paths[usize::from(is_put)]);
        self.grpc.ready().await?;
        let response: Response = self.grpc.unary(request, path, ProstCodec::default()).await?.into_inner();
        ensure!(is_put || response.found.len() >= VALUE.len(), "a read found no value");
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [store, operation, count, seconds, prefix, addresses @ ..] = &arguments[..] else {
        bail!("usage: grpc_load quorate|etcd get|put CLIENTS SECONDS KEY_PREFIX HOST:PORT...");
    };
    let paths = match store.as_str() {
        "quorate" => ["/quorate.v1.Kv/Get", "/quorate.v1.Kv/Put"],
        "etcd" => ["/etcdserverpb.KV/Range", "/etcdserverpb.KV/Put"],
        other => bail!("unknown store {other}"),
    };
    let (count, is_put): (usize, bool) = (count.parse().context("CLIENTS")?, operation == "put");
    let mut clients = Vec::new();
    for address in addresses.iter().cycle().take(count) {
        let channel = GrpcChannel::open(&Connector::default(), address, Duration::from_secs(5)).await?;
        clients.push(Client { grpc: Grpc::new(channel), paths, prefix: prefix.clone() });
    }
    try_join_all(clients.iter_mut().enumerate().map(async |(first, client)| {
        for key in (first..KEYS).step_by(count) {
            client.call(key, true).await?;
        }
        anyhow::Ok(())
    }))
    .await?;
    let (started_at, time) = (Instant::now(), Duration::from_secs_f64(seconds.parse().context("SECONDS")?));
    let tasks = clients.into_iter().enumerate().map(|(first, mut client)| {
        tokio::spawn(async move {
            let mut requests = 0;
            while started_at.elapsed() < time {
                client.call(first + requests * count, is_put).await?;
                requests += 1;
            }
            anyhow::Ok(requests)
        })
    });
    let requests: usize = try_join_all(tasks).await?.into_iter().sum::<Result<_>>()?;
    println!("{:.0}", requests as f64 / started_at.elapsed().as_secs_f64());
    Ok(())
}
