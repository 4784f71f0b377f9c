//! Interoperation with OpenSSL: its certificates, and its TLS client. The tests are skipped if it is not installed.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::users::{ALL_KEYS, certificate_user};
use super::{members, start_all};
use crate::support::client::assert_refused;
use crate::support::pki::{Ca, info};
use crate::support::report_skip;
use crate::support::{Addresses, Client, Protocol, wait_until};

fn has_openssl() -> bool {
    let is_installed = Command::new("openssl").arg("version").output().is_ok();
    if !is_installed {
        report_skip("openssl is not installed");
    }
    is_installed
}

/// Returns whether `openssl` succeeded, and its output.
fn openssl(directory: &Path, arguments: &str) -> (bool, String) {
    let mut command = Command::new("openssl");
    let output = command.args(arguments.split(' ')).current_dir(directory).stdin(Stdio::null()).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Creates an RSA key and its certificate, signed by `issuer` or else by itself. Returns both.
fn issue(directory: &Path, name: &str, issuer: Option<&str>, extensions: &str) -> (String, String) {
    fs::write(directory.join("extensions"), extensions).unwrap();
    let signer =
        issuer.map_or(format!("-signkey {name}.key"), |ca| format!("-CA {ca}.crt -CAkey {ca}.key -CAcreateserial"));
    for arguments in [
        format!("req -new -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key -out request"),
        format!("x509 -req -sha256 -days 90 -in request -extfile extensions {signer} -out {name}.crt"),
    ] {
        let (is_ok, output) = openssl(directory, &arguments);
        assert!(is_ok, "{output}");
    }
    ["crt", "key"].map(|extension| fs::read_to_string(directory.join(format!("{name}.{extension}"))).unwrap()).into()
}

#[test]
fn cluster_runs_on_certificates_from_an_intermediate_rsa_ca_until_that_is_denied() {
    if !has_openssl() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let authority = "basicConstraints = critical, CA:TRUE\nkeyUsage = keyCertSign";
    let (root, _) = issue(directory.path(), "root", None, authority);
    let (intermediate, _) = issue(directory.path(), "intermediate", Some("root"), authority);
    let leaf = |role: &str, name: &str, usage: &str| {
        let extensions =
            format!("subjectAltName = IP:127.0.0.1, URI:quorate://shop/{role}/{name}\nextendedKeyUsage = {usage}");
        issue(directory.path(), name, Some("intermediate"), &extensions)
    };
    let mut nodes = members::<2>();
    for node in &mut nodes {
        let (certificate, key) = leaf("node", &node.name, "serverAuth, clientAuth");
        node.set_file("tls.cert_file", &(certificate + &intermediate));
        node.set_file("tls.key_file", &key);
        node.set_file("tls.ca_file", &root);
        node.set_file("tls.deny_file", "");
        node.set_file("auth.users_file", &certificate_user("app", ALL_KEYS));
        node.monitor = Client::with_tls(&root, None);
    }
    start_all(&mut nodes);
    let (certificate, key) = leaf("user", "app", "clientAuth");
    let client = Client::with_tls(&root, Some((&(certificate + &intermediate), &key)));
    nodes.iter().for_each(|node| client.assert_served(&node.addresses));

    let (node, cause) = (&mut nodes[0], "a CA whose serial number is on the deny list");
    let (mut resp, mut grpc) =
        (client.resp(&node.addresses).unwrap(), client.open(Protocol::Grpc, &node.addresses).unwrap());
    assert_eq!([resp.try_run("GET k").unwrap(), grpc.get("k").unwrap()], ["v", "v"]);
    node.set_file("tls.deny_file", &format!("serial={}", info(&intermediate).serial));
    assert_refused(resp.try_receive_text(), cause);
    assert!(grpc.get("k").is_err());
    client.assert_refused(&node.addresses, cause);
    wait_until("the peer is disconnected", || !node.sees("n2"));
    node.wait_for_report(cause);
    node.stop();
    node.spawn();
    node.wait_for_report(cause);
    client.assert_refused(&node.addresses, cause);
}

#[test]
fn tls_1_2_is_refused_on_every_port() {
    if !has_openssl() {
        return;
    }
    let (ca, [mut node]) = (Ca::new(), members());
    ca.secure(&mut node);
    node.start();
    let Addresses { client, admin, grpc, peer } = node.addresses;
    let files = "-CAfile tls.ca_file -cert tls.cert_file -key tls.key_file";
    for address in [client, admin, grpc, peer] {
        let connect = |version| openssl(&node.path(""), &format!("s_client -connect {address} {files} {version}"));
        let (is_ok, output) = connect("-tls1_2");
        assert!(!is_ok && output.contains("alert protocol version"), "{output}");
        let (_, output) = connect("-tls1_3");
        assert!(output.contains("TLSv1.3, Cipher is TLS_") && output.contains("Verification: OK"), "{output}");
    }
    node.wait_for_log("the other side does not support TLS 1.3");
}
