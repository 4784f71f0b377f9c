//! `quorate serve --check-config`: runs the startup checks on a data directory without modifying it.

use std::path::Path;

use quorate_console::format::size;
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::storage_op::IdentityRecord;
use quorate_storage::describe_damage;
use quorate_storage::disk::{DirectoryError, DirectoryLock};
use quorate_storage::inspect::{Contents, StartupTask, inspect};
use quorate_storage::{marker, migration};
use rustix::fs::{Access, access};

use super::recover::{check_identity, check_lost, check_no_disk_data, store_error};
use super::{ServeError, join, quarantine};
use crate::config::{EngineSettings, Settings};

/// Checks the data directory as startup would, and returns warnings for the operator, such as a pending migration.
///
/// It writes nothing in the directory, so a node may be running on it.
///
/// # Errors
/// Returns the [`ServeError`] that would keep the node from serving.
pub fn check_data_dir(settings: &Settings) -> Result<Vec<String>, ServeError> {
    let data_dir = settings.data_dir();
    let EngineSettings::Lsm(options) = &settings.engine else {
        return check_no_disk_data(data_dir).map(|()| Vec::new());
    };
    marker::check(data_dir)?;
    let mut warnings = Vec::from_iter(check_access(data_dir)?);
    warnings.extend(describe_damage(data_dir));
    let shown = data_dir.display();
    if quarantine::is_requested(data_dir) {
        warnings.push(format!("the next start sets the data in {shown} aside and rejoins the cluster"));
        return Ok(warnings);
    }
    // Unlike corruption, this is certain even while a node is running.
    settings.disk_engine().check(data_dir)?;
    let is_running = DirectoryLock::is_held(&data_dir.join("log"));
    if is_running {
        warnings.push(format!("{shown} is in use by a running node; stop that node before you start this one"));
    }
    let inspected = inspect(settings.disk_engine(), data_dir, options)
        .map_err(|error| store_error(data_dir, error))
        .and_then(|contents| check_lost(data_dir, &contents.lost).map(|()| contents));
    let Contents { identity, task, .. } = match inspected {
        // Files that change while they are being read can look corrupt.
        Err(error) if is_running => {
            warnings.push(format!("{shown} could not be checked while it is in use: {error}"));
            return Ok(warnings);
        }
        inspected => inspected?,
    };
    if let Some(identity) = &identity {
        check_owner(settings, identity)?;
    }
    if let Some(StartupTask::Migrate { bytes }) = task {
        migration::check_space(data_dir, bytes)?;
    }
    warnings.extend(task.map(|task| describe(data_dir, &task)));
    let (found, served) = (marker::disk_version(data_dir)?, ClusterVersion::OLDEST_SERVED);
    if identity.is_some() && found < served {
        warnings.push(format!(
            "{shown} has disk version {found}, and the next start raises it to {served}, which cannot be undone; stop \
             all nodes before you start any with this release, or first run quorate cluster upgrade with release 0.5.0"
        ));
    }
    Ok(warnings)
}

/// Fails if this user cannot write to the directory. A directory that cannot be created is only a warning, because
/// configurations are often checked before the directory is set up, or on another machine.
fn check_access(data_dir: &Path) -> Result<Option<String>, DirectoryError> {
    let may_write = |path: &Path| access(path, Access::WRITE_OK | Access::EXEC_OK).map_err(std::io::Error::from);
    if !data_dir.exists() {
        let parent = data_dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
        let warning = |error| format!("{} does not exist, and this user cannot create it: {error}", data_dir.display());
        return Ok(may_write(parent).err().map(warning));
    }
    let folders = [data_dir.to_owned(), data_dir.join("log"), data_dir.join("tree")];
    for path in folders.into_iter().filter(|path| path.is_dir()) {
        may_write(&path).map_err(|source| DirectoryError::Io { operation: "write to", path, source })?;
    }
    Ok(None)
}

fn check_owner(settings: &Settings, identity: &IdentityRecord) -> Result<(), ServeError> {
    let check = |settings: &Settings| check_identity(settings, identity.me, &identity.bootstrap);
    if settings.seeds.is_empty() {
        return check(settings);
    }
    match join::without_seeds(settings) {
        Some(settings) => check(&settings),
        // Only a seed could supply this node's id and the bootstrap configuration, so check just the cluster id.
        None if identity.bootstrap.cluster() == settings.bootstrap.cluster() => Ok(()),
        None => check(settings),
    }
}

fn describe(data_dir: &Path, task: &StartupTask) -> String {
    let shown = data_dir.display();
    match task {
        StartupTask::Migrate { bytes } => format!(
            "{shown} has format 1 (release 303aaef), and the next start migrates it, which needs about {} of free \
             space and cannot be undone; stop all nodes before you start any with this release",
            size(*bytes)
        ),
        StartupTask::FinishMigration => {
            format!("the migration of {shown} was interrupted, and the next start finishes it")
        }
        StartupTask::RepairTree(fault) => format!(
            "the LSM tree in {shown} is corrupt ({fault}); the next start rebuilds it from the WAL or from its tables if \
             possible, and otherwise keeps what is readable"
        ),
    }
}
