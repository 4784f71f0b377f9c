//! Discovers a cluster: its layout, and the incarnations by which its members are recognized.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_server::client::{Connection, Reply};
use quorate_server::tls::Socket;

use super::identity::Identity;
use super::layout::Layout;
use super::{advise, failure};
use crate::shared::exit::{Exit, Failure};
use crate::store::access::Access;
use crate::store::error_reply::{connection_failure, printable, reply_failure};

/// The settings of all connections.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) addresses: Vec<String>,
    pub(crate) access: Access,
    pub(crate) timeout: Duration,
    /// How long one request is retried.
    pub(crate) retry_for: Duration,
}

/// A cluster that has answered.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) settings: Settings,
    /// The layout at the start, with the smallest value limit of the members that answered.
    pub(crate) layout: Layout,
    /// The incarnations that are known to have belonged to the cluster. Only nodes that know one of them are used.
    pub(crate) incarnations: Vec<String>,
    /// The address that described the cluster, and so is known to have accepted the user.
    pub(crate) first_address: String,
    /// Whether advertised addresses lead to the members from here. Through a tunnel, they may lead elsewhere.
    pub(crate) uses_advertised: bool,
}

impl Settings {
    /// Connects and logs in.
    pub(crate) async fn connect(&self, address: &str) -> Result<(Connection<Socket>, Layout), Failure> {
        let mut connection = self.access.open(address, self.timeout).await.map_err(connection_failure)?;
        self.access.log_in(&mut connection, self.timeout).await?;
        let layout = match connection.call(&[b"Q.CLUSTER"], self.timeout).await.map_err(connection_failure)? {
            Reply::Error(message) => return Err(reply_failure(&message)),
            reply => Layout::parse(&reply).ok_or_else(|| {
                Failure::usage(
                    "this node's release is too old for this command; upgrade it, or use its own quorate binary",
                )
            })?,
        };
        Ok((connection, layout))
    }

    /// Returns the first address that answers, and its layout.
    async fn first_reachable(&self) -> Result<(&String, Layout), Failure> {
        let (mut errors, mut refusal) = (Vec::new(), None);
        for address in &self.addresses {
            match self.connect(address).await.map_err(|cause| with_address(address, cause)) {
                Ok((_, layout)) => return Ok((address, layout)),
                Err(cause) if is_transient(&cause) => errors.push(cause.error.to_string()),
                // Each node has its own users and certificate, so another may accept the user.
                Err(cause) => refusal = refusal.or(Some(cause)),
            }
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        let cause = failure(Exit::Unreachable, format!("no node could be reached; {}", errors.join("; ")));
        Err(advise(cause, "Start the node, or name a running one with --addr HOST:PORT"))
    }

    /// Returns the layouts of the nodes at `addresses` that answer and have the bootstrap configuration of `first`.
    async fn survey(&self, first: &Layout, addresses: impl Iterator<Item = &String>) -> Vec<Layout> {
        let answers = join_all(addresses.map(|address| self.connect(address))).await;
        // Members that are down are handled when a request needs them.
        answers.into_iter().flatten().map(|(_, layout)| layout).filter(|it| it.summary == first.summary).collect()
    }
}

impl Cluster {
    /// Contacts the first reachable address, and then all members.
    pub(crate) async fn discover(settings: Settings) -> Result<Self, Failure> {
        let (address, first) = settings.first_reachable().await?;
        let first_address = address.clone();
        let own = first.members.iter().filter(|member| member.name == first.node).map(|member| &member.address);
        let uses_advertised = own.clone().any(|own| own == address)
            || settings.survey(&first, own).await.iter().any(|own| own.incarnation == first.incarnation);
        let mut answers = match uses_advertised {
            true => settings.survey(&first, first.members.iter().map(|member| &member.address)).await,
            false => settings.survey(&first, settings.addresses.iter()).await,
        };

        // A node that has never been a member cannot say which cluster is meant, except by naming the members.
        let is_member = |layout: &&Layout| !layout.identity.is_empty();
        let mut layout = [&first].into_iter().chain(&answers).find(is_member).unwrap_or(&first).clone();
        let mut trusted = BTreeSet::from_iter(layout.incarnations());
        while let Some(at) = answers.iter().position(|it| it.incarnations().any(|known| trusted.contains(&known))) {
            let member = answers.swap_remove(at);
            trusted.extend(member.incarnations());
            layout.value_bytes_max = layout.value_bytes_max.min(member.value_bytes_max);
        }
        let incarnations = trusted.into_iter().collect();
        Ok(Self { settings, layout, incarnations, first_address, uses_advertised })
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity { summary: self.layout.summary.clone(), incarnations: self.incarnations.clone() }
    }

    /// Returns the argument of the `TIMEOUT` option.
    pub(crate) fn timeout_ms(&self) -> String {
        self.settings.timeout.as_millis().to_string()
    }
}

/// Returns whether a later attempt, or one on another member, may succeed.
pub(crate) fn is_transient(cause: &Failure) -> bool {
    matches!(cause.exit, Exit::Temporary | Exit::Unreachable)
}

pub(crate) fn with_address(address: &str, cause: Failure) -> Failure {
    failure(cause.exit, format!("{}: {}", printable(address), cause.error))
}
