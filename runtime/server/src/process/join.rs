//! Joining a cluster through a seed address.
//!
//! A node whose configuration lists no members asks a seed for the bootstrap configuration, the member list and a free
//! id. If a member has the node's name, the node takes that member's id. On an empty disk it then requests admission
//! ([`quorate_core::Node::join`]). A free id is not reserved, so the node keeps asking the seeds until it is admitted,
//! and restarts if another node got its id.
//!
//! A member stores the member list in its data directory and starts from it without a seed. The list is needed because
//! the Raft log records joins and removals, but not the addresses of the initial members.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::IdentityStatus;
use quorate_core::operator::id_to_join_with;
use quorate_core::types::id::NodeId;
use quorate_core::wire::Names;
use quorate_storage::MirroredFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tracing::{info, warn};

use crate::config::Settings;
use crate::driver::Host;
use crate::peer::{DnsNameHash, Invitation};
use crate::security::Security;
use crate::tls::Port;
use crate::view::{Cluster, ClusterView, MemberView};

/// Pause after no seed has responded.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often a node asks the seeds again, while it awaits admission or reaches no majority.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
const FILE: MirroredFile = MirroredFile::MEMBERS;

/// Returns `settings` completed with the cluster's description, from the data directory or else from a seed. Waits as
/// long as necessary for a seed, and meanwhile answers `clients` with a `LOADING` error.
pub(super) async fn join(settings: Settings, security: &Arc<Security>, clients: &TcpListener) -> Settings {
    let invitation = match saved_member_list(&settings) {
        Some(invitation) => invitation,
        None => tokio::select! {
            invitation = ask_seeds(&settings, security) => invitation,
            never = reject_clients(clients, security) => match never {},
        },
    };
    with_invitation(settings, invitation)
}

/// Saves the member list to the data directory whenever it changes. Starts only once this node is a member, because
/// until then its id may still go to another node.
pub(super) async fn save_member_list(data_dir: PathBuf, name: String, mut views: watch::Receiver<Arc<ClusterView>>) {
    let ([path, _], mut written) = (FILE.paths(&data_dir), Vec::new());
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let me = &view.members()[view.me()];
        if view.has_known(me.id) && me.name == name && view.members() != written {
            let Invitation { bootstrap, members, free } = view.invitation();
            match FILE.write(&data_dir, &(bootstrap, members, free)) {
                Ok(()) => written = view.members().to_vec(),
                Err(error) => {
                    warn!(ev = "node.join", "cannot write {}: {error}; the next start may need a seed", path.display())
                }
            }
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Resolves if the seeds offer this node a different id while it awaits admission; otherwise never.
pub(super) async fn until_id_is_taken(settings: &Settings, security: &Arc<Security>, cluster: &Cluster) {
    let is_waiting = || matches!(cluster.standing(), IdentityStatus::Starting | IdentityStatus::Joining);
    while !settings.seeds.is_empty() && is_waiting() {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        if cluster.standing() != IdentityStatus::Joining || saved_member_list(settings).is_some() {
            continue;
        }
        let offered = offered_id(&ask_seeds(settings, security).await, &settings.name);
        if offered != settings.me && is_waiting() {
            warn!(
                ev = "node.join",
                "another node has taken id {}; restarting to join with id {}", settings.me.0, offered.0
            );
            return;
        }
    }
    std::future::pending().await
}

/// Asks the seeds for the members whenever this node reaches no majority, because those that it knows may be gone. A
/// node that awaits admission asks whenever it misses one, which may have moved.
pub(super) async fn find_later_members(host: Rc<Host>, security: Arc<Security>, settings: Settings) {
    let names = (&own_names(&settings), own_dns_name(&settings));
    let seeds = settings.sections.replicas_address().map_or_else(|| settings.seeds.clone(), |all| vec![all]);
    // Each seed gets a turn: the first may be this node, or another that is behind.
    for seed in seeds.iter().cycle() {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        if (host.lacks_majority() || host.lacks_invited_member())
            && let Ok(invitation) = Invitation::ask_with(&security, seed, settings.bootstrap.cluster(), names).await
            && invitation.bootstrap == settings.bootstrap
        {
            let members = members_of(&invitation);
            host.update_invited_members(&members);
            if host.lacks_majority() {
                host.add_later_members(members);
            }
        }
    }
}

pub(super) fn members_of(invitation: &Invitation) -> Vec<MemberView> {
    invitation.members.iter().filter_map(|(id, address)| MemberView::from_address(NodeId(*id), address)).collect()
}

pub(super) fn own_names(settings: &Settings) -> Names {
    Names { cluster: settings.sections.cluster.name.clone(), node: settings.name.clone(), applicant: String::new() }
}

pub(super) fn own_dns_name(settings: &Settings) -> Option<DnsNameHash> {
    DnsNameHash::of(&settings.sections.cluster.dns_name)
}

/// Returns the id of the member with this name, or else a free id.
fn offered_id(invitation: &Invitation, name: &str) -> NodeId {
    let known = members_of(invitation);
    id_to_join_with(
        name,
        NodeId(invitation.free),
        &Vec::from_iter(known.iter().map(|member| (member.id, member.name.as_str()))),
    )
}

/// Returns the settings that [`join`] would return without asking a seed, if the data directory has the member list.
pub(super) fn without_seeds(settings: &Settings) -> Option<Settings> {
    saved_member_list(settings).map(|invitation| with_invitation(settings.clone(), invitation))
}

/// Returns the saved member list, if it belongs to the configured cluster.
fn saved_member_list(settings: &Settings) -> Option<Invitation> {
    let (bootstrap, members, free) = FILE.read(settings.data_dir())?;
    Some(Invitation { bootstrap, members, free })
        .filter(|known| known.bootstrap.cluster() == settings.bootstrap.cluster())
}

async fn ask_seeds(settings: &Settings, security: &Arc<Security>) -> Invitation {
    let names = (&own_names(settings), own_dns_name(settings));
    let mut logged_reasons = String::new();
    loop {
        for seed in &settings.seeds {
            match Invitation::ask_with(security, seed, settings.bootstrap.cluster(), names).await {
                Ok(invitation) => return invitation,
                Err(error) => {
                    let reason = format!("{seed}: {error}");
                    if !logged_reasons.contains(&reason) {
                        warn!(ev = "node.join", seed, "cannot fetch the member list from the seed: {error}");
                        logged_reasons += &reason;
                    }
                }
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn reject_clients(clients: &TcpListener, security: &Arc<Security>) -> std::convert::Infallible {
    let answer = |client: TcpStream, security: Arc<Security>| async move {
        let Some((mut client, _)) = security.accept(client, Port::Client).await else { return Ok(()) };
        // Closing with an unread request would reset the connection and discard the reply.
        let _request = client.read(&mut [0; 1_024]).await?;
        client.write_all(b"-LOADING this node is not serving yet: it waits for one of cluster.seeds to respond; use another member\r\n").await?;
        client.shutdown().await
    };
    loop {
        match clients.accept().await {
            Ok((client, _)) => {
                drop(spawn_local(tokio::time::timeout(RETRY_INTERVAL, answer(client, Arc::clone(security)))))
            }
            // Probably out of file descriptors.
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

fn with_invitation(settings: Settings, invitation: Invitation) -> Settings {
    let me = offered_id(&invitation, &settings.name);
    let mut members = members_of(&invitation);
    info!(ev = "node.join", members = members.len(), %me, "obtained the member list");
    let view = MemberView::from_address(me, &settings.applicant.address())
        .expect("the address was validated with the configuration");
    members.retain(|member| member.id != me);
    members.push(view);
    Settings { me, bootstrap: invitation.bootstrap, names_keyspaces: false, members, ..settings }
        .with_regional_defaults()
}
