//! Reads certificates and private keys from the contents of PEM files.

use std::borrow::Cow;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::errors::{SUPPORTED_KEYS, TlsError, describe_chain_error};
use super::provider;
use crate::text::decode;

/// The first byte of a DER file: an ASN.1 sequence.
const DER_SEQUENCE: u8 = 0x30;

/// Returns all certificates, at least one.
pub(super) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = pem_text(file, "certificate")?;
    // The library's error may quote the file, which may hold a key.
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        Ok(_) => Err(TlsError("has no certificate in PEM format".to_owned())),
        Err(_) => Err(TlsError("is truncated or is not valid PEM".to_owned())),
    }
}

pub(super) fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = pem_text(file, "private key")?;
    if text.contains("ENCRYPTED") {
        return Err(TlsError("is encrypted; decrypt it with openssl pkey".to_owned()));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| TlsError("has no private key in PEM format".to_owned()))
}

fn pem_text<'a>(file: &'a [u8], what: &str) -> Result<Cow<'a, str>, TlsError> {
    decode(file).map_err(|problem| match file {
        [DER_SEQUENCE, 0x80..=0x84, ..] => {
            TlsError(format!("has no {what} in PEM format; convert it from DER or PKCS #12 with openssl"))
        }
        _ => TlsError(problem.to_owned()),
    })
}

/// Pairs a certificate chain with its key. The error concerns the key.
pub(super) fn certified_key(chain: Vec<CertificateDer<'static>>, key: &[u8]) -> Result<CertifiedKey, TlsError> {
    CertifiedKey::from_der(chain, private_key(key)?, &provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => TlsError("does not belong to the certificate".to_owned()),
        rustls::Error::General(_) => TlsError(format!("is damaged or of an unsupported type; use {SUPPORTED_KEYS}")),
        rustls::Error::InvalidCertificate(_) => {
            TlsError(format!("cannot be used, because the certificate {}", describe_chain_error(error)))
        }
        other => TlsError(format!("cannot be used with the certificate: {other}")),
    })
}
