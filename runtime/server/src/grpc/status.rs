//! Maps the service's errors to gRPC statuses.
//!
//! Clients commonly retry `UNAVAILABLE`, so an indeterminate write is `DEADLINE_EXCEEDED`, or `OUT_OF_RANGE` if no retry can
//! succeed. The trailer `quorate-outcome` tells a status of the node from one that the client's library made up for a
//! broken connection.

use std::collections::HashMap;

use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::service::{ErrorKind, ServiceError};

/// The trailer of a failed call that says `not-applied` or `indeterminate`.
pub const OUTCOME_TRAILER: &str = "quorate-outcome";
/// The trailer with the token for retrying an indeterminate put or delete.
pub const RETRY_TOKEN_TRAILER: &str = "quorate-retry-token";

pub(super) const NOT_APPLIED: &str = "not-applied";

/// Returns whether a failed call is known to have had no effect.
pub fn is_not_applied(status: &Status) -> bool {
    status.metadata().get(OUTCOME_TRAILER).is_some_and(|outcome| outcome == NOT_APPLIED)
}

impl From<ServiceError> for Status {
    fn from(mut error: ServiceError) -> Self {
        let (code, outcome) = match error.kind {
            ErrorKind::Invalid | ErrorKind::TooLarge => (Code::InvalidArgument, NOT_APPLIED),
            ErrorKind::Unsupported => (Code::FailedPrecondition, NOT_APPLIED),
            ErrorKind::Unauthenticated => (Code::Unauthenticated, NOT_APPLIED),
            ErrorKind::Denied => (Code::PermissionDenied, NOT_APPLIED),
            ErrorKind::Unavailable => (Code::Unavailable, NOT_APPLIED),
            ErrorKind::Overloaded => (Code::ResourceExhausted, NOT_APPLIED),
            ErrorKind::Indeterminate => (Code::DeadlineExceeded, "indeterminate"),
            ErrorKind::Forgotten => (Code::OutOfRange, "indeterminate"),
        };
        let (mut trailers, mut fields) = (MetadataMap::new(), HashMap::new());
        trailers.insert(OUTCOME_TRAILER, MetadataValue::from_static(outcome));
        if let Some(token) = error.retry_token.take() {
            trailers.insert(RETRY_TOKEN_TRAILER, token.parse().expect("a token is ASCII"));
            fields.insert("retry_token".to_owned(), token);
        }
        let details = ErrorDetails::with_error_info(outcome.replace('-', "_").to_uppercase(), "quorate", fields);
        let text = error.to_string();
        Self::with_error_details_and_metadata(code, text.trim_prefix("ERR "), details, trailers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_indeterminate_write_lacks_the_not_applied_trailer() {
        let mut error = ServiceError::new(ErrorKind::Indeterminate, "QUORUM", "have 1 need 2 (indeterminate)");
        error.retry_token = Some("17.n2.i9.4.00ff".to_owned());
        let status = Status::from(error);
        assert!(status.code() == Code::DeadlineExceeded && !is_not_applied(&status));
        assert_eq!(status.metadata().get(RETRY_TOKEN_TRAILER).unwrap(), "17.n2.i9.4.00ff");
        assert_eq!(status.get_details_error_info().unwrap().metadata["retry_token"], "17.n2.i9.4.00ff");
        let forgotten = Status::from(ServiceError::new(ErrorKind::Forgotten, "ERR", "evicted (indeterminate)"));
        assert!(forgotten.code() == Code::OutOfRange && !is_not_applied(&forgotten));
        assert!(is_not_applied(&ServiceError::too_many_clients().into()));
        assert!(!is_not_applied(&Status::unavailable("connection reset")));
    }
}
