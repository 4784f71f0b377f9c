//! A node can restart itself to rejoin its cluster, however its executable was started.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;

use super::stale_data::{replace, start_with_restored_member};
use crate::support::binary;

/// Runs a fenced member as `program serve`, replaces it, and returns the name of its process.
fn rejoin(program: Vec<OsString>) -> String {
    let mut cluster = start_with_restored_member();
    cluster[2].kill();
    cluster[2].program = program;
    cluster[2].bootstrap();
    cluster[2].wait_for_log("refuses it");
    replace(&cluster, 2);
    fs::read_to_string(format!("/proc/{}/comm", cluster[2].pid())).unwrap()
}

#[test]
fn node_rejoins_when_started_through_the_dynamic_loader() {
    // This test has the same loader as the binary.
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let loader = maps.split_whitespace().find(|word| word.contains("/ld-")).expect("the test is linked dynamically");
    let launcher = [loader, "--library-path", "/nonexistent"].map(OsString::from);
    // Linux keeps 15 bytes of the name.
    let name = format!("{:.15}\n", binary::path().file_name().unwrap().to_str().unwrap());
    assert_eq!(rejoin(launcher.into_iter().chain([binary::path().into()]).collect()), name);
}

#[test]
fn node_keeps_the_name_of_a_symbolic_link() {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("shop-node");
    symlink(binary::path(), &link).unwrap();
    assert_eq!(rejoin(vec![link.into()]), "shop-node\n");
}
