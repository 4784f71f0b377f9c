//! A minimal certificate authority, for `quorate cert`. All keys are ECDSA P-256.

use std::fmt;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SerialNumber,
};
use time::OffsetDateTime;

use super::certificate::{CertificateInfo, Identity, Role};
use super::errors::TlsError;
use super::pem;

/// A certificate is valid from this long before it is issued, so that a machine with a slow clock accepts it.
const BACKDATING: Duration = Duration::from_secs(3_600);
/// The start of the common name of a CA from [`Authority::create`].
const CA_NAME: &str = "Quorate CA";
const VALIDITY_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// A new certificate and its private key, both in PEM format. `Debug` omits the key.
#[derive(Clone)]
#[non_exhaustive]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A CA certificate with its private key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    cluster: Option<String>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority")
    }
}

impl Authority {
    /// Creates a self-signed CA certificate for `cluster`.
    ///
    /// # Errors
    /// Fails if `valid_for` exceeds 100 years, or if the system provides no random numbers.
    pub fn create(cluster: &str, valid_for: Duration) -> Result<Issued, TlsError> {
        // Clients select a CA by its name, so the old and the new one must differ during a rotation.
        let suffix = u32::from_le_bytes(random()?);
        let mut params = params(&format!("{CA_NAME} {suffix:08x}"), cluster, valid_for)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        Ok(Issued { certificate: params.self_signed(&key).map_err(failed)?.pem(), key: key.serialize_pem() })
    }

    /// Loads a CA from PEM text. If `certificates` is a bundle, the one that belongs to `key` is used.
    ///
    /// # Errors
    /// Fails if either is invalid, or if no CA certificate belongs to the key.
    pub fn load(certificates: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let bundle = pem::certificates(certificates).map_err(|error| error.of("the CA certificate file"))?;
        let der = pem::private_key(key).map_err(|error| error.of("the CA key file"))?;
        let own = bundle
            .into_iter()
            .filter(|certificate| CertificateInfo::from_der(certificate).is_ok_and(|info| info.is_ca))
            .find(|certificate| pem::certified_key(vec![certificate.clone()], key).is_ok())
            .ok_or_else(|| TlsError("the CA certificate file has no CA certificate for this key".to_owned()))?;
        let key = KeyPair::try_from(&der)
            .map_err(|_| TlsError("the CA key is not in PKCS #8 format; convert it with openssl pkey".to_owned()))?;
        Ok(Self { issuer: Issuer::from_ca_cert_der(&own, key).map_err(failed)?, cluster: cluster_of_ca(&own) })
    }

    /// Returns the cluster for which [`Self::create`] made this CA, or `None` for any other CA.
    pub fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// Issues a certificate for a node or user. `hosts` are the host names and IP addresses at which clients reach a
    /// node.
    ///
    /// # Errors
    /// Fails like [`Self::create`], or if a host is invalid.
    pub fn issue(&self, identity: &Identity, hosts: &[String], valid_for: Duration) -> Result<Issued, TlsError> {
        let mut params = params(&identity.name, &identity.cluster, valid_for)?;
        params.subject_alt_names = hosts.iter().map(|host| host_name(host)).collect::<Result<_, _>>()?;
        params.subject_alt_names.push(SanType::URI(identity.to_string().try_into().map_err(failed)?));
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match identity.role {
            Role::Node => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            Role::User => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        let key = new_key()?;
        Ok(Issued {
            certificate: params.signed_by(&key, &self.issuer).map_err(failed)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

fn cluster_of_ca(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let subject = certificate.subject();
    let name = subject.iter_common_name().next()?.as_str().ok()?;
    let organization = subject.iter_organization().next()?.as_str().ok()?;
    // In any other CA, the organization is not the name of a cluster.
    name.starts_with(CA_NAME).then(|| organization.to_owned())
}

fn params(name: &str, cluster: &str, valid_for: Duration) -> Result<CertificateParams, TlsError> {
    if valid_for > VALIDITY_MAX {
        return Err(TlsError("a certificate can be valid for at most 100 years".to_owned()));
    }
    let now = OffsetDateTime::from(SystemTime::now());
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (now - BACKDATING, now + valid_for);
    params.serial_number = Some(SerialNumber::from_slice(&random::<16>()?));
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, cluster);
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn host_name(host: &str) -> Result<SanType, TlsError> {
    if let Ok(address) = host.parse() {
        return Ok(SanType::IpAddress(address));
    }
    match rustls::pki_types::DnsName::try_from(host.trim_prefix("*.")) {
        Ok(_) => Ok(SanType::DnsName(host.try_into().map_err(failed)?)),
        Err(_) => Err(TlsError(format!("{host:?} is not a host name or an IP address; give it without a port"))),
    }
}

fn new_key() -> Result<KeyPair, TlsError> {
    // The library's default differs between its releases.
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn random<const N: usize>() -> Result<[u8; N], TlsError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| TlsError(format!("cannot obtain random bytes: {error}")))?;
    Ok(bytes)
}

fn failed(error: rcgen::Error) -> TlsError {
    TlsError(format!("cannot create the certificate: {error}"))
}
