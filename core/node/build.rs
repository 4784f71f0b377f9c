//! Sets `QUORATE_SOURCE_HASH` to a hash of the Rust files in this crate's `src` directory.
//!
//! Each crate hashes its own sources, so the value is the same in a checkout and in a package. `sim/build.rs` and
//! `traces/build.rs` are symbolic links to `core/node/build.rs`.

use std::path::{Path, PathBuf};
use std::{fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=src");
    // Cargo runs a build script in its package's directory.
    let mut files = Vec::new();
    collect_rust_files(Path::new("src"), &mut files)?;
    files.sort();
    // FNV-1a: it only has to detect accidental differences.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for file in files {
        let name = file.to_string_lossy().replace('\\', "/");
        let content = fs::read(&file)?;
        let length = (content.len() as u64).to_le_bytes();
        for byte in name.bytes().chain([0]).chain(length).chain(content) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    println!("cargo::rustc-env=QUORATE_SOURCE_HASH={hash:016x}");
    Ok(())
}

fn collect_rust_files(folder: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_rust_files(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    Ok(())
}
