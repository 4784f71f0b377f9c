//! One connection to a node, on which every reply is known to come from the right cluster and to be complete.
//!
//! Each request names the cluster with the option `CLUSTER`, and a scan has the option `COMPLETE`, so the node checks
//! both while it executes the request. A node of release 0.2.0 has neither option. It is asked for its incarnation and the
//! user's rights before and after each batch instead, which misses only a change that is undone within one batch.

use std::io;
use std::time::Duration;

use quorate_server::client::{Connection, Reply};
use quorate_server::tls::Socket;

use super::failure;
use crate::shared::exit::{Exit, Failure};
use crate::store::error_reply::{connection_failure, reply_failure};
use crate::store::same_cluster::OTHER_CLUSTER;
use crate::store::transfer::layout::Layout;

/// The arguments of a `Q.` command.
pub(super) type Request<'a> = Vec<&'a [u8]>;

pub(super) struct Link {
    connection: Connection<Socket>,
    timeout: Duration,
    proof: Proof,
}

enum Proof {
    /// The argument of the `CLUSTER` option.
    Options(String),
    /// The node's incarnation, which `Q.CLUSTER` must still report.
    Overviews(String),
}

impl Link {
    /// Accepts a connection if its node knows one of the `trusted` incarnations. `timeout` applies to each reply.
    pub(super) fn new(
        connection: Connection<Socket>,
        layout: &Layout,
        trusted: &[String],
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let proof = match &layout.identity {
            Some(identity) if identity.is_empty() => return Err(unusable("this node is not a member yet")),
            Some(identity) => {
                let shared = identity.shortened(|incarnation| trusted.contains(&incarnation.to_string()));
                Proof::Options(shared.ok_or_else(|| unusable(OTHER_CLUSTER))?.to_string())
            }
            None if trusted.contains(&layout.incarnation) => Proof::Overviews(layout.incarnation.clone()),
            None => return Err(unusable("this node's release cannot prove that it belongs to the same cluster")),
        };
        Ok(Self { connection, timeout, proof })
    }

    /// Sends the requests without waiting in between, and returns their replies. After an error, the link is unusable.
    pub(super) async fn send(&mut self, requests: &[Request<'_>]) -> Result<Vec<Reply>, Failure> {
        match &self.proof {
            Proof::Options(cluster) => {
                for request in requests {
                    let complete: &[&[u8]] = if request[0] == b"Q.SCAN" { &[b"COMPLETE"] } else { &[] };
                    self.connection.push(&[request, complete, &[b"CLUSTER", cluster.as_bytes()]].concat());
                }
                self.receive(requests.len()).await
            }
            Proof::Overviews(incarnation) => {
                let incarnation = incarnation.clone();
                self.connection.push(&[b"Q.CLUSTER"]);
                requests.iter().for_each(|request| self.connection.push(request));
                self.connection.push(&[b"Q.CLUSTER"]);
                let mut replies = self.receive(requests.len() + 2).await?;
                for overview in [replies.remove(requests.len() + 1), replies.remove(0)] {
                    check_overview(&overview, &incarnation)?;
                }
                Ok(replies)
            }
        }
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

fn check_overview(overview: &Reply, incarnation: &str) -> Result<(), Failure> {
    if let Reply::Error(message) = overview {
        return Err(reply_failure(message));
    }
    match Layout::parse(overview).filter(|layout| layout.incarnation == incarnation) {
        Some(layout) if layout.reads_all_keys => Ok(()),
        Some(_) => Err(failure(Exit::Permission, "this user may no longer read all keys")),
        None => Err(unusable("another node has answered on the same connection")),
    }
}

/// Reports a node that cannot be used. Another address may lead to one that can.
pub(super) fn unusable(reason: &str) -> Failure {
    failure(Exit::Unreachable, reason)
}
