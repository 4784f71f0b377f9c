//! The error of a request.

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request had no effect, and never will.
    #[error("not applied: {message}")]
    #[non_exhaustive]
    NotApplied {
        /// The class of the failure.
        cause: Cause,
        /// The last error of a node or a connection.
        message: String,
    },
    /// The write may have been applied, or may still be, even after a later read has not seen it.
    ///
    /// Repeat it only if applying it twice is harmless, or make both attempts conditional on the same version with
    /// [`compare_and_set`](crate::Client::compare_and_set), so that at most one succeeds.
    #[error("indeterminate: {message}")]
    #[non_exhaustive]
    Indeterminate {
        /// The error that left the outcome open.
        message: String,
    },
    /// The script ran, and raised or returned an error. Its writes up to that point were applied.
    #[error("the script failed: {message}")]
    #[non_exhaustive]
    Script {
        /// The script's error.
        message: String,
    },
}

/// The reason why a request was not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// No node could serve the request within the timeout. A later attempt can succeed.
    Unavailable,
    /// The login or the certificate was refused, or the user lacks a right.
    Denied,
    /// The request breaks a limit, or the key's keyspace does not support it.
    Invalid,
    /// The chain key has changed since it was read, or the lock was no longer held. Read the key again.
    Conflict,
    /// Another cluster answers in place of the client's, as after a restore. To use it, connect a new client, and discard
    /// the entries, locks and fencing tokens of the old one.
    ClusterReplaced,
}

/// The reason why a chain has refused a client id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdRefusal {
    /// Newer ids have taken its place.
    Evicted,
    /// It is of another cluster secret.
    NotIssued,
}

impl Error {
    pub(crate) fn not_applied(cause: Cause, message: impl Into<String>) -> Self {
        Self::NotApplied { cause, message: message.into() }
    }

    /// Classifies an error reply by its prefix.
    pub(crate) fn of_reply(message: String) -> Self {
        // A script chooses its own prefix, but the node appends the script's hash.
        if let Some((raised, hash)) = message.rsplit_once(" script: ")
            && hash.len() == 40
            && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
        {
            return Self::Script { message: raised.to_owned() };
        }
        let cause = match message.split(' ').next().unwrap_or_default() {
            _ if message.contains("(indeterminate)") => return Self::Indeterminate { message },
            "NOAUTH" | "WRONGPASS" | "NOPERM" => Cause::Denied,
            "ERR" if message.contains("max number of clients") => Cause::Unavailable,
            "ERR" | "LEVEL" => Cause::Invalid,
            _ => Cause::Unavailable,
        };
        Self::NotApplied { cause, message }
    }

    /// Returns whether a node has refused this attempt for its client id.
    pub(crate) fn id_refusal(&self) -> Option<IdRefusal> {
        match self {
            Self::Indeterminate { message } if message.starts_with("ERR client id was evicted") => {
                Some(IdRefusal::Evicted)
            }
            Self::NotApplied { message, .. } if message.contains("Q.REGISTER issued") => Some(IdRefusal::NotIssued),
            _ => None,
        }
    }

    /// Returns whether the result for this attempt's request ID or retry token is gone, so that no other attempt can succeed.
    pub(crate) fn is_forgotten(&self) -> bool {
        let causes = ["ERR request ID is older", "ERR the key has a newer version"];
        matches!(self, Self::Indeterminate { message } if causes.iter().any(|cause| message.starts_with(cause)))
    }

    pub(crate) fn has_cause(&self, wanted: Cause) -> bool {
        matches!(self, Self::NotApplied { cause, .. } if *cause == wanted)
    }
}
