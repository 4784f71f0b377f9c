//! Dependency rules of the workspace's crates, checked against cargo metadata and the source text.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{DependencyKind, MetadataCommand, TargetKind};

/// For each crate: its name, its directory, the workspace crates it may depend on, and the strings forbidden in its
/// sources.
const CRATES: [(&str, &str, &[&str], &[&str]); 10] = [
    ("quorate-node", "core/node", &[], &["std::", "tokio", "quorate_", "cfg(simulation)"]),
    ("quorate-core", "core", &["quorate-node"], &["std::", "tokio"]),
    ("quorate-checker", "checker", &[], &["quorate_core", "quorate_sim", "quorate_traces", "quorate_runtime"]),
    (
        "quorate-traces",
        "traces",
        &["quorate-node", "quorate-core"],
        &["quorate_sim", "quorate_runtime", "quorate_checker", "std::time", "std::net", "std::thread", "tokio"],
    ),
    (
        "quorate-sim",
        "sim",
        &["quorate-node", "quorate-core", "quorate-traces", "quorate-checker"],
        &["quorate_runtime", "tokio", "std::net", "std::time", "SystemTime", "HashMap", "HashSet"],
    ),
    ("quorate-client", "runtime/client", &[], &[]),
    ("quorate-console", "runtime/console", &[], &[]),
    ("quorate-storage", "runtime/storage", &["quorate-node", "quorate-core", "quorate-console"], &[]),
    (
        "quorate-server",
        "runtime/server",
        &["quorate-node", "quorate-core", "quorate-traces", "quorate-client", "quorate-console", "quorate-storage"],
        &[],
    ),
    (
        "quorate-runtime",
        "runtime",
        &[
            "quorate-node",
            "quorate-core",
            "quorate-traces",
            "quorate-sim",
            "quorate-checker",
            "quorate-client",
            "quorate-console",
            "quorate-storage",
            "quorate-server",
        ],
        &[],
    ),
];

/// External crates that core may depend on. None of them may read a clock, use entropy or call the operating system.
const CORE_LIBRARIES: [&str; 9] =
    ["bytes", "crc32c", "postcard", "prost", "rand_chacha", "rand_core", "serde", "slab", "xxhash-rust"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is inside a workspace").to_owned()
}

fn sources(folder: &Path) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("tests.rs") {
            let text = fs::read_to_string(&path).unwrap();
            files.push((path, text));
        }
    }
    files.sort();
    files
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
        if package.name.as_str() == "quorate-node" {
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

/// Every test executable compiles and links its crate's dependencies again.
#[test]
fn each_crate_has_one_integration_test_executable_with_all_its_tests() {
    let metadata = MetadataCommand::new().no_deps().manifest_path(root().join("Cargo.toml")).exec().unwrap();
    for package in &metadata.packages {
        let roots: Vec<_> = package.targets.iter().filter(|target| target.is_test()).map(|it| &it.src_path).collect();
        assert!(roots.len() <= 1, "{} has several test executables: {roots:?}", package.name);
        let Some(main) = roots.first() else { continue };
        let declarations = fs::read_to_string(main).unwrap();
        for entry in main.parent().unwrap().read_dir_utf8().unwrap() {
            let path = entry.unwrap().into_path();
            let is_module =
                path.extension() == Some("rs") || ["mod.rs", "main.rs"].iter().any(|it| path.join(it).exists());
            let declaration = format!("mod {};", path.file_stem().unwrap());
            let is_run = path == **main || declarations.lines().any(|line| line == declaration);
            assert!(is_run || !is_module, "{path} never runs; add `{declaration}` to {main}");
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

#[test]
fn core_is_no_std_and_all_crates_forbid_unsafe() {
    let core = fs::read_to_string(root().join("core/node/src/lib.rs")).unwrap();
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
