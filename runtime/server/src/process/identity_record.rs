//! Keeps the [`ClusterIdentity`] in the file `cluster-identity` of the data directory.
//!
//! The file adds only incarnations that have been replaced or have left. If it is missing or damaged, the node derives the
//! identity from its store, learns the rest from its peers, and writes the file again.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::atomic_file::{self, Magic};
use tokio::sync::watch;
use tracing::warn;

use crate::cluster_identity::ClusterIdentity;
use crate::view::ClusterView;

const MAGIC: Magic = *b"QCLUSID1";

pub(super) fn read(data_dir: &Path) -> ClusterIdentity {
    let text = atomic_file::read::<String>(&path(data_dir), &MAGIC);
    text.and_then(|text| ClusterIdentity::parse(&text)).unwrap_or_default()
}

/// Saves the identity whenever it changes.
pub(super) async fn save_changes(data_dir: PathBuf, mut views: watch::Receiver<Arc<ClusterView>>) {
    let mut saved = read(&data_dir);
    loop {
        let identity = views.borrow_and_update().identity().clone();
        if !identity.is_empty() && identity != saved {
            let (path, text) = (path(&data_dir), identity.to_string());
            // A slow disk must not stop the event loop.
            tokio::task::spawn_blocking(move || write(&path, &text)).await.expect("writing the file does not panic");
            saved = identity;
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

fn write(path: &Path, text: &str) {
    if let Err(error) = atomic_file::replace(path, &MAGIC, &text).and_then(|()| atomic_file::sync_parent_dir(path)) {
        warn!(ev = "disk.error", "cannot write {}: {error}; the next start will try again", path.display());
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("cluster-identity")
}
