//! Dependency rules of the workspace's crates, checked against cargo metadata and the source text.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{DependencyKind, MetadataCommand, TargetKind};

/// For each crate: its name, its directory, the workspace crates it may depend on, and the strings forbidden in its
/// sources.
const CRATES: [(&str, &str, &[&str], &[&str]); 11] = [
    ("quorate-core", "core", &[], &["std::", "tokio", "quorate_", "cfg(simulation)"]),
    ("quorate-checker", "checker", &[], &["quorate_core", "quorate_sim", "quorate_traces", "quorate_runtime"]),
    (
        "quorate-traces",
        "traces",
        &["quorate-core"],
        &["quorate_sim", "quorate_runtime", "quorate_checker", "std::time", "std::net", "std::thread", "tokio"],
    ),
    (
        "quorate-sim",
        "sim",
        &["quorate-core", "quorate-traces", "quorate-checker"],
        &["quorate_runtime", "tokio", "std::net", "std::time", "SystemTime", "HashMap", "HashSet"],
    ),
    ("quorate-client", "runtime/client", &[], &[]),
    ("quorate-console", "runtime/console", &[], &[]),
    ("quorate-storage", "runtime/storage", &["quorate-core", "quorate-console"], &[]),
    (
        "quorate-server",
        "runtime/server",
        &["quorate-core", "quorate-traces", "quorate-client", "quorate-console", "quorate-storage"],
        &[],
    ),
    (
        "quorate-testing",
        "runtime/testing",
        &["quorate-core", "quorate-traces", "quorate-sim", "quorate-client", "quorate-server"],
        &["SystemTime::now", "std::time::Instant", "std::net", "tokio::net", "HashMap<", "HashSet"],
    ),
    (
        "quorate-cli",
        "runtime/cli",
        &[
            "quorate-testing",
            "quorate-core",
            "quorate-traces",
            "quorate-sim",
            "quorate-checker",
            "quorate-client",
            "quorate-console",
            "quorate-storage",
            "quorate-server",
        ],
        &["QUORATE_COMMIT"],
    ),
    ("quorate-runtime", "runtime", &["quorate-cli"], &[]),
];

/// External crates that core may depend on. None of them may read a clock, use entropy or call the operating system.
const CORE_LIBRARIES: [&str; 10] =
    ["bytes", "crc32c", "postcard", "prost", "rand_chacha", "rand_core", "serde", "slab", "smallvec", "xxhash-rust"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is inside a workspace").to_owned()
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}

fn sources(folder: &Path) -> impl Iterator<Item = (PathBuf, String)> + use<> {
    let files = rust_files(folder).into_iter().filter(|path| !path.ends_with("tests.rs"));
    files.map(|path| (path.clone(), fs::read_to_string(path).unwrap()))
}

/// Returns the source text without comments and without the trailing test module.
fn strip_comments_and_tests(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().expect("split yields at least one part");
    text.lines()
        .map(|line| line.split("//").next().expect("split yields at least one part").to_owned() + "\n")
        .collect()
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let metadata = MetadataCommand::new().no_deps().manifest_path(root().join("Cargo.toml")).exec().unwrap();
    let expected_crates: BTreeSet<&str> = CRATES.iter().map(|(name, ..)| *name).collect();
    let found: BTreeSet<&str> = metadata.packages.iter().map(|package| package.name.as_str()).collect();
    assert_eq!(found, expected_crates, "the workspace must contain exactly the crates in the table");
    for package in &metadata.packages {
        let (_, _, allowed, _) = CRATES.iter().find(|(name, ..)| *name == package.name.as_str()).unwrap();
        let normal = package.dependencies.iter().filter(|dependency| dependency.kind == DependencyKind::Normal);
        for dependency in normal.clone().filter(|dependency| expected_crates.contains(dependency.name.as_str())) {
            assert!(
                allowed.contains(&dependency.name.as_str()),
                "{} must not depend on {}",
                package.name,
                dependency.name
            );
        }
        if package.name.as_str() == "quorate-core" {
            for dependency in normal {
                assert!(
                    CORE_LIBRARIES.contains(&dependency.name.as_str()),
                    "core must not depend on {}",
                    dependency.name
                );
            }
        }
    }
}

#[test]
fn workspace_has_one_binary() {
    let metadata = MetadataCommand::new().no_deps().manifest_path(root().join("Cargo.toml")).exec().unwrap();
    let targets = metadata.packages.iter().flat_map(|package| &package.targets);
    let binaries: Vec<_> =
        targets.filter(|target| target.kind.contains(&TargetKind::Bin)).map(|target| target.name.as_str()).collect();
    assert_eq!(binaries, ["quorate"]);
}

/// Adds `file` and the files of all modules below it to `files`. `folder` holds the modules that `file` declares.
fn add_module(files: &mut BTreeSet<PathBuf>, file: &Path, folder: &Path) {
    files.insert(file.canonicalize().unwrap());
    let mut explicit_path = None;
    for line in fs::read_to_string(file).unwrap().lines() {
        if let Some(path) = line.strip_circumfix("#[path = \"", "\"]") {
            explicit_path = Some(file.with_file_name(path));
        }
        let declaration = line.trim_start_matches("pub(crate) ").trim_start_matches("pub(super) ");
        let Some(name) = declaration.strip_circumfix("mod ", ';') else { continue };
        match explicit_path.take() {
            Some(path) => add_module(files, &path, path.parent().unwrap()),
            None => {
                let candidates = [folder.join(format!("{name}.rs")), folder.join(name).join("mod.rs")];
                add_module(files, candidates.iter().find(|path| path.exists()).unwrap(), &folder.join(name));
            }
        }
    }
}

/// Every test executable compiles and links its crate's dependencies again. The only one beyond those of `cargo test`
/// is `acceptance`, which `.ci/run` names.
#[test]
fn each_crate_has_one_integration_test_executable_with_all_its_tests() {
    let metadata = MetadataCommand::new().no_deps().manifest_path(root().join("Cargo.toml")).exec().unwrap();
    for package in &metadata.packages {
        let targets: Vec<_> = package.targets.iter().filter(|target| target.is_test()).collect();
        assert!(targets.iter().filter(|it| it.test).count() <= 1, "{} has several test executables", package.name);
        let mut compiled = BTreeSet::new();
        for target in targets {
            let is_acceptance = package.name.as_str() == "quorate-runtime" && target.name == "acceptance";
            assert!(target.test || is_acceptance, "nothing runs the tests in {}", target.src_path);
            add_module(&mut compiled, target.src_path.as_std_path(), target.src_path.parent().unwrap().as_std_path());
        }

        let folder = package.manifest_path.with_file_name("tests").into_std_path_buf();
        let files = if folder.exists() { rust_files(&folder) } else { Vec::new() };
        for file in files {
            let is_fixture = file.components().any(|part| part.as_os_str() == "fixtures");
            let is_compiled = compiled.contains(&file.canonicalize().unwrap());
            assert!(is_compiled || is_fixture, "{} is in no test target; declare it as a module", file.display());
        }
    }
}

#[test]
fn sources_contain_no_forbidden_strings() {
    let mut violations = Vec::new();
    for (name, folder, _, forbidden) in CRATES {
        for (file, text) in sources(&root().join(folder).join("src")) {
            let source_code = strip_comments_and_tests(&text);
            for word in forbidden.iter().filter(|word| source_code.contains(**word)) {
                violations.push(format!("{name}: {} contains the forbidden string {word}", file.display()));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// The simulator hosts these modules, so they must take the time, threads and random numbers from their host.
#[test]
fn front_end_has_no_clock_thread_or_entropy() {
    let forbidden =
        ["::now()", ".elapsed()", "thread::", "tokio", "RandomState", "HashMap", "HashSet", "getrandom", "std::fs"];
    for folder in ["frontend", "resp"] {
        for (file, text) in sources(&root().join("runtime/server/src").join(folder)) {
            let source_code = strip_comments_and_tests(&text);
            let found: Vec<_> = forbidden.iter().filter(|word| source_code.contains(**word)).collect();
            assert!(found.is_empty(), "{} contains {found:?}", file.display());
        }
    }
}

#[test]
fn core_is_no_std_and_all_crates_forbid_unsafe() {
    let core = fs::read_to_string(root().join("core/src/lib.rs")).unwrap();
    assert!(core.lines().any(|line| line == "#![no_std]"));
    let workspace = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    assert!(workspace.contains("unsafe_code = \"forbid\""));
    for (name, folder, ..) in CRATES {
        let manifest = fs::read_to_string(root().join(folder).join("Cargo.toml")).unwrap();
        assert!(manifest.contains("[lints]\nworkspace = true"), "{name} must inherit the workspace lints");
    }
}

#[test]
fn simulator_uses_threads_only_in_the_sweep_runner() {
    for (file, text) in sources(&root().join("sim/src")) {
        let is_sweep = file.file_name().is_some_and(|name| name == "runner.rs");
        assert!(
            is_sweep || !strip_comments_and_tests(&text).contains("std::thread"),
            "{} must not use threads",
            file.display()
        );
    }
}
