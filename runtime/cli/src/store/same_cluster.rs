//! Keeps a command that talks to several nodes within one cluster. An advertised address may lead to another cluster
//! with the same configuration, for example during a blue-green deployment.

use std::time::Duration;

use quorate_server::client::{Connection, Reply, map_entries, reply_text};
use quorate_server::internal::ClusterIdentity;
use quorate_server::tls::Socket;

use super::error_reply::connection_failure;
use crate::shared::exit::{Exit, Failure};

pub(crate) const OTHER_CLUSTER: &str = "this node belongs to another cluster";

/// Returns the identity in a reply to `Q.CLUSTER`. It is empty if the reply has none.
pub(crate) fn identity_in(overview: Reply) -> ClusterIdentity {
    let (_, text) = map_entries(overview).into_iter().find(|(name, _)| name == "identity").unzip();
    text.as_ref().and_then(reply_text).and_then(|text| ClusterIdentity::parse(&text)).unwrap_or_default()
}

/// Sends a command, unless the node belongs to another cluster than `cluster`.
pub(crate) async fn call_within(
    cluster: &ClusterIdentity,
    connection: &mut Connection<Socket>,
    command: &[&[u8]],
    timeout: Duration,
) -> Result<Reply, Failure> {
    if !cluster.is_empty() {
        let overview = connection.call(&[b"Q.CLUSTER"], timeout).await.map_err(connection_failure)?;
        // A node that refuses this command refuses every other one for the same reason.
        if matches!(overview, Reply::Error(_)) {
            return Ok(overview);
        }
        if cluster.is_other_cluster(&identity_in(overview)) {
            return Err(Failure { exit: Exit::Unreachable, error: anyhow::anyhow!(OTHER_CLUSTER) });
        }
    }
    connection.call(command, timeout).await.map_err(connection_failure)
}
