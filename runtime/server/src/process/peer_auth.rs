//! `cluster.peer_auth = "auto"`: requires the cluster secret from all peers once that cannot lock out a member.
//!
//! A node that starts on an empty disk waits until every member has proved the secret, and records that in the file
//! `peer-auth`. An upgraded data directory never gets the file, so that its cluster can roll back to a release without
//! proofs.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::atomic_file::{self, Magic};
use tracing::{info, warn};

use super::auto_bootstrap;
use crate::config::{EngineSettings, Settings};
use crate::driver::Host;
use crate::peer::PeerHost;
use crate::security::{Security, TlsMode};

const MAGIC: Magic = *b"QPEERAU1";
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Restores the state of the last run. Must be called before the data directory is opened. Returns whether
/// [`require_once_all_have_proved`] must run.
pub(super) fn restore(settings: &Settings, security: &Security) -> bool {
    if settings.secret.is_none() {
        return false;
    }
    // The file's existence is what counts, so that damage to it cannot weaken authentication.
    if path(settings.data_dir()).exists() {
        security.set_has_all_proofs();
        return false;
    }
    let is_empty = !settings.data_dir().join("log").exists() || auto_bootstrap::is_requested(settings);
    if !is_empty && settings.sections.cluster.peer_auth == "auto" && security.tls_mode() != TlsMode::Require {
        warn!(
            ev = "config",
            "members may connect without proving the cluster secret; once all run this release with the same secret, set \
             cluster.peer_auth = \"require\""
        );
    }
    is_empty
}

pub(super) async fn require_once_all_have_proved(host: Rc<Host>, security: Arc<Security>, settings: Settings) {
    while !host.peers(|peers| peers.has_proof_of_all_members()) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    security.set_has_all_proofs();
    info!(ev = "auth.proved", "all members have proved the cluster secret");
    let path = path(settings.data_dir());
    if matches!(settings.engine, EngineSettings::Lsm(_))
        && let Err(error) = atomic_file::replace(&path, &MAGIC, &()).and_then(|()| atomic_file::sync_parent_dir(&path))
    {
        warn!(ev = "disk.error", "cannot write {}: {error}; set cluster.peer_auth = \"require\"", path.display());
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("peer-auth")
}
