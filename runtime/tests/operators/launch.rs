//! A node serves however its executable is started, although it first restarts itself to configure the allocator.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::harness::TIMEOUT;
use crate::ports::free_address;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// Runs `command serve` until the node is ready, and returns the name of its process.
fn serve(mut command: Command, folder: &Path) -> String {
    command.args(["serve", "--set", "cluster.bootstrap=true", "--set", "cluster.partitions=16"]);
    for port in ["client", "peer", "admin"] {
        command.args(["--set", &format!("listen.{port}={}", free_address())]);
    }
    let log_path = folder.join("log");
    command.current_dir(folder).env_remove("MIMALLOC_PURGE_DELAY").stdin(Stdio::null());
    let mut process = command.stderr(File::create(&log_path).unwrap()).spawn().unwrap();

    let log = || fs::read_to_string(&log_path).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while !log().contains("node.ready") && process.try_wait().unwrap().is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    let name = fs::read_to_string(format!("/proc/{}/comm", process.id()));
    process.kill().unwrap();
    process.wait().unwrap();
    assert!(log().contains("node.ready"), "{}", log());
    name.unwrap()
}

#[test]
fn node_serves_when_started_through_the_dynamic_loader() {
    // This test has the same loader as the binary.
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let loader = maps.split_whitespace().find(|word| word.contains("/ld-")).expect("the test is linked dynamically");
    for options in [&[][..], &["--library-path", "/nonexistent"]] {
        let mut command = Command::new(loader);
        command.args(options).arg(QUORATE);
        assert_eq!(serve(command, tempfile::tempdir().unwrap().path()), "quorate\n");
    }
}

#[test]
fn node_keeps_the_name_of_a_symbolic_link() {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("shop-node");
    symlink(QUORATE, &link).unwrap();
    assert_eq!(serve(Command::new(link), folder.path()), "shop-node\n");
}
