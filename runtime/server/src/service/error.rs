//! The error of a client request, in any protocol.

use std::fmt;

use super::token::{NotAToken, NotThisWrite};
use crate::security::LoginError;

/// The class of a failure. Only `Indeterminate` and `Forgotten` mean that the request may have had an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The request is malformed or out of range.
    Invalid,
    /// The value exceeds the size limit.
    TooLarge,
    /// The key's keyspace or current value rules the request out.
    Unsupported,
    Unauthenticated,
    /// The user lacks a right, or the connection is not acceptable.
    Denied,
    /// The node or too many replicas are unavailable. A retry can succeed.
    Unavailable,
    /// A limit on load was reached. A retry can succeed.
    Overloaded,
    /// The write may have been applied, or may still be.
    Indeterminate,
    /// An earlier attempt may have been applied, but its result is gone. No retry can succeed.
    Forgotten,
}

/// A failed request. `Display` gives the RESP error line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceError {
    pub(crate) kind: ErrorKind,
    /// The first word of the line. Redis clients retry on `TRYAGAIN`, `LOADING` and `CLUSTERDOWN`.
    prefix: &'static str,
    message: String,
    /// For an indeterminate write, the token with which a retry counts as the same write.
    pub(crate) retry_token: Option<String>,
}

impl ServiceError {
    pub(crate) fn new(kind: ErrorKind, prefix: &'static str, message: impl Into<String>) -> Self {
        Self { kind, prefix, message: message.into(), retry_token: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, "ERR", message)
    }

    /// The error for a client beyond `limits.max_clients`.
    pub(crate) fn too_many_clients() -> Self {
        Self::new(ErrorKind::Overloaded, "ERR", "max number of clients reached")
    }

    /// The error of a node that cannot issue client ids yet.
    pub(crate) fn no_identity() -> Self {
        Self::new(ErrorKind::Unavailable, "LOADING", "this node has no identity yet; use another member")
    }

    /// The error for any request on a connection that `Security::check` refuses.
    pub(crate) fn refused_connection(reason: &str) -> Self {
        Self::new(ErrorKind::Denied, "NOPERM", reason)
    }
}

impl fmt::Display for ServiceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.prefix, self.message)?;
        self.retry_token.iter().try_for_each(|token| write!(f, " version={token}"))
    }
}

impl From<ServiceError> for String {
    fn from(error: ServiceError) -> Self {
        error.to_string()
    }
}

impl From<LoginError> for ServiceError {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Missing(reason) if reason.is_empty() => {
                Self::new(ErrorKind::Unauthenticated, "NOAUTH", "Authentication required.")
            }
            LoginError::Missing(reason) => {
                Self::new(ErrorKind::Unauthenticated, "NOAUTH", format!("Authentication required: {reason}."))
            }
            LoginError::Wrong => Self::new(
                ErrorKind::Unauthenticated,
                "WRONGPASS",
                "invalid username-password pair or user is disabled.",
            ),
            LoginError::Throttled => {
                Self::new(ErrorKind::Overloaded, "TRYAGAIN", "too many failed logins; the password was not checked")
            }
        }
    }
}

impl From<NotAToken> for ServiceError {
    fn from(problem: NotAToken) -> Self {
        Self::invalid(problem.to_string())
    }
}

impl From<NotThisWrite> for ServiceError {
    fn from(problem: NotThisWrite) -> Self {
        Self::invalid(problem.to_string())
    }
}
