//! Sets `QUORATE_COMMIT` to the commit that the sources come from, or to `unknown`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The server's build script includes this file through a symbolic link, for programs that embed the server.
const IS_SERVER: bool = matches!(env!("CARGO_PKG_NAME").as_bytes(), b"quorate-server");

/// This package's path within Quorate's repository.
const PATH_IN_REPOSITORY: &str = if IS_SERVER { "runtime/server" } else { "runtime" };

pub(crate) fn main() {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    println!("cargo::rerun-if-changed=build.rs");
    // `cargo package` keeps the original manifest under this name.
    let is_packaged = package.join("Cargo.toml.orig").exists();
    let commit = if is_packaged { packaged_commit(&package) } else { checked_out_commit(&package) };
    println!("cargo::rustc-env=QUORATE_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

/// Returns the commit that `cargo package` recorded, unless the package contains uncommitted changes.
fn packaged_commit(package: &Path) -> Option<String> {
    let file = package.join(".cargo_vcs_info.json");
    let info: serde_json::Value = serde_json::from_slice(&fs::read(&file).ok()?).ok()?;
    println!("cargo::rerun-if-changed={}", file.display());
    let is_exact = info["path_in_vcs"] == PATH_IN_REPOSITORY && info["git"]["dirty"] != true;
    info["git"]["sha1"].as_str().filter(|_| is_exact).map(String::from)
}

/// Returns the checked-out commit, unless the sources were copied into another repository.
fn checked_out_commit(package: &Path) -> Option<String> {
    let manifest = git(package, &["ls-files", "--full-name", "Cargo.toml"])?;
    if manifest != format!("{PATH_IN_REPOSITORY}/Cargo.toml") {
        return None;
    }
    // Every commit would compile the server again. Its value is exact in a git dependency, whose checkout never changes.
    if !IS_SERVER {
        watch_head(package);
    }
    git(package, &["rev-parse", "HEAD"])
}

fn watch_head(package: &Path) {
    // A new commit moves the branch; a checkout rewrites HEAD.
    let branch = git(package, &["symbolic-ref", "-q", "HEAD"]);
    for watched in ["HEAD", "packed-refs"].into_iter().map(String::from).chain(branch) {
        if let Some(path) = git(package, &["rev-parse", "--git-path", watched.as_str()])
            && package.join(&path).exists()
        {
            println!("cargo::rerun-if-changed={}", package.join(path).display());
        }
    }
}

fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // A git hook of another repository may run this build, and these variables would then point there.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = command.arg("-C").arg(folder).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?.trim().to_string();
    (output.status.success() && !text.is_empty()).then_some(text)
}
