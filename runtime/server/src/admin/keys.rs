//! `/v1/kv/KEY`: the HTTP adapter of the service, for single keys. `openapi.json` describes the requests and responses.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use axum::Extension;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Query, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::config::Config;
use quorate_core::types::keyspace::Consistency;
use serde_json::json;

use super::auth;
use super::connections::RequestOrigin;
use super::preconditions::{Failed, Preconditions, entity_tag};
use super::responses::{RETRY_TOKEN, error_response, json};
use crate::client::text_or_base64;
use crate::observe::metrics::Api;
use crate::secret::Secret;
use crate::service::memory::Reservation;
use crate::service::{Client, Entry, ErrorKind, Options, Service, ServiceError, Written, level};

pub(super) const PATH: &str = "/v1/kv/";
const CONTEXT: HeaderName = HeaderName::from_static("x-quorate-context");
const SLOPPY: HeaderName = HeaderName::from_static("x-quorate-sloppy");
/// How often a conditional write is evaluated again because another write came between its read and its write.
const ATTEMPTS_MAX: usize = 8;

/// The state of the routes for keys.
pub(super) struct KeyState {
    /// Empty until the node runs.
    pub(super) service: OnceLock<Arc<Service>>,
    /// The admin token, which grants access from other machines.
    pub(super) token: Option<Secret>,
}

pub(super) async fn serve(
    State(keys): State<Arc<KeyState>>,
    Extension(origin): Extension<RequestOrigin>,
    Query(query): Query<BTreeMap<String, String>>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    body: Body,
) -> Response {
    let client = match log_in(&keys, &origin, &headers).await {
        Ok(client) => client,
        Err(refusal) => return *refusal,
    };
    let respond = async {
        // Keys are bytes, so the path need not be UTF-8 once it is decoded.
        let key: Bytes = percent_encoding::percent_decode_str(&uri.path()[PATH.len()..]).collect();
        let (options, preconditions) = (options(&query, &headers)?, Preconditions::parse(&headers)?);
        let is_read = matches!(method, Method::GET | Method::HEAD);
        let declared = body.size_hint().upper().unwrap_or(u64::MAX).min(Config::VALUE_BYTES_LIMIT as u64) as usize;
        let sizes = if is_read { (0, Config::VALUE_BYTES_LIMIT) } else { (declared, 0) };
        let reservation = origin.account.reserve(&client.service.memory, sizes, None).await?;
        let value =
            if method == Method::PUT { Some(read_value(&client, &headers, body, &reservation).await?) } else { None };
        let _slot = client.service.admit()?;
        match value {
            _ if is_read => {
                Ok(counted(read_response(client.get(key, options).await?, &preconditions), reservation).await)
            }
            value if !preconditions.is_empty() => write_if(&client, key, value, &preconditions).await,
            Some(value) => {
                Ok(with_metadata(StatusCode::NO_CONTENT, client.put(key, value, None, options).await?, true))
            }
            None => Ok(with_metadata(StatusCode::NO_CONTENT, client.delete(key, options).await?, false)),
        }
    };
    respond.await.unwrap_or_else(error_response)
}

/// Authenticates a request for keys. The error is the response that refuses it.
pub(super) async fn log_in(
    keys: &KeyState,
    origin: &RequestOrigin,
    headers: &HeaderMap,
) -> Result<Client, Box<Response>> {
    let not_serving = || ServiceError::new(ErrorKind::Unavailable, "LOADING", "this node is not serving yet");
    let service = keys.service.get().ok_or_else(|| error_response(not_serving()))?;
    let security = &service.security;
    let login = if let Some(login) = security.login_by_admin_access() {
        // Without users, keys are as private as the status pages.
        auth::check_access(security, keys.token.as_ref(), origin, headers).await.map_or(Ok(login), Err)?
    } else {
        let login = security.authenticate(&origin.remote, auth::credentials(headers)).await;
        login.map_err(|error| error_response(error.into()))?
    };
    let remote = Arc::clone(&origin.remote);
    Ok(Client { service: Arc::clone(service), api: Api::Http, login, remote, deadline: None })
}

/// Returns a response whose body counts against the memory budget until it has been sent.
pub(super) async fn counted(response: Response, reservation: Reservation) -> Response {
    let (head, body) = response.into_parts();
    let body = body.collect().await.expect("the body is in memory").to_bytes();
    Response::from_parts(head, reservation.into_reply(body).into())
}

fn options<'a>(query: &BTreeMap<String, String>, headers: &'a HeaderMap) -> Result<Options<'a>, ServiceError> {
    if let Some(unknown) = query.keys().find(|name| *name != "level") {
        let unknown = unknown.escape_debug();
        return Err(ServiceError::invalid(format!("unknown parameter '{unknown}'; the only parameter is 'level'")));
    }
    let consistency = query.get("level").map_or(Ok(Consistency::Keyspace), |name| level::parse(name.as_bytes()))?;
    let [context, retry_token] = [CONTEXT, RETRY_TOKEN].map(|name| headers.get(name).map(HeaderValue::as_bytes));
    Ok(Options { consistency, context, retry_token })
}

async fn read_value(
    client: &Client,
    headers: &HeaderMap,
    body: Body,
    reservation: &Reservation,
) -> Result<Bytes, ServiceError> {
    if headers.contains_key(header::CONTENT_RANGE) {
        return Err(ServiceError::invalid(
            "a PUT replaces the whole value, so it cannot have Content-Range; nothing was done",
        ));
    }
    let (mut body, mut value) = (Limited::new(body, Config::VALUE_BYTES_LIMIT), Vec::new());
    let began = Instant::now();
    while let Some(frame) = reservation.receive((began, value.len()), body.frame()).await? {
        // A slow body must not keep the connection of a removed user open.
        client.user()?;
        match frame {
            Ok(frame) => value.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
            Err(error) if error.is::<LengthLimitError>() => {
                let message = format!("the value has more than {} bytes; nothing was done", Config::VALUE_BYTES_LIMIT);
                return Err(ServiceError::new(ErrorKind::TooLarge, "ERR", message));
            }
            Err(_) => return Err(ServiceError::invalid("the body is incomplete; nothing was done")),
        }
    }
    Ok(value.into())
}

fn read_response(Entry { values, written, .. }: Entry, preconditions: &Preconditions) -> Response {
    // Preconditions apply only to a response that would otherwise be a success (RFC 9110, 13.2.1).
    let response = match (&values[..], preconditions.evaluate(Some(written.version))) {
        ([], _) => (StatusCode::NOT_FOUND, "key not found\n").into_response(),
        ([value], Ok(())) => ([(header::X_CONTENT_TYPE_OPTIONS, "nosniff")], value.clone()).into_response(),
        ([_], Err(Failed::IfNoneMatch)) => StatusCode::NOT_MODIFIED.into_response(),
        ([_], Err(Failed::IfMatch)) => precondition_failed(),
        (siblings, _) => {
            let values: Vec<_> = siblings.iter().map(|value| text_or_base64(value)).collect();
            (StatusCode::MULTIPLE_CHOICES, json(&json!({ "values": values }))).into_response()
        }
    };
    let mut response = with_metadata(response, written, true);
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
    response
}

/// Writes `value`, or deletes the key, if the preconditions hold. Entity tags are evaluated on a read, and the write is
/// conditional on the version that was read.
async fn write_if(
    client: &Client,
    key: Bytes,
    value: Option<Bytes>,
    preconditions: &Preconditions,
) -> Result<Response, ServiceError> {
    client.check_conditional_write(&key)?;
    let is_put = value.is_some();
    let edit = value.map_or(Edit::Delete, Edit::Put);
    for _ in 0..ATTEMPTS_MAX {
        let condition = match preconditions.as_condition() {
            Some(condition) => condition,
            None => {
                let Entry { values, written, .. } = client.get(key.clone(), Options::default()).await?;
                let current = (!values.is_empty()).then_some(written.version);
                if preconditions.evaluate(current).is_err() {
                    return Ok(precondition_failed());
                }
                current.map_or(Condition::Absent, Condition::Version)
            }
        };
        let result = client.write_if(key.clone(), condition, edit.clone(), None).await?;
        match result.written {
            Some(written) if is_put && result.previous.is_none() => {
                return Ok(with_metadata(StatusCode::CREATED, written, true));
            }
            Some(written) => return Ok(with_metadata(StatusCode::NO_CONTENT, written, is_put)),
            None if preconditions.as_condition().is_some() => return Ok(precondition_failed()),
            None => {}
        }
    }
    Err(ServiceError::new(
        ErrorKind::Unavailable,
        "TRYAGAIN",
        "other clients keep changing the key; nothing was written",
    ))
}

fn precondition_failed() -> Response {
    let message = "the key's current value does not satisfy the condition; nothing was changed\n";
    (StatusCode::PRECONDITION_FAILED, message).into_response()
}

fn with_metadata(response: impl IntoResponse, written: Written, has_tag: bool) -> Response {
    let tag = has_tag.then(|| [(header::ETAG, entity_tag(written.version))]);
    let sloppy = (written.fallbacks > 0).then(|| [(SLOPPY, format!("hints={}", written.fallbacks))]);
    (tag, sloppy, [(CONTEXT, written.context)], response).into_response()
}
