//! One connection to a node, on which every reply is known to come from the right cluster and to be complete.
//!
//! Each request names the cluster with the option `CLUSTER`, and a scan has the option `COMPLETE`, so the node checks
//! both while it executes the request.

use std::io;
use std::time::Duration;

use quorate_server::client::{Connection, Reply};
use quorate_server::tls::Socket;

use super::failure;
use crate::shared::exit::{Exit, Failure};
use crate::store::error_reply::connection_failure;
use crate::store::same_cluster::OTHER_CLUSTER;
use crate::store::transfer::layout::Layout;

/// The arguments of a `Q.` command.
pub(super) type Request<'a> = Vec<&'a [u8]>;

pub(super) struct Link {
    connection: Connection<Socket>,
    timeout: Duration,
    /// The argument of the `CLUSTER` option.
    cluster: String,
}

impl Link {
    /// Accepts a connection if its node knows one of the `trusted` incarnations. `timeout` applies to each reply.
    pub(super) fn new(
        connection: Connection<Socket>,
        layout: &Layout,
        trusted: &[String],
        timeout: Duration,
    ) -> Result<Self, Failure> {
        if layout.identity.is_empty() {
            return Err(unusable("this node is not a member yet"));
        }
        let shared = layout.identity.shortened(|incarnation| trusted.contains(&incarnation.to_string()));
        Ok(Self { connection, timeout, cluster: shared.ok_or_else(|| unusable(OTHER_CLUSTER))?.to_string() })
    }

    /// Sends the requests without waiting in between, and returns their replies. After an error, the link is unusable.
    pub(super) async fn send(&mut self, requests: &[Request<'_>]) -> Result<Vec<Reply>, Failure> {
        for request in requests {
            let complete: &[&[u8]] = if request[0] == b"Q.SCAN" { &[b"COMPLETE"] } else { &[] };
            self.connection.push(&[request, complete, &[b"CLUSTER", self.cluster.as_bytes()]].concat());
        }
        self.receive(requests.len()).await
    }

    /// Sends `TIME`, which has no options.
    pub(super) async fn time(&mut self) -> Result<Reply, Failure> {
        self.connection.call(&[b"TIME"], self.timeout).await.map_err(connection_failure)
    }

    async fn receive(&mut self, count: usize) -> Result<Vec<Reply>, Failure> {
        let exchange = async {
            tokio::time::timeout(self.timeout, self.connection.flush()).await??;
            let mut replies = Vec::with_capacity(count);
            for _ in 0..count {
                replies.push(tokio::time::timeout(self.timeout, self.connection.read()).await??);
            }
            io::Result::Ok(replies)
        };
        exchange.await.map_err(connection_failure)
    }
}

/// Reports a node that cannot be used. Another address may lead to one that can.
pub(super) fn unusable(reason: &str) -> Failure {
    failure(Exit::Unreachable, reason)
}
