//! The fields of a certificate that Quorate uses: identity, serial number and expiry.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rustls::CommonState;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::errors::TlsError;
use super::pem;

const SCHEME: &str = "quorate://";
/// The host of a URI whose path starts with the cluster's name, because that name is not valid as a host. Go's
/// `crypto/x509` refuses a certificate with an escape or an empty label there.
const PLACEHOLDER_HOST: &str = "cluster.invalid";
/// All characters except the unreserved ones of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The kind of holder that a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Role {
    /// A node. It is accepted only on the peer port.
    Node,
    /// A client. It is accepted on all other ports.
    User,
}

impl Role {
    /// Returns `node` or `user`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::User => "user",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        [Self::Node, Self::User].into_iter().find(|role| role.name() == name)
    }
}

/// The holder of a certificate. `Display` gives its URI, which is safe to print.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    /// Whether the holder is a node or a user.
    pub role: Role,
    /// The name of the node or user.
    pub name: String,
}

impl Identity {
    /// Creates the identity of a node or user of `cluster`.
    pub fn new(cluster: &str, role: Role, name: &str) -> Self {
        Self { cluster: cluster.to_owned(), role, name: name.to_owned() }
    }

    fn parse(uri: &str) -> Option<Self> {
        let decode = |part: &str| percent_decode_str(part).decode_utf8().ok().map(String::from);
        let parts: Vec<&str> = uri.strip_prefix(SCHEME)?.split('/').collect();
        let ([cluster, role, name] | [PLACEHOLDER_HOST, cluster, role, name]) = parts[..] else { return None };
        Some(Self { cluster: decode(cluster)?, role: Role::from_name(role)?, name: decode(name)? })
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [cluster, name] = [&self.cluster, &self.name].map(|part| utf8_percent_encode(part, ESCAPED).to_string());
        f.write_str(SCHEME)?;
        if cluster.contains('%') || cluster.split('.').any(str::is_empty) {
            write!(f, "{PLACEHOLDER_HOST}/")?;
        }
        write!(f, "{cluster}/{}/{name}", self.role.name())
    }
}

/// The fields of one certificate. Reading them does not verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The holder, if the certificate has a `quorate://` URI.
    pub identity: Option<Identity>,
    /// The serial number, in upper-case hexadecimal without leading zeros.
    pub serial: String,
    /// The end of the validity period, in seconds since the Unix epoch.
    pub expires_at: i64,
    /// Whether it may sign other certificates.
    pub is_ca: bool,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM file.
    ///
    /// # Errors
    /// Fails if the file has no valid certificate. The message continues a sentence that starts with the file's name.
    pub fn from_pem(text: &[u8]) -> Result<Self, TlsError> {
        Self::from_der(&pem::certificates(text)?[0])
    }

    pub(super) fn from_der(der: &[u8]) -> Result<Self, TlsError> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(|error| invalid(&error))?;
        let names = certificate.subject_alternative_name().map_err(|error| invalid(&error))?;
        let mut uris = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
            GeneralName::URI(uri) if uri.starts_with(SCHEME) => Some(*uri),
            _ => None,
        });
        let identity = match (uris.next(), uris.next()) {
            (None, _) => None,
            (Some(uri), None) => Some(Identity::parse(uri).ok_or_else(|| {
                invalid(&format_args!("its URI is not {SCHEME}CLUSTER/node/NAME or {SCHEME}CLUSTER/user/NAME"))
            })?),
            (Some(_), Some(_)) => return Err(invalid(&format_args!("it has more than one {SCHEME} URI"))),
        };
        let Issuance { serial, expires_at, .. } = Issuance::of(&certificate);
        Ok(Self { identity, serial, expires_at, is_ca: certificate.is_ca() })
    }
}

/// The serial number and validity period of any certificate, including a CA's. The forms are those of
/// [`CertificateInfo`].
#[derive(Debug)]
pub(super) struct Issuance {
    pub(super) serial: String,
    pub(super) starts_at: i64,
    pub(super) expires_at: i64,
}

impl Issuance {
    pub(super) fn from_der(der: &[u8]) -> Result<Self, TlsError> {
        Ok(Self::of(&x509_parser::parse_x509_certificate(der).map_err(|error| invalid(&error))?.1))
    }

    fn of(certificate: &X509Certificate<'_>) -> Self {
        Self {
            serial: format!("{:X}", certificate.serial),
            starts_at: certificate.validity().not_before.timestamp(),
            expires_at: certificate.validity().not_after.timestamp(),
        }
    }

    pub(super) fn is_valid_at(&self, now: UnixTime) -> bool {
        (self.starts_at..=self.expires_at).contains(&(now.as_secs() as i64))
    }
}

fn invalid(error: &dyn fmt::Display) -> TlsError {
    TlsError(format!("has an invalid certificate: {error}"))
}

/// The certificate that the other side of a connection presented. It is kept so that it can be verified again.
#[derive(Debug)]
pub(crate) struct RemoteCertificate {
    pub(crate) info: CertificateInfo,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) digest: blake3::Hash,
}

impl RemoteCertificate {
    /// Returns the certificate of a completed handshake, if the other side presented one.
    pub(crate) fn of(connection: &CommonState) -> Result<Option<Self>, TlsError> {
        let Some(chain @ [leaf, ..]) = connection.peer_certificates() else { return Ok(None) };
        let info = CertificateInfo::from_der(leaf).map_err(|error| error.of("the other side"))?;
        let mut hasher = blake3::Hasher::new();
        for certificate in chain {
            hasher.update(certificate);
        }
        Ok(Some(Self { info, chain: chain.to_vec(), digest: hasher.finalize() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips_any_cluster_name() {
        for cluster in ["shop", "my shop/1", "ü%20", "a\nb"] {
            let identity = Identity::new(cluster, Role::Node, "n-1.a_b");
            let uri = identity.to_string();
            assert!(uri.bytes().all(|byte| byte.is_ascii_graphic()) && uri.ends_with("/node/n-1.a_b"), "{uri}");
            assert_eq!(Identity::parse(&uri), Some(identity));
        }
        for invalid in ["quorate://shop", "quorate://shop/admin/a", "quorate://shop/node/a/b", "https://shop/node/a"] {
            assert_eq!(Identity::parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn host_of_the_uri_is_valid_for_any_cluster_name() {
        for (cluster, prefix) in [
            ("eu.shop_1", "eu.shop_1"),
            (PLACEHOLDER_HOST, PLACEHOLDER_HOST),
            ("Test Cluster", "cluster.invalid/Test%20Cluster"),
            ("café", "cluster.invalid/caf%C3%A9"),
            ("a..b", "cluster.invalid/a..b"),
            ("shop.", "cluster.invalid/shop."),
        ] {
            let (identity, uri) = (Identity::new(cluster, Role::User, "app"), format!("quorate://{prefix}/user/app"));
            assert_eq!((identity.to_string(), Identity::parse(&uri)), (uri, Some(identity)));
        }
    }

    #[test]
    fn escaped_host_of_earlier_releases_is_accepted() {
        let identity = Identity::parse("quorate://Test%20Cluster/node/n1");
        assert_eq!(identity, Some(Identity::new("Test Cluster", Role::Node, "n1")));
    }
}
