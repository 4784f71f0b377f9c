//! The responses that several paths share: JSON documents and errors.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::service::{ErrorKind, ServiceError};

pub(super) fn json(value: &serde_json::Value) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (headers, format!("{value}\n")).into_response()
}

/// Maps an error to a response. Only 504 means that the request may have had an effect.
pub(super) fn error_response(error: ServiceError) -> Response {
    let text = format!("{error}\n");
    match error.kind {
        ErrorKind::Invalid | ErrorKind::Unsupported => (StatusCode::BAD_REQUEST, text).into_response(),
        ErrorKind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, text).into_response(),
        ErrorKind::Unauthenticated => {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"quorate clients\", charset=\"UTF-8\"")];
            (StatusCode::UNAUTHORIZED, challenge, text).into_response()
        }
        ErrorKind::Denied => (StatusCode::FORBIDDEN, text).into_response(),
        ErrorKind::Unavailable | ErrorKind::Overloaded => {
            (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], text).into_response()
        }
        ErrorKind::Indeterminate | ErrorKind::Forgotten => {
            let text = format!("outcome unknown, the write may or may not have been applied: {text}");
            let token = error.retry_token.map(|token| [(RETRY_TOKEN, token)]);
            (StatusCode::GATEWAY_TIMEOUT, token, text).into_response()
        }
    }
}

/// The header with the retry token of an indeterminate write, in a response and in the retry.
pub(super) const RETRY_TOKEN: header::HeaderName = header::HeaderName::from_static("x-quorate-retry-token");
