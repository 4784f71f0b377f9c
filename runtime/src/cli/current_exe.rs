//! Where this program's own file is, for commands that start it again.

use std::io;
use std::path::PathBuf;

/// Its file; where that was replaced meanwhile, as a build does, the one that this process still runs.
pub(crate) fn path() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    let running = PathBuf::from("/proc/self/exe");
    Ok(if !path.exists() && running.exists() { running } else { path })
}
