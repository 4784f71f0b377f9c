//! Every integer constant of the core and the front end is listed with the reason why no seed lowers it.
//!
//! The limits that seeds lower are no constants, but entries of `Limit` and `FrontendLimit`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const FOLDERS: [&str; 3] = ["core/src", "runtime/server/src/frontend", "runtime/server/src/resp"];
const LIST: &str = "sim/constants.txt";

/// Returns the name of the integer constant that a line declares.
fn declared_constant(line: &str) -> Option<&str> {
    let (visibility, rest) = line.trim_start().split_once("const ")?;
    let (name, rest) = rest.split_once(": ")?;
    let is_integer = ["usize", "u8", "u16", "u32", "u64"].contains(&rest.split(' ').next()?);
    let is_name = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
    ((visibility.is_empty() || visibility.starts_with("pub")) && is_name && is_integer).then_some(name)
}

/// Adds `path NAME` for each constant outside the tests.
fn collect(root: &Path, path: &str, found: &mut BTreeSet<String>) {
    if root.join(path).is_dir() {
        for entry in fs::read_dir(root.join(path)).unwrap() {
            collect(root, &format!("{path}/{}", entry.unwrap().file_name().display()), found);
        }
    } else if path.ends_with(".rs") && !path.contains("tests") {
        let text = fs::read_to_string(root.join(path)).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        found.extend(code.lines().filter_map(declared_constant).map(|name| format!("{path} {name}")));
    }
}

#[test]
fn every_constant_is_lowered_by_seeds_or_listed_with_a_reason() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut found = BTreeSet::new();
    FOLDERS.iter().for_each(|folder| collect(root, folder, &mut found));

    let list = fs::read_to_string(root.join(LIST)).unwrap();
    let rows = list.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
    let listed: BTreeSet<String> =
        rows.flat_map(|(path, names)| names.split(' ').map(move |name| format!("{path} {name}"))).collect();

    let new: Vec<_> = found.difference(&listed).collect();
    assert!(new.is_empty(), "make each a `Limit` or a `FrontendLimit`, or add it under a reason in {LIST}: {new:#?}");
    let gone: Vec<_> = listed.difference(&found).collect();
    assert!(gone.is_empty(), "remove these from {LIST}: {gone:#?}");
}

#[test]
fn only_declarations_of_integer_constants_are_found() {
    assert_eq!(declared_constant("    pub(super) const ROWS_MAX: usize = 64;"), Some("ROWS_MAX"));
    assert_eq!(declared_constant("const PAUSE: Duration = Duration::ZERO;"), None);
    assert_eq!(declared_constant("/// Like const ROWS_MAX: usize = 64;"), None);
}
