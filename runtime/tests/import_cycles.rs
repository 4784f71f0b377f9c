//! Checks that the modules of each crate have no import cycles, direct or indirect, so that they can be read bottom-up.
//!
//! Any path that names a module counts as an import, with or without `use`. A directory is a single module to its
//! siblings, and its files are siblings of each other. A parent and its children may refer to each other, because they
//! are one unit split over files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The crates that are checked. `quorate-runtime` has only `main` and re-exports.
const CRATES: [&str; 10] = [
    "checker",
    "core",
    "runtime/cli",
    "runtime/client",
    "runtime/console",
    "runtime/testing",
    "runtime/server",
    "runtime/storage",
    "sim",
    "traces",
];

/// A module path, as directory and file names. It is empty for the crate root.
type Module = Vec<String>;

fn read_sources(folder: &Path, module: &[String], into: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(folder).expect("the source directory is readable") {
        let path = entry.expect("the directory entry is readable").path();
        let name = path.file_stem().expect("the entry has a file name").to_string_lossy().into_owned();
        let is_rust = path.extension().is_some_and(|extension| extension == "rs");
        let entry_module = match name.as_str() {
            "lib" | "main" | "mod" => module.to_vec(),
            _ => [module, std::slice::from_ref(&name)].concat(),
        };
        if path.is_dir() {
            read_sources(&path, &entry_module, into);
        } else if is_rust && name != "tests" {
            *into.entry(entry_module).or_default() +=
                &strip_comments_and_tests(&fs::read_to_string(&path).expect("the source file is UTF-8"));
        }
    }
}

/// Returns the source text without comments and without the trailing test module.
fn strip_comments_and_tests(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().expect("split yields at least one part");
    text.lines()
        .map(|line| line.split("//").next().expect("split yields at least one part").to_owned() + "\n")
        .collect()
}

/// Returns every path in `source` that begins with the token `start`, with import braces expanded.
fn paths_from(source: &str, start: &str) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    for (at, _) in source.match_indices(start) {
        let before = source[..at].chars().next_back();
        if before.is_none_or(|before| !before.is_alphanumeric() && !"_:$".contains(before)) {
            expand_paths(&source[at..], &mut Vec::new(), &mut paths);
        }
    }
    paths
}

/// Parses one path, or one brace group of paths, into `paths`. Returns the remaining text.
fn expand_paths<'t>(text: &'t str, path: &mut Vec<String>, paths: &mut Vec<Vec<String>>) -> &'t str {
    let mut rest = text.trim_start();
    let depth = path.len();
    if let Some(inside) = rest.strip_prefix('{') {
        rest = inside.trim_start();
        while !rest.is_empty() && !rest.starts_with('}') {
            rest = expand_paths(rest, path, paths).trim_start();
            rest = rest.trim_prefix(',').trim_start();
        }
        return rest.trim_prefix('}');
    }
    let len = rest
        .find(|character: char| !character.is_alphanumeric() && character != '_' && character != '*')
        .unwrap_or(rest.len());
    if len == 0 {
        // Not a path. Skip one byte so that parsing terminates.
        return rest.get(1..).unwrap_or_default();
    }
    path.push(rest[..len].to_string());
    rest = &rest[len..];
    match rest.strip_prefix("::") {
        Some(deeper) => rest = expand_paths(deeper, path, paths),
        None => {
            paths.push(path.clone());
            let renamed = rest.trim_start().strip_prefix("as ").map(str::trim_start);
            rest = renamed.map_or(rest, |name| {
                name.trim_start_matches(|character: char| character.is_alphanumeric() || character == '_')
            });
        }
    }
    path.truncate(depth);
    rest
}

/// Maps each name that the crate root re-exports to the module it comes from.
fn root_reexports(root: &str, modules: &BTreeMap<Module, String>) -> BTreeMap<String, Module> {
    let mut names = BTreeMap::new();
    for path in root.split("pub use ").skip(1) {
        let mut paths = Vec::new();
        expand_paths(path, &mut Vec::new(), &mut paths);
        for path in paths {
            let path: Vec<String> = path.into_iter().filter(|part| part != "crate").collect();
            let known = (0..path.len()).rev().map(|len| &path[..len]).find(|part| modules.contains_key(*part));
            let name = path.last().expect("a path has at least one segment").clone();
            names.insert(name, known.map_or_default(<[String]>::to_vec));
        }
    }
    names
}

/// Returns the modules that `module` refers to.
fn imported_modules(
    module: &[String],
    modules: &BTreeMap<Module, String>,
    reexports: &BTreeMap<String, Module>,
) -> BTreeSet<Module> {
    let source = &modules[module];
    let mut imported = BTreeSet::new();
    for path in [paths_from(source, "crate::"), paths_from(source, "super::")].concat() {
        let mut base: Vec<String> = if path[0] == "crate" { Vec::new() } else { module.to_vec() };
        let mut rest = path.as_slice();
        while let Some((first, others)) = rest.split_first()
            && (first == "super" || first == "crate" || first == "self")
        {
            if first == "super" {
                base.pop();
            }
            rest = others;
        }
        let deepest = (0..=rest.len()).rev().map(|len| [&base, &rest[..len]].concat());
        let found = deepest.into_iter().find(|part| modules.contains_key(part)).unwrap_or_default();
        match rest.first().filter(|_| found.is_empty()).and_then(|name| reexports.get(name)) {
            Some(source_module) => imported.insert(source_module.clone()),
            None => imported.insert(found),
        };
    }
    imported
}

/// Returns one cycle, formatted as `a -> b -> a`, for each directory whose modules have one.
fn find_cycles(modules: &BTreeMap<Module, String>) -> Vec<String> {
    let reexports = root_reexports(modules.get(&Vec::new()).map_or("", String::as_str), modules);
    let mut imports: BTreeMap<Module, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for module in modules.keys().filter(|module| !module.is_empty()) {
        for other in imported_modules(module, modules, &reexports) {
            let shared = module.iter().zip(&other).take_while(|(own_part, other_part)| own_part == other_part).count();
            // Skip the pair if one module is an ancestor of the other.
            let (Some(from), Some(to)) = (module.get(shared), other.get(shared)) else { continue };
            imports.entry(module[..shared].to_vec()).or_default().entry(from.clone()).or_default().insert(to.clone());
        }
    }
    imports
        .iter()
        .filter_map(|(folder, edges)| find_cycle(edges).map(|path| format!("{}: {path}", folder.join("/"))))
        .collect()
}

/// Returns one cycle of the graph, if there is any. Nodes without outgoing edges are removed until a fixed point is
/// reached; every remaining node leads to a cycle.
fn find_cycle(edges: &BTreeMap<String, BTreeSet<String>>) -> Option<String> {
    let mut remaining = edges.clone();
    loop {
        let names: BTreeSet<String> = remaining.keys().cloned().collect();
        remaining.values_mut().for_each(|others| others.retain(|other| names.contains(other)));
        let before = remaining.len();
        remaining.retain(|_, others| !others.is_empty());
        if remaining.len() == before {
            break;
        }
    }
    let mut path = vec![remaining.keys().next()?.clone()];
    loop {
        let next = remaining[path.last().expect("the path is not empty")]
            .first()
            .expect("every remaining node has an outgoing edge")
            .clone();
        let begin = path.iter().position(|name| *name == next);
        path.push(next);
        if let Some(begin) = begin {
            return Some(path[begin..].join(" -> "));
        }
    }
}

#[test]
fn modules_have_no_import_cycles() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is inside a workspace");
    for name in CRATES {
        let mut modules = BTreeMap::new();
        read_sources(&root.join(name).join("src"), &[], &mut modules);
        assert!(modules.len() > 3, "{name}: too few source files found");
        let found = find_cycles(&modules);
        assert!(found.is_empty(), "{name}: {}", found.join("; "));
    }
}

#[test]
fn core_layers_import_only_lower_layers() {
    const LAYERS: [&str; 8] = ["types", "cluster", "io", "stored", "wire", "storage", "state", "protocol"];
    let mut modules = BTreeMap::new();
    read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/src"), &[], &mut modules);
    let re_exports = root_reexports(&modules[&Vec::new()], &modules);
    let layer = |module: &Module| LAYERS.iter().position(|layer| module.first().is_some_and(|top| top == layer));
    let mut imports = 0;
    for module in modules.keys().filter(|module| layer(module).is_some()) {
        for imported in imported_modules(module, &modules, &re_exports).iter().filter(|imported| !imported.is_empty()) {
            assert!(layer(imported).is_some() && layer(imported) <= layer(module), "{module:?} imports {imported:?}");
            imports += 1;
        }
    }
    assert!(imports > 100, "only {imports} imports were found");
}

/// A test case: its name, its modules with their code, and the expected cycles.
type CycleCase = (&'static str, &'static [(&'static str, &'static str)], &'static [&'static str]);

#[test]
fn synthetic_cycles_are_detected() {
    let table: [CycleCase; 8] = [
        ("one-way import", &[("a", "use crate::b::B;"), ("b", "")], &[]),
        ("mutual import", &[("a", "use crate::b::B;"), ("b", "fn f() { crate::a::g() }")], &[": a -> b -> a"]),
        (
            "cycle through a third module",
            &[("a", "use crate::{Value, b::{self, B}};"), ("b", "use crate::c as d;"), ("c", "use crate::a::A;")],
            &[": a -> b -> c -> a"],
        ),
        (
            "cycle through a root re-export",
            &[("", "pub use a::{Alpha, Beta};\npub use b::B;"), ("a", "use crate::b::B;"), ("b", "use crate::Beta;")],
            &[": a -> b -> a"],
        ),
        (
            "a directory is one module to its siblings",
            &[("a", ""), ("a/x", "use crate::b::B;"), ("a/y", ""), ("b", "use crate::a::y::Y;")],
            &[": a -> b -> a"],
        ),
        (
            "cycle within a directory",
            &[("a", "use x::X;"), ("a/x", "use super::y::Y;"), ("a/y", "use crate::a::x::X;")],
            &["a: x -> y -> x"],
        ),
        (
            "a parent and its children may import each other",
            &[("a", "use x::X;"), ("a/x", "use super::{A, y};"), ("a/y", "use super::A;")],
            &[],
        ),
        (
            "text that only resembles an import",
            &[("a", "use crate::b::B;"), ("b", "use mycrate::a::A; pub(crate) fn a() {}")],
            &[],
        ),
    ];
    for (case_name, files, expected) in table {
        let module =
            |name: &str| name.split('/').filter(|part| !part.is_empty()).map(str::to_string).collect::<Module>();
        let modules = files.iter().map(|(name, text)| (module(name), text.to_string())).collect();
        assert_eq!(find_cycles(&modules), expected, "{case_name}");
    }
}
