//! Locates the running executable, for commands that spawn it again.

use std::io;
use std::path::PathBuf;

/// Returns the path of this executable. If the file has since been replaced, for example by a build, returns a path to
/// the image that this process is running.
pub(crate) fn path() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    let running = PathBuf::from("/proc/self/exe");
    Ok(if !path.exists() && running.exists() { running } else { path })
}
