//! Explanations of failed TLS handshakes.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

/// The kinds of keys that the `ring` provider supports.
pub const SUPPORTED_KEYS: &str = "ECDSA P-256 or P-384, Ed25519, or RSA of at least 2048 bits";

/// Replaces a rustls error inside `error` with an explanation of its cause. Returns any other error unchanged.
pub fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(inner) => io::Error::new(io::ErrorKind::PermissionDenied, format!("TLS failed: {}", describe(inner))),
        None => error,
    }
}

/// Like [`explain`], for the side that starts the handshake. A server without TLS may just close the connection.
pub fn explain_connect(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::new(
            error.kind(),
            "the other side closed the connection during the TLS handshake; is TLS enabled there?",
        ),
        _ => explain(error),
    }
}

/// The text has no timestamps, so that a repeated failure is logged only once.
fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(problem) => {
            return format!("the other side's certificate {}", describe_certificate(problem));
        }
        Error::NoCertificatesPresented => "the other side presented no certificate",
        Error::PeerIncompatible(_) | Error::AlertReceived(AlertDescription::ProtocolVersion) => {
            "the other side does not support TLS 1.3"
        }
        Error::InvalidMessage(_) => "the other side does not speak TLS on this port",
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "the other side does not trust the CA that signed this side's certificate"
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the other side finds this side's certificate expired or not yet valid"
        }
        Error::AlertReceived(AlertDescription::CertificateRequired) => "the other side requires a certificate",
        Error::AlertReceived(AlertDescription::BadCertificate | AlertDescription::UnsupportedCertificate) => {
            "the other side rejected this side's certificate, for its name or its key usage"
        }
        other => return other.to_string(),
    };
    text.to_owned()
}

/// Completes the sentence "the certificate ...".
pub fn describe_chain_error(error: Error) -> String {
    match error {
        Error::InvalidCertificate(problem) => describe_certificate(&problem),
        other => format!("is invalid: {other}"),
    }
}

fn describe_certificate(problem: &CertificateError) -> String {
    use CertificateError as Problem;
    let text = match problem {
        Problem::UnknownIssuer | Problem::BadSignature => "is not signed by a trusted CA",
        Problem::Expired | Problem::ExpiredContext { .. } => "has expired",
        Problem::NotValidYet | Problem::NotValidYetContext { .. } => "is not yet valid; check the clocks",
        Problem::InvalidPurpose | Problem::InvalidPurposeContext { .. } => {
            "has the wrong role: a node needs the extended key usages serverAuth and clientAuth, and a user clientAuth"
        }
        Problem::NotValidForNameContext { expected, .. } => {
            return format!("is not valid for the host name {}", expected.to_str());
        }
        Problem::UnsupportedSignatureAlgorithmContext { .. }
        | Problem::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            return format!(
                "or a CA above it is signed with an unsupported algorithm; a CA needs a key of type {SUPPORTED_KEYS}, \
                 and must sign with SHA-256 or SHA-384"
            );
        }
        Problem::BadEncoding => "or a CA above it is malformed",
        // rustls does not export the type of these errors, but their text is the name of the variant.
        Problem::Other(other) => return describe_path_error(&other.to_string()),
        other => return format!("is invalid: {other}"),
    };
    text.to_owned()
}

fn describe_path_error(name: &str) -> String {
    let text = match name {
        "NameConstraintViolation" => {
            "is not allowed by the name constraints of a CA above it; a CA with any constraint on URIs cannot be used"
        }
        "CaUsedAsEndEntity" => "is a CA certificate; issue one with basicConstraints = CA:false",
        "EndEntityUsedAsCa" => "is signed by a certificate that is not a CA",
        "PathLenConstraintViolated" => "has more intermediate CAs than the path length of a CA above it allows",
        "MaximumPathDepthExceeded" => "has too many intermediate CAs",
        "UnsupportedCertVersion" => "or a CA above it is not of X.509 version 3",
        "UnsupportedCriticalExtension" => "or a CA above it has an unsupported critical extension",
        _ => return format!("is invalid ({name})"),
    };
    text.to_owned()
}
