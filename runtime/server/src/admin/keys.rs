//! `/v1/kv/KEY`: HTTP access to single keys, for scripts and for users without a Redis client.
//!
//! | request | response |
//! |---|---|
//! | `GET` | 200 with the value; 404; or 300 with all values as JSON if the key has siblings |
//! | `PUT` | 204 |
//! | `DELETE` | 204 |
//! | a write with `If-Match: "…"`, `If-Match: *` or `If-None-Match: *` | 204, or 412 if nothing was changed; chain keyspaces only |
//!
//! `ETag` is the value's version, as returned by `Q.VERSION`. `X-Quorate-Context` is the causal context, which the
//! client passes back with its next write. `?level=` sets the consistency level. `X-Quorate-Sloppy: hints=1` gives the
//! number of fallback replicas that took part; such a response does not come from a strict quorum.
//!
//! A rejected request had no effect and returns 4xx, or 503 if the condition is transient. **504 means that the outcome
//! is unknown.**
//!
//! Each request is translated into a RESP command and sent over its own in-process connection. Limits, consistency
//! levels, the password and error messages are therefore the same as on the client port. If a client password is set,
//! it is taken from the `Authorization` header.

use super::connections::RequestOrigin;
use super::{Status, auth, json};
use crate::client::{Answer, Connection, KeyRequest, KeyResponse, Verb, send_request, text_or_base64};
use axum::body::Bytes;
use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;

/// Timeout for one command. It is longer than any timeout that a request may ask for.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(65);
const CONTEXT: HeaderName = HeaderName::from_static("x-quorate-context");
const SLOPPY: HeaderName = HeaderName::from_static("x-quorate-sloppy");

/// The admin endpoint's access to the node's keys.
#[derive(Debug)]
pub struct KeyAccess {
    /// Hands one end of each in-process connection to the node.
    pub door: UnboundedSender<UnixStream>,
    /// Whether clients must authenticate with a password.
    pub has_password: bool,
}

/// The precondition of a write, as in `Q.CAS`.
#[derive(Debug, PartialEq, Eq)]
enum Condition<'h> {
    None,
    Absent,
    Present,
    Version(&'h str),
}

pub(super) async fn serve(
    State(status): State<Arc<Status>>,
    ConnectInfo(origin): ConnectInfo<RequestOrigin>,
    Path(key): Path<String>,
    Query(query): Query<BTreeMap<String, String>>,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let Some(data) = status.data.get() else { return retry_later("this node is not serving yet\n") };
    let password = if data.has_password { auth::presented_token(&headers) } else { None };
    if data.has_password && password.is_none() {
        return challenge("client password required\n");
    }
    if !data.has_password
        && let Some(refusal) = auth::check_access(status.token.as_ref(), origin, &headers)
    {
        return refusal;
    }
    let condition = match condition(matches!(method, Method::GET | Method::HEAD), &headers) {
        Ok(condition) => condition,
        Err(message) => return (StatusCode::BAD_REQUEST, message).into_response(),
    };
    if let Some(unknown) = query.keys().find(|name| *name != "level") {
        return (StatusCode::BAD_REQUEST, format!("unknown parameter '{unknown}'; the only parameter is 'level'\n"))
            .into_response();
    }
    let context = headers.get(CONTEXT).and_then(|value| value.to_str().ok());
    let level = query.get("level").map(String::as_str);
    let request = KeyRequest { key: key.as_bytes(), value: &body, level, context, ..KeyRequest::default() };
    match answer(data, password.as_deref(), &method, condition, &request).await {
        Ok(result) => respond(&method, &headers, result),
        // A read is safe to retry. A write that was sent may have been applied.
        Err(error) if method == Method::GET => retry_later(format!("no response from the node: {error}\n")),
        Err(error) => unknown(&format!("no response from the node: {error}")),
    }
}

/// Executes the request on the node over a new in-process connection.
async fn answer(
    data: &KeyAccess,
    password: Option<&[u8]>,
    method: &Method,
    condition: Condition<'_>,
    request: &KeyRequest<'_>,
) -> std::io::Result<KeyResponse> {
    let (client_end, node_end) = UnixStream::pair()?;
    client_end.set_nonblocking(true)?;
    data.door.send(node_end).map_err(|_| std::io::Error::other("this node is stopping"))?;
    let mut connection = Connection::over(tokio::net::UnixStream::from_std(client_end)?);
    if let Some(password) = password
        && let Some(arguments) = connection.authenticate(password, COMMAND_TIMEOUT).await?
    {
        return Ok(KeyResponse::without_metadata(Answer::Failed(arguments)));
    }
    let (key, value) = (request.key, request.value);
    let arguments: Vec<&[u8]> = match (method == Method::DELETE, condition) {
        (_, Condition::None) => {
            let verb = match *method {
                Method::GET | Method::HEAD => Verb::Get,
                Method::DELETE => Verb::Delete,
                _ => Verb::Put,
            };
            return send_request(&mut connection, verb, request, COMMAND_TIMEOUT).await;
        }
        (true, Condition::Version(version)) => vec![b"DELEX", key, b"VERSION", version.as_bytes()],
        (true, Condition::Present) => vec![b"DELEX", key],
        // A delete on the condition that the key is absent could never delete anything.
        (true, Condition::Absent) => {
            return Ok(KeyResponse::without_metadata(Answer::Failed(
                "ERR DELETE supports If-Match, not If-None-Match".to_owned(),
            )));
        }
        (false, Condition::Version(version)) => vec![b"Q.CAS", key, b"VERSION", version.as_bytes(), value],
        (false, Condition::Absent) => vec![b"SET", key, value, b"NX"],
        (false, Condition::Present) => vec![b"SET", key, value, b"XX"],
    };
    Ok(KeyResponse::from_conditional_reply(connection.call(&arguments, COMMAND_TIMEOUT).await?))
}

/// Parses the precondition of a write from the headers. Reads have none here: [`respond`] handles their
/// `If-None-Match`.
fn condition(is_read: bool, headers: &HeaderMap) -> Result<Condition<'_>, &'static str> {
    let text = |name| headers.get(name).map(|value: &header::HeaderValue| value.to_str().unwrap_or_default().trim());
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, None) => Ok(Condition::None),
        (None, Some(_)) if is_read => Ok(Condition::None),
        (Some(_), _) if is_read => Err("a read supports only If-None-Match\n"),
        (Some("*"), None) => Ok(Condition::Present),
        (None, Some("*")) => Ok(Condition::Absent),
        (Some(tag), None) => {
            let version = tag.strip_prefix('"').and_then(|tag| tag.strip_suffix('"')).filter(|tag| !tag.contains('"'));
            version
                .map(Condition::Version)
                .ok_or("If-Match must be * or a single ETag, exactly as received, including its quotes\n")
        }
        (None, Some(_)) => Err("for a write, If-None-Match must be *; nothing was changed\n"),
        (Some(_), Some(_)) => Err("If-Match and If-None-Match cannot be combined\n"),
    }
}

fn respond(method: &Method, headers: &HeaderMap, result: KeyResponse) -> Response {
    let sloppy = result.is_sloppy().then(|| format!("hints={}", result.hints));
    let KeyResponse { answer, version, context, siblings, .. } = result;
    let tag = version.map(|version| format!("\"{version}\""));
    let is_unmodified = || {
        tag.is_some()
            && headers.get(header::IF_NONE_MATCH).map(|known| known.as_bytes()) == tag.as_deref().map(str::as_bytes)
    };
    let mut response = match answer {
        Answer::Value(_) if is_unmodified() => StatusCode::NOT_MODIFIED.into_response(),
        Answer::Value(value) if siblings.is_empty() => value.into_response(),
        Answer::Value(first) => {
            let values: Vec<_> = std::iter::once(&first).chain(&siblings).map(|value| text_or_base64(value)).collect();
            (StatusCode::MULTIPLE_CHOICES, json(&json!({ "values": values }))).into_response()
        }
        Answer::Missing => (StatusCode::NOT_FOUND, "key not found\n").into_response(),
        Answer::Stored => StatusCode::NO_CONTENT.into_response(),
        Answer::Unmet => (
            StatusCode::PRECONDITION_FAILED,
            "the key's current value does not satisfy the condition; nothing was changed\n",
        )
            .into_response(),
        Answer::Unknown(message) => unknown(&message),
        Answer::Failed(message) => rejection_response(&message),
    };
    let extra_headers =
        [(header::ETAG, tag.filter(|_| method != Method::DELETE)), (CONTEXT, context), (SLOPPY, sloppy)];
    for (name, value) in extra_headers {
        if let Some(value) = value.and_then(|value| value.parse().ok()) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

/// Builds the response for a request that had no effect. The error prefix determines whether a retry can succeed.
fn rejection_response(message: &str) -> Response {
    match message.split(' ').next() {
        Some("NOAUTH" | "WRONGPASS") => challenge(format!("{message}\n")),
        _ if message.starts_with("ERR max number") => retry_later(format!("{message}\n")),
        Some("ERR" | "LEVEL") => (StatusCode::BAD_REQUEST, format!("{message}\n")).into_response(),
        Some(_) | None => retry_later(format!("{message}\n")),
    }
}

fn unknown(message: &str) -> Response {
    (StatusCode::GATEWAY_TIMEOUT, format!("outcome unknown, the write may or may not have been applied: {message}\n"))
        .into_response()
}

fn retry_later(message: impl Into<String>) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], message.into()).into_response()
}

fn challenge(message: impl Into<String>) -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"quorate clients\", charset=\"UTF-8\"")];
    (StatusCode::UNAUTHORIZED, challenge, message.into()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_is_parsed_from_if_match_and_if_none_match() {
        for (if_match, if_none_match, expected) in [
            (None, None, Ok(Condition::None)),
            (Some("*"), None, Ok(Condition::Present)),
            (None, Some("*"), Ok(Condition::Absent)),
            (Some("\"7.n1.i2.3\""), None, Ok(Condition::Version("7.n1.i2.3"))),
            (None, Some("\"7.n1.i2.3\""), Err(())),
            (Some("7.n1.i2.3"), None, Err(())),
            (Some("\"a\", \"b\""), None, Err(())),
            (Some("*"), Some("*"), Err(())),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in [(header::IF_MATCH, if_match), (header::IF_NONE_MATCH, if_none_match)] {
                value.map(|value| headers.insert(name, value.parse().unwrap()));
            }
            assert_eq!(condition(false, &headers).map_err(drop), expected, "{if_match:?} {if_none_match:?}");
            // A header on a read is never treated as a write precondition.
            let expected_for_read = if if_match.is_none() { Ok(Condition::None) } else { Err(()) };
            assert_eq!(condition(true, &headers).map_err(drop), expected_for_read, "{if_match:?} {if_none_match:?}");
        }
    }

    #[test]
    fn transient_errors_map_to_503_and_permanent_ones_to_4xx() {
        for (message, code) in [
            ("ERR unknown option", 400),
            ("LEVEL 4 replicas", 400),
            ("ERR max number of clients reached", 503),
            ("TRYAGAIN", 503),
            ("CLUSTERDOWN", 503),
            ("WRONGPASS", 401),
        ] {
            assert_eq!(rejection_response(message).status().as_u16(), code, "{message}");
        }
    }
}
