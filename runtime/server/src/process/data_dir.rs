//! Chooses between the two meanings of a relative `node.data_dir` in a configuration file.
//!
//! Release 303aaef resolved it from the working directory (the *old* location); later releases resolve it from the
//! file's folder (the *new* location). A node must not start empty in the new one while the old one holds its data.
//!
//! | old location     | new location                       | result                    |
//! |------------------|------------------------------------|---------------------------|
//! | not this node's  | anything                           | new                       |
//! | this node's      | nothing, or a node never admitted  | old, with a warning       |
//! | this node's      | a bootstrapped store without keys  | error                     |
//! | this node's      | a store with keys, or unreadable   | new, with a warning       |
//! | unreadable       | no keys                            | error                     |

use std::fs::canonicalize;
use std::path::{Path, PathBuf, absolute};

use quorate_core::io::storage_op::{IdentityRecord, IdentityStage};
use quorate_storage::inspect::{Contents, StartupTask, has_store, inspect};
use quorate_storage::{DiskEngine, DiskOptions, StartError, marker};

use crate::config::{Config, EngineSettings, Problems, Settings};

/// Points `node.data_dir` at the old location if this node's data is only there, and adds a warning that
/// [`Config::check`] passes on. Writes nothing in either location. A configuration that fails that check is left
/// unchanged.
///
/// # Errors
/// Returns [`Problems`], naming both locations, if the operator has to choose.
pub fn locate_data_dir(config: &mut Config) -> Result<(), Problems> {
    let Some(written) = config.unanchored_data_dir().map(str::to_owned) else { return Ok(()) };
    // The caller reports the configuration errors.
    let Ok(settings) = config.check() else { return Ok(()) };
    let EngineSettings::Lsm(options) = &settings.engine else { return Ok(()) };
    let (old, new) = (Path::new(&written), settings.data_dir());
    let is_same = canonicalize(old).ok() == canonicalize(new).ok();
    // Release 303aaef could not join through seeds.
    if !settings.seeds.is_empty() || is_same || !has_store(old) {
        return Ok(());
    }
    let in_old = inspect_data_dir(settings.disk_engine(), old, options);
    if in_old.as_ref().is_ok_and(|contents| !belongs_to(contents, &settings)) {
        return Ok(());
    }
    let (old_path, new_path) = (absolute_or_same(old), absolute_or_same(new));
    let (old_path, new_path) = (old_path.display(), new_path.display());
    let both = format!("node.data_dir {written:?} means {new_path}, but release 303aaef took it to mean {old_path}");
    let advice = "set node.data_dir to the absolute path of the correct one";
    let in_new = inspect_data_dir(settings.disk_engine(), new, options).ok().filter(|contents| !contents.has_keys);
    match (in_old, in_new) {
        (_, None) => config.warn(format!("{both}; both hold data, and the first is used; {advice}")),
        (Ok(_), Some(contents)) if !contents.identity.as_ref().is_some_and(was_member) => {
            config.warn(format!("{both}; only the second holds this node's data, so it is used; {advice}"));
            config.sections.node.data_dir = written;
        }
        (Ok(_), Some(_)) => {
            let found = "the first holds a store without keys, and the second holds this node's data";
            return Err(Problems(vec![format!("{both}; {found}; {advice}")]));
        }
        (Err(error), Some(_)) => {
            let found = format!("the first holds no keys, and the second holds a store that cannot be read ({error})");
            return Err(Problems(vec![format!("{both}; {found}; {advice}")]));
        }
    }
    Ok(())
}

fn inspect_data_dir(engine: DiskEngine, data_dir: &Path, options: &DiskOptions) -> Result<Contents, StartError> {
    marker::check(data_dir)?;
    inspect(engine, data_dir, options)
}

fn belongs_to(contents: &Contents, settings: &Settings) -> bool {
    // The identity cannot be read yet. Startup checks it after finishing the migration.
    let is_being_installed = matches!(contents.task, Some(StartupTask::FinishMigration));
    let is_ours = |identity: &IdentityRecord| {
        identity.me == settings.me && identity.bootstrap.cluster() == settings.bootstrap.cluster()
    };
    is_being_installed || contents.identity.as_ref().is_some_and(is_ours)
}

fn was_member(identity: &IdentityRecord) -> bool {
    match identity.stage {
        IdentityStage::Bootstrapping | IdentityStage::Member => true,
        IdentityStage::Joining => false,
    }
}

fn absolute_or_same(path: &Path) -> PathBuf {
    absolute(path).unwrap_or_else(|_| path.to_owned())
}
