//! Reads certificates and private keys from the contents of PEM files.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::errors::{SUPPORTED_KEYS, TlsError, describe_chain_error};
use super::provider;

/// The first byte of a DER file: an ASN.1 sequence.
const DER_SEQUENCE: u8 = 0x30;

/// Removes the byte order mark that some editors write.
pub(super) fn without_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

/// Returns all certificates, at least one.
pub(super) fn certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    // The library's error may quote the file, which may hold a key.
    match CertificateDer::pem_slice_iter(without_bom(text)).collect::<Result<Vec<_>, _>>() {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        Ok(_) => Err(missing("certificate", text)),
        Err(_) => Err(TlsError("is truncated or is not valid PEM".to_owned())),
    }
}

pub(super) fn private_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    if memchr::memmem::find(text, b"ENCRYPTED").is_some() {
        return Err(TlsError("is encrypted; decrypt it with openssl pkey".to_owned()));
    }
    PrivateKeyDer::from_pem_slice(without_bom(text)).map_err(|_| missing("private key", text))
}

fn missing(what: &str, text: &[u8]) -> TlsError {
    let hint = match text {
        [DER_SEQUENCE, 0x80..=0x84, ..] => "; convert it from DER or PKCS #12 with openssl",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "; convert it from UTF-16 to ASCII",
        _ => "",
    };
    TlsError(format!("has no {what} in PEM format{hint}"))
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
