//! `quorate cert`, `quorate user hash`, `quorate config new --tls` and the access flags, without a running node.
#![cfg(feature = "store")]

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

use quorate_server::security::check_users_file;
use quorate_server::tls::{CertificateInfo, Identity, Role};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::binary;

const NEW_CLUSTER: &str = "config new --cluster shop --members n1=127.0.0.1,n2=10.0.0.2,n3=db3.example.com";

/// An empty working directory.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn with_ca() -> Self {
        let folder = Self::new();
        folder.run("cert ca --cluster shop", 0);
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    fn mode(&self, name: &str) -> u32 {
        fs::metadata(self.path(name)).unwrap().permissions().mode() & 0o777
    }

    /// Checks the exit code. Returns stdout if it is 0, and stderr otherwise.
    fn run(&self, line: &str, code: i32) -> String {
        self.run_with_input(line, "", code)
    }

    fn run_with_input(&self, line: &str, input: &str, code: i32) -> String {
        let mut command = binary::command();
        let output = binary::output_with_input(command.args(line.split(' ')).current_dir(self.0.path()), input);
        assert_eq!(output.status.code(), Some(code), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(if code == 0 { output.stdout } else { output.stderr }).unwrap()
    }
}

#[test]
fn certificate_names_its_holder_and_its_key_is_private() {
    let folder = Folder::with_ca();
    for (line, file, identity) in [
        ("cert node n.1 --host [::1],db1", "tls/node-n.1", Identity::new("shop", Role::Node, "n.1")),
        ("cert client a@b --out out --cluster other", "out/user-a@b", Identity::new("other", Role::User, "a@b")),
    ] {
        let output = folder.run(line, 0);
        let info = CertificateInfo::from_pem(&folder.read(&format!("{file}.crt"))).unwrap();
        assert_eq!(info.identity, Some(identity));
        assert!(output.ends_with(&format!("\nserial={}\n", info.serial)), "{output}");
        assert_eq!(folder.mode(&format!("{file}.key")), 0o600);
    }
    assert_eq!(folder.mode("tls/ca.key"), 0o600);
    let document: Value = serde_json::from_str(&folder.run("cert client app --format json", 0)).unwrap();
    assert_eq!(document["identity"], "quorate://shop/user/app");
}

#[test]
fn key_is_replaced_only_with_force() {
    let folder = Folder::with_ca();
    folder.run("cert client app", 0);
    for (line, key) in [("cert client app", "tls/user-app.key"), ("cert ca --cluster shop", "tls/ca.key")] {
        let before = folder.read(key);
        assert!(folder.run(line, 2).contains("already exists; nothing was written"));
        assert_eq!(folder.read(key), before);
        fs::set_permissions(folder.path(key), fs::Permissions::from_mode(0o644)).unwrap();
        folder.run(&format!("{line} --force"), 0);
        assert_ne!(folder.read(key), before);
        assert_eq!(folder.mode(key), 0o600);
    }
    assert_eq!(fs::read_dir(folder.path("tls")).unwrap().count(), 4, "no temporary file is left");
}

#[test]
fn inputs_are_never_overwritten() {
    let folder = Folder::with_ca();
    symlink("ca.key", folder.path("tls/user-app.key")).unwrap();
    for line in ["cert client app --force", "get k --tls-ca tls/ca.crt -o tls/ca.crt"] {
        assert!(folder.run(line, 2).contains("is the same file as the input"), "{line}");
    }
}

#[test]
fn invalid_arguments_write_nothing() {
    let folder = Folder::with_ca();
    for line in [
        "cert node ../n1 --host db1",
        "cert node n@1 --host db1",
        "cert node n1 --host db1:6379",
        "cert client a/b",
        "cert client app --days 0",
        "config new --tls --members n1=127.0.0.1 --cluster other",
        "config new --tls --members users=127.0.0.1 --cluster shop",
    ] {
        folder.run(line, 2);
    }
    assert!(folder.run("cert client app --dir missing", 74).contains("quorate cert ca"));
    assert_eq!([".", "tls"].map(|dir| fs::read_dir(folder.path(dir)).unwrap().count()), [1, 2]);
}

#[test]
fn incomplete_access_flags_are_usage_errors() {
    let folder = Folder::with_ca();
    for (flags, expected) in [
        ("--tls-ca tls/ca.crt --tls-cert a.crt", "--tls-key"),
        ("--tls-cert a.crt --tls-key a.key", "--tls-ca"),
        ("--tls-ca tls/ca.crt --tls-key a.key", "--tls-cert"),
        ("--user app", "--password-file"),
        ("--tls-ca tls/ca.key", "has no certificate"),
    ] {
        for command in ["put k v", "cluster status"] {
            let error = folder.run(&format!("{command} {flags}"), 2);
            assert!(error.contains(expected), "{error}");
        }
    }
}

#[test]
fn new_cluster_with_tls_is_valid_for_every_member() {
    let folder = Folder::new();
    folder.run(&format!("{NEW_CLUSTER} --out shop"), 0);
    for member in ["n1", "n2", "n3"] {
        folder.run(&format!("serve --config shop/{member}.toml --check-config"), 0);
    }
    for file in ["clients.password", "users.toml", "tls/ca.key", "tls/node-n1.key", "tls/user-admin.key"] {
        assert_eq!(folder.mode(&format!("shop/{file}")), 0o600, "{file}");
    }
    assert!(folder.run("config new --members 10.0.0.1 --plaintext --out plain", 0).contains("unencrypted"));
    assert!(!folder.path("plain/tls").exists());
    folder.run("serve --config plain/n1.toml --check-config", 0);
}

#[test]
fn forced_new_cluster_keeps_secrets_and_reissues_node_certificates() {
    let folder = Folder::new();
    folder.run(NEW_CLUSTER, 0);
    fs::write(folder.path("tls/deny.txt"), "user/lost\n").unwrap();
    fs::write(folder.path("users.toml"), "").unwrap();
    let kept = ["cluster.secret", "users.toml", "tls/deny.txt", "tls/ca.crt", "tls/ca.key", "tls/user-admin.key"];
    let (before, node) = (kept.map(|file| folder.read(file)), folder.read("tls/node-n1.crt"));
    folder.run(NEW_CLUSTER, 2);
    assert_eq!(folder.read("tls/node-n1.crt"), node);
    folder.run(&format!("{NEW_CLUSTER} --force"), 0);
    assert_eq!(kept.map(|file| folder.read(file)), before);
    assert_ne!(folder.read("tls/node-n1.crt"), node);
    folder.run("serve --config n1.toml --check-config", 0);
}

#[test]
fn password_hash_is_accepted_by_the_users_file() {
    let folder = Folder::new();
    let hash = folder.run_with_input("user hash", "hunter2\n", 0);
    let users = format!("[[user]]\nname = \"app\"\npassword_hash = \"{}\"\n", hash.trim_end());
    assert_eq!(check_users_file(users.as_bytes()), Ok(vec!["app".to_owned()]));
    assert!(folder.run_with_input("user hash", "\n", 2).contains("the password is empty"));
    folder.run("user hash hunter2", 2);
}
