//! A node serves however its executable is started, although it first restarts itself to configure the allocator.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;

use crate::support::{Node, binary};

/// Runs `program serve` until the node is ready, and returns the name of its process.
fn serve(program: Vec<OsString>) -> String {
    let mut node = Node::standalone();
    node.program = program;
    let mut command = node.command();
    command.env_remove("MIMALLOC_PURGE_DELAY");
    node.spawn_command(command);
    node.wait_for_log("node.ready");
    fs::read_to_string(format!("/proc/{}/comm", node.pid())).unwrap()
}

#[test]
fn node_serves_when_started_through_the_dynamic_loader() {
    // This test has the same loader as the binary.
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let loader = maps.split_whitespace().find(|word| word.contains("/ld-")).expect("the test is linked dynamically");
    // Linux keeps 15 bytes of the name.
    let name = format!("{:.15}\n", binary::path().file_name().unwrap().to_str().unwrap());
    for launcher in [&[loader][..], &[loader, "--library-path", "/nonexistent"]] {
        assert_eq!(serve(launcher.iter().map(OsString::from).chain([binary::path().into()]).collect()), name);
    }
}

#[test]
fn node_keeps_the_name_of_a_symbolic_link() {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("shop-node");
    symlink(binary::path(), &link).unwrap();
    assert_eq!(serve(vec![link.into()]), "shop-node\n");
}
