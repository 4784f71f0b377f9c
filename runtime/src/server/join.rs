//! Coming to a cluster with one address of it.
//!
//! A node whose configuration names no members asks one who knows them: who founded the cluster, who is in it now, and which
//! number is free. It may be one of them already, under its name; else it asks to be let in, as one does whose disk is empty
//! ([`quorate_core::Node::blank`]).
//!
//! It asks once. A member keeps that list in its data directory, up to date, and starts from it whatever has become of its seeds:
//! its log tells it who came and went, but not where the founders are.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::id::NodeId;
use quorate_core::wire::Names;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tracing::{info, warn};

use crate::cluster::{ClusterView, MemberView};
use crate::config::Settings;
use crate::peer::Invitation;
use crate::sealed::{self, Magic};

/// The pause after nobody has answered.
const PAUSE: Duration = Duration::from_millis(500);
const MAGIC: Magic = *b"QMEMBER1";

/// The same settings with what is known of the cluster; as long as it takes somebody to say it, where the data directory does not.
/// Meanwhile `clients` are told that there is nothing to wait for.
pub(super) async fn join(settings: Settings, clients: &TcpListener) -> Settings {
    let invitation = match remembered(&settings) {
        Some(invitation) => invitation,
        None => tokio::select! {
            invitation = ask_seeds(&settings) => invitation,
            never = turn_away(clients) => match never {},
        },
    };
    invited(settings, invitation)
}

/// Writes down who is in the cluster whenever that changes, once this node is one of them: before, the number that it asks with may
/// still go to another.
pub(super) async fn remember(data_dir: PathBuf, name: String, mut views: watch::Receiver<Arc<ClusterView>>) {
    let (path, mut written) = (path(&data_dir), Vec::new());
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let me = &view.members()[view.me()];
        if view.has_known(me.id) && me.name == name && view.members() != written {
            let Invitation { founding, members, free } = view.invitation();
            match sealed::replace(&path, &MAGIC, &(founding, members, free)).and_then(|()| sealed::sync_folder(&path)) {
                Ok(()) => written = view.members().to_vec(),
                Err(error) => {
                    warn!(ev = "node.join", "cannot write {}: {error}; a start may need a seed", path.display())
                }
            }
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("members")
}

/// What the data directory knows of the cluster that the configuration names.
fn remembered(settings: &Settings) -> Option<Invitation> {
    let (founding, members, free) = sealed::read(&path(settings.data_dir()), &MAGIC)?;
    Some(Invitation { founding, members, free }).filter(|known| known.founding.cluster() == settings.founding.cluster())
}

async fn ask_seeds(settings: &Settings) -> Invitation {
    let names = Names {
        cluster: settings.sections.cluster.name.clone(),
        node: settings.name.clone(),
        applicant: String::new(),
    };
    let mut told = String::new();
    loop {
        for seed in &settings.seeds {
            match Invitation::ask(seed, settings.founding.cluster(), &names).await {
                Ok(invitation) => return invitation,
                Err(error) => {
                    let reason = format!("{seed}: {error}");
                    if !told.contains(&reason) {
                        warn!(ev = "node.join", seed, "cannot ask who is in the cluster: {error}");
                        told += &reason;
                    }
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn turn_away(clients: &TcpListener) -> std::convert::Infallible {
    let answer = |mut client: TcpStream| async move {
        // To close with a request unread would reset the connection, and the answer with it.
        let _request = client.read(&mut [0; 1_024]).await?;
        client.write_all(b"-LOADING this node waits for one of cluster.seeds to answer; ask another member\r\n").await
    };
    loop {
        match clients.accept().await {
            Ok((client, _)) => drop(spawn_local(tokio::time::timeout(PAUSE, answer(client)))),
            // No file to spare.
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

fn invited(settings: Settings, Invitation { founding, members, free }: Invitation) -> Settings {
    let known = members.into_iter().filter_map(|(id, address)| MemberView::from_address(NodeId(id), &address));
    let mut members: Vec<MemberView> = known.collect();
    let own = members.iter().find(|member| member.name == settings.name).map(|member| member.id);
    let me = own.unwrap_or(NodeId(free));
    info!(ev = "node.join", members = members.len(), %me, "the cluster is known");
    let view = MemberView::from_address(me, &settings.applicant.address()).expect("the configuration was checked");
    members.retain(|member| member.id != me);
    members.push(view);
    Settings { me, founding, names_keyspaces: false, members, ..settings }
}
