//! The errors of this module. The explanations of failed handshakes are shared with the client crate.

pub(crate) use quorate_client::internal::tls_errors::explain;
pub(super) use quorate_client::internal::tls_errors::{SUPPORTED_KEYS, describe_chain_error, explain_connect};

/// An unusable certificate, key or deny list. The text names the cause and contains no key material.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub(super) String);

impl TlsError {
    /// Prefixes the message with the name of the file or setting that it concerns.
    pub(super) fn of(self, source: &str) -> Self {
        Self(format!("{source} {}", self.0))
    }
}
