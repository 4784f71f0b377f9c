//! Automatic bootstrap of identical replicas (`cluster.dns_name`).
//!
//! An initial member with an empty disk cannot tell a first start from a lost disk. It therefore starts as a node that
//! asks for readmission, and meanwhile asks the replicas whether they have ever been members. It bootstraps only if
//! every initial member and every address of the DNS name responds, and none has. Silence never leads to a bootstrap.
//!
//! The core is a second guard: a bootstrap needs every initial member, and one that has its data refuses it.
//!
//! To bootstrap, the node creates the file `bootstrap-next` and restarts. The next start removes the file once it has
//! stored its new identity.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_core::IdentityStatus;
use quorate_storage::disk::DirectoryError;
use tracing::{info, warn};

use super::{join, quarantine};
use crate::config::Settings;
use crate::driver::Host;
use crate::peer::{Invitation, SeedReply};
use crate::security::Security;
use crate::view::Cluster;

const INTERVAL: Duration = Duration::from_millis(500);

/// A replica's reply or the reason why there is none, with the address at which it was asked.
type Response = (String, Result<SeedReply, String>);

#[derive(Debug, PartialEq)]
enum Decision {
    Bootstrap,
    /// The cluster exists, as this member describes it.
    Rejoin(String, Invitation),
    /// These replicas may hold data.
    Wait(Vec<String>),
}

/// Returns whether the previous run has decided to bootstrap.
pub(super) fn is_requested(settings: &Settings) -> bool {
    // With seeds, the configuration describes no cluster but one of this node alone.
    settings.seeds.is_empty() && settings.sections.replicas_address().is_some() && marker(settings.data_dir()).exists()
}

/// Resolves once this node must restart in order to bootstrap; otherwise never.
pub(super) async fn until_restart(
    settings: &Settings,
    security: &Arc<Security>,
    (host, cluster): (&Host, &Cluster),
) -> Result<(), DirectoryError> {
    let (data_dir, mut logged) = (settings.data_dir(), String::new());
    let all_replicas = settings.sections.replicas_address().filter(|_| settings.seeds.is_empty());
    let Some(all_replicas) = all_replicas else { return std::future::pending().await };
    cluster.metrics.set_replica_wait(Some("this replica is asking the others whether the cluster exists".to_owned()));
    while cluster.standing() == IdentityStatus::Starting {
        tokio::time::sleep(INTERVAL / 10).await;
    }
    let marker = marker(data_dir);
    let failed = |operation, source| DirectoryError::Io { operation, path: marker.clone(), source };
    if marker.exists() {
        fs::remove_file(&marker).map_err(|source| failed("remove", source))?;
    }
    while cluster.standing() == IdentityStatus::Joining {
        let note = match decide(settings, ask_replicas(settings, security, &all_replicas).await) {
            // The node may have been admitted while it asked.
            _ if cluster.standing() != IdentityStatus::Joining => break,
            Decision::Bootstrap if quarantine::has_earlier_incarnation(data_dir) => format!(
                "no replica has data, but {} has data that was set aside; to create a new cluster, delete its aside-N",
                data_dir.display()
            ),
            Decision::Bootstrap => {
                info!(ev = "node.founding", "no replica has ever been a member; restarting to bootstrap the cluster");
                // The file needs no sync: without it, the next start decides again.
                return fs::write(&marker, "").map_err(|source| failed("create", source));
            }
            Decision::Rejoin(member, invitation) => {
                // The leader readmits this node, and may have joined after the bootstrap.
                host.add_later_members(join::members_of(&invitation));
                format!(
                    "the cluster exists, because {member} is a member; this replica is readmitted after \
                     cluster.replace_after, if that is set, or by quorate cluster replace {}",
                    settings.name
                )
            }
            Decision::Wait(reasons) => format!(
                "this replica bootstraps or rejoins by itself once the others respond; waiting for {}",
                reasons.join("; ")
            ),
        };
        if note != logged {
            warn!(ev = "node.founding", "{note}");
            cluster.metrics.set_replica_wait(Some(note.clone()));
            logged = note;
        }
        tokio::time::sleep(INTERVAL).await;
    }
    cluster.metrics.set_replica_wait(None);
    std::future::pending().await
}

/// Asks the other initial members by name, and every address of `all_replicas`.
async fn ask_replicas(settings: &Settings, security: &Arc<Security>, all_replicas: &str) -> Vec<Response> {
    let names = (&join::own_names(settings), join::own_dns_name(settings));
    let others = settings.members.iter().filter(|member| member.id != settings.me).map(|member| member.peer.as_str());
    let ask = |address| async move {
        let replies = SeedReply::ask_all(security, address, settings.bootstrap.cluster(), names).await;
        replies.into_iter().map(move |reply| (address.to_owned(), reply))
    };
    join_all(others.chain([all_replicas]).map(ask)).await.into_iter().flatten().collect()
}

fn decide(settings: &Settings, responses: Vec<Response>) -> Decision {
    let (mut reasons, mut empty, mut members) = (Vec::new(), vec![settings.name.clone()], Vec::new());
    for (address, response) in responses {
        match response {
            Err(error) => reasons.push(format!("{address}: {error}")),
            Ok(reply) if reply.invitation.bootstrap != settings.bootstrap => reasons.push(format!(
                "{address}: {} has other initial members, partitions or keyspaces; give all replicas one configuration",
                reply.name.escape_debug()
            )),
            Ok(reply) if reply.was_member => members.push(reply),
            Ok(reply) => empty.push(reply.name),
        }
    }
    // An id is never reused, so the highest free one belongs to the latest member list. The name keeps the log line
    // the same when DNS rotates its records.
    if let Some(member) = members.into_iter().max_by_key(|member| (member.invitation.free, member.name.clone())) {
        return Decision::Rejoin(member.name.escape_debug().to_string(), member.invitation);
    }
    if reasons.is_empty() {
        // A stale DNS record may lead to another replica.
        let missing = settings.members.iter().filter(|member| !empty.contains(&member.name));
        reasons.extend(missing.map(|member| format!("{}: another replica responds at this address", member.peer)));
    }
    reasons.sort();
    reasons.dedup();
    if reasons.is_empty() { Decision::Bootstrap } else { Decision::Wait(reasons) }
}

fn marker(data_dir: &Path) -> PathBuf {
    data_dir.join("bootstrap-next")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use std::assert_matches;

    fn settings(initial_members: &str) -> Settings {
        let flags = ["node.id=a", "cluster.dns_name=db", &format!("cluster.initial_members={initial_members}")];
        Config::load(None, [], &flags.map(str::to_owned)).unwrap().check().unwrap()
    }

    /// Decides for `a`, given responses such as `b:empty`.
    fn decision(responses: &str) -> Decision {
        let response = |text: &str| {
            let (name, state) = text.split_once(':').unwrap();
            let invitation = settings(if state == "misconfigured" { "a,b" } else { "a,b,c" }).view().invitation();
            let reply = SeedReply { name: name.to_owned(), was_member: state == "member", invitation };
            (name.to_owned(), if state == "silent" { Err("timed out".to_owned()) } else { Ok(reply) })
        };
        decide(&settings("a,b,c"), responses.split(' ').map(response).collect())
    }

    #[test]
    fn bootstrap_needs_every_replica_to_be_empty() {
        assert_eq!(decision("b:empty c:empty a:empty"), Decision::Bootstrap);
        assert_eq!(decision("b:empty c:empty d:empty"), Decision::Bootstrap);
        for responses in ["b:empty c:silent", "b:empty c:empty d:silent", "b:empty b:empty", "b:empty c:misconfigured"]
        {
            assert_matches!(decision(responses), Decision::Wait(reasons) if reasons.len() == 1, "{responses}");
        }
    }

    #[test]
    fn one_member_proves_that_the_cluster_exists() {
        for responses in ["b:empty c:member", "b:silent c:member", "b:empty c:empty d:member"] {
            assert_matches!(decision(responses), Decision::Rejoin(..), "{responses}");
        }
    }
}
