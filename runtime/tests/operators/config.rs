//! The files that `quorate config new` writes, tried on the binary that reads them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::TempDir;

use crate::harness::quorate;

const MEMBERS: &str = "n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3";

/// Runs a command line; returns its code and all that it said.
fn run(folder: &Path, line: &str) -> (i32, String) {
    quorate(folder, &line.split(' ').collect::<Vec<_>>())
}

#[test]
fn each_file_is_fit_to_run_wherever_it_is_started_from() {
    let folder = TempDir::new().unwrap();
    let (code, said) = run(folder.path(), &format!("config new --members {MEMBERS} --cluster prod --out conf"));
    assert_eq!(code, 0, "{said}");
    assert!(said.starts_with("cluster prod: 3 members, any 1 may fail\n"), "{said}");
    for member in ["n1", "n2", "n3"] {
        let (code, said) = run(folder.path(), &format!("serve --config conf/{member}.toml --check-config"));
        assert!(code == 0 && said.contains("fit to run"), "{member}: {said}");
    }
    let password = folder.path().join("conf/clients.password");
    assert_eq!(fs::metadata(&password).unwrap().permissions().mode() & 0o777, 0o600);
    // Without what clients must know, the port would be open to other machines.
    fs::remove_file(password).unwrap();
    let (code, said) = run(folder.path(), "serve --config conf/n1.toml --check-config");
    assert!(code == 2 && said.contains("auth.password_file conf/clients.password cannot be read"), "{said}");
}

#[test]
fn nothing_is_written_over_unless_asked_and_a_password_never() {
    let folder = TempDir::new().unwrap();
    let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
    assert_eq!(run(folder.path(), &format!("config new --members {MEMBERS}")).0, 0);
    let password = read("clients.password");
    assert_eq!(password.trim_end().len(), 32);
    fs::write(folder.path().join("n2.toml"), "mine").unwrap();
    fs::remove_file(folder.path().join("n1.toml")).unwrap();
    let (code, said) = run(folder.path(), &format!("config new --members {MEMBERS}"));
    assert!(code == 2 && said.contains("n2.toml, n3.toml: there already"), "{said}");
    assert!(!folder.path().join("n1.toml").exists(), "nothing was written");
    assert_eq!(read("n2.toml"), "mine");
    let (code, said) = run(folder.path(), &format!("config new --members {MEMBERS} --force"));
    assert!(code == 0 && said.contains("clients.password  kept: "), "{said}");
    assert!(read("n2.toml").starts_with("# What n2 runs on."));
    assert_eq!(read("clients.password"), password);
}
