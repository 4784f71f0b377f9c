//! Path checks: refuses a path that is not meant to be local, and an output that is an input or another output.
//!
//! A command lists its files and checks them before it writes anything. Files are compared by identity, so another
//! spelling, a symbolic link or a hard link is the same file. Devices and pipes, such as `/dev/null`, never conflict.

use std::path::{Component, Path, PathBuf};

use super::exit::Failure;

/// The path of standard input, which is listed as an input because the shell may redirect it from a file.
pub(crate) const STDIN: &str = "/dev/stdin";

/// Maximum number of symbolic links followed in one path. Linux has the same limit.
const LINKS_MAX: u32 = 40;

/// The files that a command reads and writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Files {
    inputs: Vec<PathBuf>,
    /// Each output path, with the flag or command that selects it.
    outputs: Vec<(&'static str, PathBuf)>,
}

impl Files {
    pub(crate) fn reads(mut self, paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Self {
        self.inputs.extend(paths.into_iter().map(Into::into));
        self
    }

    pub(crate) fn writes(mut self, flag: &'static str, paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Self {
        self.outputs.extend(paths.into_iter().map(|path| (flag, path.into())));
        self
    }

    /// Fails with a usage error if an output would overwrite an input or another output.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        for (index, (flag, output)) in self.outputs.iter().enumerate() {
            let conflict = if let Some(input) = self.inputs.iter().find(|input| is_same_file(input, output)) {
                format!("the input {}", input.display())
            } else if let Some((other_flag, other)) =
                self.outputs[..index].iter().find(|(_, other)| is_same_file(other, output))
            {
                format!("the output {} ({other_flag})", other.display())
            } else {
                continue;
            };
            return Err(Failure::usage(format!(
                "the output {} ({flag}) is the same file as {conflict}; nothing was written; choose another path",
                output.display()
            )));
        }
        Ok(())
    }
}

/// Fails with a usage error for a URL, a remote path such as `host:/backups`, or a `~` that no shell has expanded. The
/// system would take each for a local directory. `argument` names the source of the path.
pub(crate) fn check_local(argument: &str, path: &Path) -> Result<(), Failure> {
    let Some(Component::Normal(first)) = path.components().next() else { return Ok(()) };
    // The rest of a URL may contain a password.
    let first = first.to_string_lossy();
    let (problem, advice) = if first.ends_with(':') {
        ("only local paths are supported", "name a local or mounted path, and copy the files with another tool")
    } else if first == "~" {
        ("the shell has not expanded it", "use $HOME instead")
    } else {
        return Ok(());
    };
    Err(Failure::usage(format!(
        "{argument} begins with {first}, but {problem}; nothing was read or written; {advice}. For a local name, begin \
         with ./{first}"
    )))
}

/// Returns whether two paths name the same regular file, or will once it is created.
pub(crate) fn is_same_file(left: &Path, right: &Path) -> bool {
    let (Some(left), Some(right)) = (regular_file(left), regular_file(right)) else { return false };
    // A file that is missing or cannot be opened is compared by its path alone.
    left == right || same_file::is_same_file(left, right).unwrap_or(false)
}

/// Returns the resolved path, or `None` for a directory, a device or a pipe. Opening a pipe to compare it could block.
fn regular_file(path: &Path) -> Option<PathBuf> {
    let is_special = |path: &Path| path.metadata().is_ok_and(|metadata| !metadata.is_file());
    if is_special(path) {
        return None;
    }
    Some(resolve(path)).filter(|resolved| !is_special(resolved))
}

/// Returns the absolute path without symbolic links, `.` and `..`.
///
/// Unlike [`Path::canonicalize`], it accepts missing components. Commands create the parent directories of an output,
/// so `new/../file` becomes `file`, and writing to a dangling link creates its target.
pub(crate) fn resolve(path: &Path) -> PathBuf {
    fn append(resolved: &mut PathBuf, path: &Path, links: &mut u32) {
        for component in path.components() {
            match component {
                Component::CurDir => {}
                Component::ParentDir => drop(resolved.pop()),
                Component::Prefix(_) | Component::RootDir | Component::Normal(_) => {
                    resolved.push(component);
                    if *links < LINKS_MAX
                        && let Ok(target) = resolved.read_link()
                    {
                        *links += 1;
                        resolved.pop();
                        append(resolved, &target, links);
                    }
                }
            }
        }
    }

    // If the working directory was deleted, relative paths stay relative.
    let mut resolved = std::env::current_dir().unwrap_or_default();
    append(&mut resolved, path, &mut 0);
    resolved
}
