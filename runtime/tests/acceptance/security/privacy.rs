//! Secrets appear in no output, and stored data is private to its owner.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::users::{ALL_KEYS, PASSWORD, PASSWORD_HASH, password_user};
use super::{members, start_all};
use crate::support::client::{assert_refused, basic_login};
use crate::support::files::paths_under;
use crate::support::pki::Ca;
use crate::support::{Client, Protocol, wait_until};

const DEFAULT_PASSWORD: &str = "canary-default-password";
const WRONG_PASSWORD: &str = "canary-wrong-password";
const TOKEN: &str = "canary-admin-token";
const SECRET: &str = "canary-cluster-secret";

/// Returns the secret as text, in hexadecimal, and as `Debug` and JSON print bytes.
fn encodings(secret: &str) -> [String; 4] {
    let decimal: Vec<_> = secret.bytes().map(|byte| byte.to_string()).collect();
    let hex = secret.bytes().map(|byte| format!("{byte:02x}")).collect();
    [secret.to_owned(), hex, decimal.join(","), decimal.join(", ")]
}

#[test]
fn secrets_appear_in_no_output() {
    let (ca, mut nodes) = (Ca::new(), members::<2>());
    let mut secrets = [PASSWORD, DEFAULT_PASSWORD, WRONG_PASSWORD, TOKEN, SECRET].map(str::to_owned).to_vec();
    secrets.push(PASSWORD_HASH.rsplit('$').next().unwrap().to_owned());
    for node in &mut nodes {
        secrets.extend(ca.secure(node).key.lines().filter(|line| line.len() == 64).map(str::to_owned));
        node.set_file("auth.users_file", &password_user("app", ALL_KEYS));
        node.set_file("auth.password_file", DEFAULT_PASSWORD);
        node.set_file("auth.admin_token_file", TOKEN);
        node.set_file("cluster.secret_file", SECRET);
        node.set("log.level", "trace");
        node.set("record.node", "recording.node.jsonl");
    }
    start_all(&mut nodes);
    let node = &mut nodes[0];
    let addresses = node.addresses;
    for (user, password, is_right) in [
        ("app", PASSWORD, true),
        ("default", DEFAULT_PASSWORD, true),
        ("default", WRONG_PASSWORD, false),
        // A password that was typed in place of the name.
        (PASSWORD, "app", false),
    ] {
        let client = ca.anonymous().with_login(user, password);
        if is_right {
            client.assert_served(&addresses)
        } else {
            client.assert_refused(&addresses, "WRONGPASS")
        }
        secrets.push(basic_login(user, password).replace("Basic ", ""));
    }
    for token in [TOKEN, WRONG_PASSWORD] {
        let headers = ["Host: db1.example", &format!("Authorization: Bearer {token}")];
        assert_eq!(ca.anonymous().http(&addresses, "GET", "/v1/status", &headers, "").is_ok(), token == TOKEN);
    }
    let mut resp = ca.anonymous().resp(&addresses).unwrap();
    assert_refused(resp.try_run(&format!("HELLO 2 AUTH app {WRONG_PASSWORD}")), "WRONGPASS");
    resp.try_run(&format!("HELLO 2 AUTH app {PASSWORD}")).unwrap();
    let mut outputs: Vec<_> =
        ["INFO", "CONFIG GET *", "CLIENT INFO"].map(|line| (line, resp.try_run(line).unwrap())).into();
    // The error for an invalid file must not quote it.
    node.set_file("auth.users_file", &format!("[[user]]\nname = 'app'\npassword_hash = {}", *PASSWORD_HASH));
    node.wait_for_log("previous contents stay in effect");
    node.set_file("auth.users_file", &password_user("app", ALL_KEYS));
    node.reload();
    node.wait_for_log("configuration reloaded");

    for node in &mut nodes {
        outputs.extend(["/metrics", "/v1/status", "/v1/events", "/ui/"].map(|path| (path, node.page(path).unwrap())));
        let printed = node.command().arg("--print-config").output().unwrap();
        assert!(printed.status.success());
        outputs.push(("--print-config", String::from_utf8([printed.stdout, printed.stderr].concat()).unwrap()));
        let path = node.path("recording.node.jsonl");
        let recording = || fs::read_to_string(&path).unwrap_or_default();
        wait_until("the recording has been written", || recording().lines().count() > 10);
        node.stop();
        outputs.extend([("the recording", recording()), ("the log", node.log())]);
    }
    for (source, output) in outputs {
        assert!(!output.is_empty(), "{source} is empty");
        for secret in secrets.iter().flat_map(|secret| encodings(secret)) {
            assert!(!output.contains(&secret), "{source} contains {secret}");
        }
    }
}

#[test]
fn data_files_are_private_to_their_owner() {
    let [mut node] = members();
    node.set_file("cluster.secret_file", SECRET);
    node.set("storage.memtable", "1MiB");
    node.set("record.node", "recording.node.jsonl");
    let data = node.path("data");
    let set_mode = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    let assert_private = |path: &PathBuf| {
        let mode = fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
    };
    fs::create_dir(&data).unwrap();
    set_mode(&data, 0o755);
    node.start();
    let mut session = Client::default().open(Protocol::Resp, &node.addresses).unwrap();
    (0..12).for_each(|at| session.put(&format!("k{at}"), &"x".repeat(200_000)).unwrap());
    let has_table = || fs::read_dir(data.join("tree/tables")).is_ok_and(|mut tables| tables.next().is_some());
    wait_until("a table has been written", has_table);
    node.stop();
    assert_private(&node.path("recording.node.jsonl"));
    paths_under(&data).iter().for_each(assert_private);

    paths_under(&data).iter().for_each(|path| set_mode(path, if path.is_dir() { 0o755 } else { 0o644 }));
    node.start();
    assert_eq!(Client::default().resp(&node.addresses).unwrap().try_run("STRLEN k0").unwrap(), "200000");
    node.stop();
    paths_under(&data).iter().for_each(assert_private);
}
