//! Tests of the checks that a node applies to its own TLS files.

use std::time::Duration;

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

fn identity() -> Identity {
    Identity::new("shop", Role::Node, "n1")
}

/// Returns the certificate of a new CA, and a certificate that it issued for `identity`.
fn issue(identity: &Identity) -> (String, Issued) {
    let ca = Authority::create("shop", DAY).unwrap();
    let authority = Authority::load(ca.certificate.as_bytes(), ca.key.as_bytes()).unwrap();
    (ca.certificate, authority.issue(identity, &["localhost".to_owned()], DAY).unwrap())
}

fn load(certificate: &[u8], key: &[u8], ca: &[u8]) -> Result<NodeTls, String> {
    let [certificate_name, key_name, ca_name, deny] = ["cert", "key", "ca", "deny"].map(str::to_owned);
    let names = NodeFiles { certificate: certificate_name, key: key_name, ca: ca_name, deny };
    NodeTls::new(NodeFiles { certificate, key, ca, deny: &[] }, &names, &identity()).map_err(|error| error.to_string())
}

pub(crate) fn node_tls() -> NodeTls {
    let (ca, node) = issue(&identity());
    load(node.certificate.as_bytes(), node.key.as_bytes(), ca.as_bytes()).unwrap()
}

#[test]
fn files_load_with_byte_order_mark_crlf_comments_or_in_one_file() {
    let (ca, node) = issue(&identity());
    let saved = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes();
    assert!(load(&saved(&node.certificate), &saved(&node.key), &saved(&ca)).is_ok());
    let combined = format!("Bag Attributes\n{}subject=n1\n{}", node.key, node.certificate);
    assert!(load(combined.as_bytes(), combined.as_bytes(), ca.as_bytes()).is_ok());
}

#[test]
fn unusable_files_are_refused_with_their_cause() {
    let ((ca, node), (other_ca, other)) = (issue(&identity()), issue(&identity()));
    let encrypted = node.key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let (certificate, key) = (node.certificate.as_bytes(), node.key.as_bytes());
    let der = pem::certificates(certificate).unwrap().remove(0);
    for (certificate, key, ca, expected) in [
        (certificate, key, &other_ca, "cert is not signed by a trusted CA"),
        (certificate, other.key.as_bytes(), &ca, "key does not belong to the certificate"),
        (certificate, encrypted.as_bytes(), &ca, "key is encrypted"),
        (certificate, certificate, &ca, "key has no private key"),
        (&certificate[..200], key, &ca, "cert is truncated"),
        (&der, key, &ca, "cert has no certificate in PEM format; convert it from DER"),
        (certificate, key, &String::new(), "ca has no certificate"),
    ] {
        let error = load(certificate, key, ca.as_bytes()).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn certificate_of_another_holder_is_refused() {
    for holder in [("shop", Role::Node, "n2"), ("bank", Role::Node, "n1"), ("shop", Role::User, "n1")] {
        let holder = Identity::new(holder.0, holder.1, holder.2);
        let (ca, node) = issue(&holder);
        let error = load(node.certificate.as_bytes(), node.key.as_bytes(), ca.as_bytes()).unwrap_err();
        assert_eq!(error, format!("cert is for {holder}, but this node is quorate://shop/node/n1"));
    }
}

#[test]
fn authority_selects_its_certificate_from_a_bundle() {
    let [old, new] = [(); 2].map(|()| Authority::create("shop", DAY).unwrap());
    let bundle = format!("{}{}", old.certificate, new.certificate);
    let node = Authority::load(bundle.as_bytes(), new.key.as_bytes()).unwrap().issue(&identity(), &[], DAY).unwrap();
    assert!(load(node.certificate.as_bytes(), node.key.as_bytes(), new.certificate.as_bytes()).is_ok());
    assert!(Authority::load(old.certificate.as_bytes(), new.key.as_bytes()).is_err());
    assert!(Authority::load(node.certificate.as_bytes(), node.key.as_bytes()).is_err(), "a node is not a CA");
}
