//! Tests of the checks that a node applies to its own TLS files, and to the chains of others.

use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, UnixTime};
use time::OffsetDateTime;

use super::*;

const DAY: Duration = Duration::from_hours(24);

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
    let own =
        OwnCertificate::parse((certificate, "cert"), (key, "key"), &identity()).map_err(|error| error.to_string())?;
    let authorities = Authorities::parse(ca).map_err(|error| format!("ca {error}"))?;
    own.check(&authorities).map_err(|problem| format!("cert {problem}"))?;
    Ok(NodeTls::new(Arc::new(own), Arc::new(authorities), Arc::default()))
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
    let utf16 = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    assert!(load(&utf16(&node.certificate), &utf16(&node.key), &utf16(&ca)).is_ok());
    let combined = format!("Bag Attributes\n{}subject=n1\n{}", node.key, node.certificate);
    assert!(load(combined.as_bytes(), combined.as_bytes(), ca.as_bytes()).is_ok());
}

#[test]
fn unusable_files_are_refused_with_their_cause() {
    let ((ca, node), (other_ca, other)) = (issue(&identity()), issue(&identity()));
    let encrypted = node.key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let (certificate, key) = (node.certificate.as_bytes(), node.key.as_bytes());
    let der = pem::certificates(certificate).unwrap().remove(0);
    let unmarked: Vec<u8> = node.key.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (certificate, key, ca, expected) in [
        (certificate, key, &other_ca, "cert is not signed by a trusted CA"),
        (certificate, other.key.as_bytes(), &ca, "key does not belong to the certificate"),
        (certificate, encrypted.as_bytes(), &ca, "key is encrypted"),
        (certificate, certificate, &ca, "key has no private key"),
        (&certificate[..200], key, &ca, "cert is truncated"),
        (&der, key, &ca, "cert has no certificate in PEM format; convert it from DER"),
        (certificate, &unmarked, &ca, "key is not UTF-8 text, or UTF-16 with a byte order mark"),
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

/// A CA certificate, and the means to sign with it.
struct TestCa {
    pem: String,
    key: String,
    issuer: Issuer<'static, KeyPair>,
}

impl TestCa {
    /// Creates a CA that is valid for these days, counted from now.
    fn new(serial: u64, parent: Option<&Self>, [from, to]: [i64; 2]) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, format!("CA {serial}"));
        (params.is_ca, params.serial_number) = (IsCa::Ca(BasicConstraints::Unconstrained), Some(serial.into()));
        [params.not_before, params.not_after] =
            [from, to].map(|days| OffsetDateTime::now_utc() + time::Duration::days(days));
        let signed = parent.map_or_else(|| params.self_signed(&key), |parent| params.signed_by(&key, &parent.issuer));
        Self { pem: signed.unwrap().pem(), key: key.serialize_pem(), issuer: Issuer::new(params, key) }
    }

    fn issue(&self) -> Issued {
        Authority::load(self.pem.as_bytes(), self.key.as_bytes()).unwrap().issue(&identity(), &[], 100 * DAY).unwrap()
    }

    /// Returns a new certificate from this CA as it is presented with `intermediates`.
    fn presented_with(&self, intermediates: &[&Self]) -> RemoteCertificate {
        let text = self.issue().certificate + &bundle(intermediates);
        let (info, chain) =
            (CertificateInfo::from_pem(text.as_bytes()).unwrap(), pem::certificates(text.as_bytes()).unwrap());
        RemoteCertificate { info, chain, digest: blake3::hash(text.as_bytes()) }
    }
}

const VALID: [i64; 2] = [-1, 100];

fn bundle(authorities: &[&TestCa]) -> String {
    authorities.iter().map(|ca| ca.pem.as_str()).collect()
}

fn trusting(authorities: &[&TestCa], deny: &str) -> NodeTls {
    let authorities = Authorities::parse(bundle(authorities).as_bytes()).unwrap();
    NodeTls::new(node_tls().own, Arc::new(authorities), Arc::new(DenyList::parse(deny.as_bytes()).unwrap()))
}

#[test]
fn denied_ca_revokes_the_certificates_below_it_wherever_it_is_in_the_chain() {
    let root = TestCa::new(1, None, VALID);
    let (upper, other) = (TestCa::new(2, Some(&root), VALID), TestCa::new(4, Some(&root), VALID));
    let lower = TestCa::new(3, Some(&upper), VALID);
    for (trusted, presented, deny, is_accepted) in [
        (&[&root][..], &[&lower, &upper][..], "serial=04", true),
        (&[&root], &[&other, &upper, &lower], "serial=04", true),
        (&[&root], &[&lower, &upper], "serial=03", false),
        (&[&root], &[&lower, &upper], "serial=02", false),
        (&[&root], &[&other, &upper, &lower], "serial=02", false),
        (&[&root], &[&lower, &upper], "serial=01", false),
        // The other side need not present a CA that is in the bundle.
        (&[&root, &lower], &[], "serial=04", true),
        (&[&root, &lower], &[], "serial=03", false),
        (&[&root, &upper], &[&lower, &upper], "serial=02", false),
    ] {
        match trusting(trusted, deny).verify(&lower.presented_with(presented), UnixTime::now()) {
            Ok(()) => assert!(is_accepted, "{deny}"),
            Err(problem) => assert!(!is_accepted && problem.contains("on the deny list"), "{deny}: {problem}"),
        }
    }
}

#[test]
fn unparsable_extra_certificate_is_ignored() {
    let root = TestCa::new(1, None, VALID);
    let mut certificate = root.presented_with(&[]);
    certificate.chain.push(CertificateDer::from(vec![0x30, 0]));
    assert_eq!(trusting(&[&root], "").verify(&certificate, UnixTime::now()), Ok(()));
}

#[test]
fn chain_is_accepted_only_while_all_its_cas_are_valid() {
    let (root, brief_root) = (TestCa::new(1, None, VALID), TestCa::new(2, None, [2, 4]));
    let brief = TestCa::new(3, Some(&root), [2, 4]);
    let tls = trusting(&[&root, &brief_root], "");
    for certificate in [brief_root.presented_with(&[]), brief.presented_with(&[&brief])] {
        // Each result is cached, and must not outlive the date that decided it.
        let at = |days| UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs()) + days * DAY);
        let [early, within, late] = [1, 3, 5].map(|days| tls.verify(&certificate, at(days)));
        assert!(early.unwrap_err().contains("not yet valid") && late.unwrap_err().contains("has expired"));
        assert_eq!(within, Ok(()));
    }
}

#[test]
fn neither_node_nor_client_relies_on_an_expired_ca() {
    let (expired, valid) = (TestCa::new(1, None, [-2, -1]), TestCa::new(2, None, VALID));
    let both = bundle(&[&expired, &valid]);
    let load_from = |ca: &TestCa| {
        let node = ca.issue();
        load(node.certificate.as_bytes(), node.key.as_bytes(), both.as_bytes()).map(drop)
    };
    assert!(load_from(&expired).unwrap_err().contains("a CA in tls.ca_file that has expired"));
    assert_eq!(load_from(&valid), Ok(()));
    assert!(ClientTls::new(expired.pem.as_bytes(), None).is_err() && ClientTls::new(both.as_bytes(), None).is_ok());
}

#[test]
fn own_certificate_expires_with_its_intermediate() {
    let root = TestCa::new(1, None, VALID);
    let intermediate = TestCa::new(2, Some(&root), [-1, 2]);
    let Issued { certificate, key } = intermediate.issue();
    let tls = load((certificate + &intermediate.pem).as_bytes(), key.as_bytes(), root.pem.as_bytes()).unwrap();
    assert_eq!(tls.own.expires_at, CertificateInfo::from_pem(intermediate.pem.as_bytes()).unwrap().expires_at);
}

#[test]
fn chain_that_breaks_a_constraint_is_refused_in_plain_words() {
    let root = TestCa::new(1, None, [-1, 9]);
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("example.com".to_owned())];
    params.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = params.signed_by(&key, &root.issuer).unwrap().pem();
    let authority = Authority::load(ca.as_bytes(), key.serialize_pem().as_bytes()).unwrap();
    let node = authority.issue(&identity(), &["localhost".to_owned()], DAY).unwrap();
    let authorities = Authorities::parse(root.pem.as_bytes()).unwrap();
    for (chain, expected) in [(node.certificate + &ca, "is not allowed by the name constraints"), (ca, "is a CA")] {
        let chain = pem::certificates(chain.as_bytes()).unwrap();
        let error = authorities.verify(&chain, &DenyList::default(), UnixTime::now()).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn unsupported_signature_algorithm_is_refused_with_the_supported_ones() {
    /// The object identifier `ecdsa-with-SHA256`. With 4 as its last byte, it is `ecdsa-with-SHA512`.
    const ALGORITHM: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let (ca, node) = issue(&identity());
    let mut der = pem::certificates(node.certificate.as_bytes()).unwrap()[0].to_vec();
    for at in memchr::memmem::find_iter(&der.clone(), &ALGORITHM) {
        der[at + 7] = 4;
    }
    let authorities = Authorities::parse(ca.as_bytes()).unwrap();
    let error = authorities.verify(&[der.into()], &DenyList::default(), UnixTime::now()).unwrap_err();
    assert!(error.contains("unsupported algorithm") && error.contains("ECDSA P-256 or P-384"), "{error}");
}
