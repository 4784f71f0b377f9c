//! The trusted CAs, and the verification of a certificate chain against them.
//!
//! webpki reduces a trusted CA to its name and key, so it checks neither its dates nor its serial number. It also takes
//! the presented intermediates only as candidates for a path. A CA that must not be used is therefore left out of both
//! sets before the path is built: a valid chain then has a path without it.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, Error, RootCertStore};

use super::certificate::Issuance;
use super::deny::DenyList;
use super::errors::{TlsError, describe_chain_error};
use super::{pem, provider};

/// The certificates of a CA bundle. Each is trusted by itself, whichever CA issued it.
#[derive(Debug)]
pub(crate) struct Authorities(Vec<(Issuance, TrustAnchor<'static>)>);

impl Authorities {
    /// Parses a bundle in PEM format. The error continues a sentence that starts with the file's name.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, TlsError> {
        let (mut issuances, mut store) = (Vec::new(), RootCertStore::empty());
        for certificate in pem::certificates(text)? {
            issuances.push(Issuance::from_der(&certificate)?);
            store.add(certificate).map_err(|error| TlsError(format!("has an invalid certificate: {error}")))?;
        }
        Ok(Self(issuances.into_iter().zip(store.roots).collect()))
    }

    pub(super) fn issuances(&self) -> impl Iterator<Item = &Issuance> {
        self.0.iter().map(|(issuance, _)| issuance)
    }

    /// Returns the earliest expiry, in seconds since the Unix epoch.
    pub(crate) fn expires_at(&self) -> i64 {
        self.issuances().map(|issuance| issuance.expires_at).min().expect("a bundle has a certificate")
    }

    pub(super) fn roots(&self, is_usable: impl Fn(&Issuance) -> bool) -> RootCertStore {
        self.0.iter().filter(|(issuance, _)| is_usable(issuance)).map(|(_, anchor)| anchor.clone()).collect()
    }

    /// Checks that a chain has a path to a trusted CA on which every CA is valid at `now` and is not denied. The error
    /// completes the sentence "the certificate ...".
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], deny: &DenyList, now: UnixTime) -> Result<(), String> {
        let is_usable = |ca: &Issuance| ca.is_valid_at(now) && !deny.contains_serial(&ca.serial);
        if self.find_path(chain, now, is_usable).is_ok() {
            return Ok(());
        }
        // Relax the conditions, to tell which one is not met.
        self.find_path(chain, now, |_| true).map_err(describe_chain_error)?;
        Err(match self.find_path(chain, now, |ca| ca.is_valid_at(now)) {
            Ok(()) => "was issued under a CA whose serial number is on the deny list (tls.deny_file)".to_owned(),
            Err(_) => "was issued under a CA in tls.ca_file that has expired or is not yet valid".to_owned(),
        })
    }

    fn find_path(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
        is_usable: impl Fn(&Issuance) -> bool,
    ) -> Result<(), Error> {
        // An intermediate that cannot be parsed here could be a denied one.
        let is_candidate = |der: &&CertificateDer<'_>| Issuance::from_der(der).is_ok_and(|ca| is_usable(&ca));
        let intermediates: Vec<_> = chain[1..].iter().filter(is_candidate).cloned().collect();
        // Without CRLs, building fails only if no CA is left.
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots(&is_usable)), provider())
            .build()
            .map_err(|_| CertificateError::UnknownIssuer)?;
        verifier.verify_client_cert(&chain[0], &intermediates, now).map(drop)
    }
}
