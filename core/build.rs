//! Derives two things from the Rust files in this crate's `src` directory: their hash, in `QUORATE_SOURCE_HASH`, and
//! their coverage points, in `coverage_points.rs` and `storage_point_count.rs` of the output directory.
//!
//! Each crate reads its own sources, so the results are the same in a checkout and in a package. `sim/build.rs` and
//! `traces/build.rs` are symbolic links to `core/build.rs`.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=src");
    // Cargo runs a build script in its package's directory.
    let mut files = Vec::new();
    collect_rust_files(Path::new("src"), &mut files)?;
    files.sort();
    println!("cargo::rustc-env=QUORATE_SOURCE_HASH={:016x}", source_hash(&files)?);
    // The points of the storage modules come first, because their indexes must fit in a small bit set.
    let is_storage = |file: &PathBuf| file.starts_with("src/storage");
    files.sort_by_key(|file| !is_storage(file));
    let storage_points = coverage_points(&files[..files.partition_point(is_storage)])?;
    let output = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    fs::write(output.join("storage_point_count.rs"), storage_points.len().to_string())?;
    fs::write(output.join("coverage_points.rs"), format!("&{:?}", coverage_points(&files)?))
}

fn source_hash(files: &[PathBuf]) -> io::Result<u64> {
    // FNV-1a: it only has to detect accidental differences.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for file in files {
        let name = file.to_string_lossy().replace('\\', "/");
        let content = fs::read(file)?;
        let length = (content.len() as u64).to_le_bytes();
        for byte in name.bytes().chain([0]).chain(length).chain(content) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    Ok(hash)
}

/// Returns the names in the core's `sometimes!` calls and in the simulator's `hit_coverage_point` calls, each once.
fn coverage_points(files: &[PathBuf]) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for file in files {
        let text = fs::read_to_string(file)?;
        let code: String = text.lines().map(str::trim).filter(|line| !line.starts_with("//")).collect();
        let in_core = code.split("sometimes!(").skip(1);
        let in_simulator = code.split(".hit_coverage_point").skip(1);
        // A call that ends before its first string passes on a name from elsewhere.
        let calls = in_core.chain(in_simulator).filter_map(|call| call.split_once('"'));
        for (_, rest) in calls.filter(|(arguments, _)| !arguments.contains(");")) {
            let (name, _) = rest.split_once('"').expect("the string ends");
            if !names.iter().any(|known| known == name) {
                names.push(name.to_owned());
            }
        }
    }
    Ok(names)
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
