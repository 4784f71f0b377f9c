//! Keeps a restart from giving the user `default` rights that its entry in the users file denied.
//!
//! Without an entry, `default` has all rights. A users file that was emptied looks like one that never had the entry, so
//! a node records that it has seen one in the file `default-listed`, and then does not start without it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::atomic_file::{self, Magic};
use tracing::warn;

use super::ServeError;
use crate::security::{DefaultUser, Security};

const MAGIC: Magic = *b"QDEFAUL1";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Fails if `default` has lost its entry since an earlier run.
pub(super) fn check(data_dir: &Path, security: &Security) -> Result<(), ServeError> {
    let path = path(data_dir);
    // The file's existence is what counts, so that damage to it cannot grant rights.
    if security.default_user() != DefaultUser::Unlisted || !path.exists() {
        return Ok(());
    }
    let problem = format!(
        "auth.users_file has lost its entry for the user default, so the password in auth.password_file would give all \
         rights; restore the entry, or delete {} to allow that",
        path.display()
    );
    Err(ServeError::System { what: "invalid configuration", source: io::Error::other(problem) })
}

/// Writes the record as soon as the users file lists `default`.
pub(super) async fn record_once_listed(data_dir: PathBuf, security: Arc<Security>) {
    while security.default_user() != DefaultUser::Listed {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    let path = path(&data_dir);
    if !path.exists()
        && let Err(error) = atomic_file::replace(&path, &MAGIC, &()).and_then(|()| atomic_file::sync_parent_dir(&path))
    {
        let risk = "a restart with an emptied auth.users_file would give the user default all rights";
        warn!(ev = "disk.error", "cannot write {}: {error}; {risk}", path.display());
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("default-listed")
}
