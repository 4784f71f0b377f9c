//! Fuzz target for the files that configure a server: its configuration, users, deny list, certificates and keys.
//!
//! The first byte selects the decoder. Certificates and keys are also given as DER, which is then wrapped in PEM, so that
//! mutations reach the X.509 and PKCS #8 parsers.
#![no_main]

use std::sync::LazyLock;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use libfuzzer_sys::fuzz_target;
use quorate_fuzz::seeds;
use quorate_server::config::Config;
use quorate_server::join_request::JoinRequest;
use quorate_server::security::{check_users_file, hash_password};
use quorate_server::tls::{Authority, CertificateInfo, ClientTls, DenyList, Identity, Issued, Role};

const CONFIGURATION: u8 = 0;
const USERS: u8 = 1;
const DENY_LIST: u8 = 2;
const PEM: u8 = 3;
const CERTIFICATE: u8 = 4;
const KEY: u8 = 5;
const MEMBER_ADDRESS: u8 = 6;
const DAY: Duration = Duration::from_secs(86_400);

static CA: LazyLock<Issued> = LazyLock::new(|| Authority::create("shop", DAY).unwrap());

fuzz_target!(init: seeds::write(add_seeds), |data: &[u8]| {
    let Some((&mode, data)) = data.split_first() else { return };
    let pem = |label: &str| format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(data));
    let text = String::from_utf8_lossy(data);
    match mode % 7 {
        CONFIGURATION => check_configuration(&text),
        USERS => drop(check_users_file(data)),
        DENY_LIST => drop(DenyList::parse(data)),
        PEM => load_tls_files(data, data),
        CERTIFICATE => load_tls_files(pem("CERTIFICATE").as_bytes(), CA.key.as_bytes()),
        KEY => load_tls_files(CA.certificate.as_bytes(), pem("PRIVATE KEY").as_bytes()),
        _ => {
            drop(quorate_server::view::MemberView::from_address(quorate_core::types::id::NodeId(1), &text));
            if let Some(request) = JoinRequest::read(&text) {
                assert_eq!(JoinRequest::read(&request.to_string()), Some(request));
            }
        }
    }
});

fn check_configuration(text: &str) {
    let Ok(mut config) = Config::load(Some(("quorate.toml", text)), [], &[]) else { return };
    drop(config.print());
    // Validation reads the files that the configuration names, so do not let the input choose them.
    let sections = &mut config.sections;
    (sections.auth, sections.tls, sections.cluster.secret_file) = Default::default();
    sections.node.data_dir = "/nonexistent".to_owned();
    drop(config.check());
}

fn load_tls_files(certificate: &[u8], key: &[u8]) {
    drop(CertificateInfo::from_pem(certificate));
    drop(ClientTls::new(certificate, Some((certificate, key))));
    drop(Authority::load(certificate, key));
}

fn add_seeds(seeds: &seeds::Seeds) {
    seeds.add(
        CONFIGURATION,
        Config::example().lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n").as_bytes(),
    );
    let hash = hash_password(b"password").unwrap();
    let user =
        format!("[[user]]\nname = 'a'\npassword_hash = '{hash}'\ncertificate = true\nread = ['a:']\nadmin = false\n");
    seeds.add(USERS, user.as_bytes());
    seeds.add(DENY_LIST, b"# revoked\nnode/n3\nuser/app\nserial=0A:1b\n");
    seeds.add(MEMBER_ADDRESS, b"n4 10.0.0.4:7400 [::1]:6379 - eu z -");
    let authority = Authority::load(CA.certificate.as_bytes(), CA.key.as_bytes()).unwrap();
    let node = authority.issue(&Identity::new("shop", Role::Node, "n1"), &["localhost".to_owned()], DAY).unwrap();
    let der = |pem: &str| {
        BASE64_STANDARD.decode(pem.lines().filter(|line| !line.starts_with('-')).collect::<String>()).unwrap()
    };
    for issued in [&node, &CA] {
        seeds.add(PEM, format!("{}{}", issued.certificate, issued.key).as_bytes());
        seeds.add(CERTIFICATE, &der(&issued.certificate));
        seeds.add(KEY, &der(&issued.key));
    }
}
