//! `/v1/keys` and `/v1/range`: the HTTP adapters of the service's listings. `openapi.json` describes both.

use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;
use axum::response::Response;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use quorate_core::io::scan::{ScanEntry, ScanValue};
use serde_json::{Value, json};

use super::connections::RequestOrigin;
use super::keys::{KeyState, counted, log_in};
use super::responses::{error_response, json};
use crate::client::text_or_base64;
use crate::resp::matches;
use crate::service::range::RangeOptions;
use crate::service::{BATCH_BYTES_MAX, Client, Listing, ScanOptions, ServiceError, checks, level};

pub(super) async fn serve_keys(
    State(state): State<Arc<KeyState>>,
    Extension(origin): Extension<RequestOrigin>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let list = async |client: Client, (options, pattern): (ScanOptions, Bytes)| {
        let has_values = options.has_values;
        let Listing { entries, next } = client.scan(options, |key| matches(&pattern, key)).await?;
        let keys: Vec<Value> = entries.iter().map(|entry| describe(entry, has_values)).collect();
        Ok(json!({ "schema": "quorate.scan/1", "keys": keys, "next_cursor": next.map(|next| next.to_string()) }))
    };
    serve(&state, &origin, &headers, parse_scan(&query.unwrap_or_default()), list).await
}

pub(super) async fn serve_range(
    State(state): State<Arc<KeyState>>,
    Extension(origin): Extension<RequestOrigin>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let list = async |client: Client, options: RangeOptions| {
        let (entries, next) = client.range(&options).await?;
        let keys: Vec<Value> = entries.iter().map(|entry| describe(entry, options.has_values)).collect();
        let next = next.map(|key| percent_encode(key.bytes(), NON_ALPHANUMERIC).to_string());
        Ok(json!({ "schema": "quorate.range/1", "keys": keys, "next_after": next }))
    };
    serve(&state, &origin, &headers, parse_range(&query.unwrap_or_default()), list).await
}

/// Answers with the page that `list` returns, within the limits on clients and memory.
async fn serve<T, F: Future<Output = Result<Value, ServiceError>>>(
    state: &Arc<KeyState>,
    origin: &RequestOrigin,
    headers: &HeaderMap,
    options: Result<T, ServiceError>,
    list: impl FnOnce(Client, T) -> F,
) -> Response {
    let client = match log_in(state, origin, headers).await {
        Ok(client) => client,
        Err(refusal) => return *refusal,
    };
    let respond = async {
        let options = options?;
        let reservation = origin.account.reserve(&client.service.memory, (0, BATCH_BYTES_MAX), None).await?;
        let _slot = client.service.admit()?;
        Ok(counted(json(&list(client, options).await?), reservation).await)
    };
    respond.await.unwrap_or_else(error_response)
}

/// Returns the options and the pattern.
fn parse_scan(query: &str) -> Result<(ScanOptions, Bytes), ServiceError> {
    let (mut options, mut pattern) = (ScanOptions::default(), Bytes::from_static(b"*"));
    for (name, value) in parameters(query) {
        match name {
            "cursor" => options.cursor = String::from_utf8_lossy(&value).into_owned(),
            "prefix" => options.prefix = value,
            "pattern" => pattern = Bytes::copy_from_slice(checks::pattern(&value)?),
            "level" => options.consistency = level::parse(&value)?,
            "limit" => options.limit = parse_limit(&value)?,
            "values" => options.has_values = parse_values(&value)?,
            _ => return Err(unknown_parameter(name, "cursor, prefix, pattern, limit, level and values")),
        }
    }
    Ok((options, pattern))
}

fn parse_range(query: &str) -> Result<RangeOptions, ServiceError> {
    let mut options = RangeOptions::default();
    for (name, value) in parameters(query) {
        match name {
            "prefix" => options.prefix = value,
            "from" => options.from = Some(value),
            "after" => options.after = Some(value),
            "to" => options.to = Some(value),
            "level" => options.consistency = level::parse(&value)?,
            "limit" => options.count = parse_limit(&value)?,
            "values" => options.has_values = parse_values(&value)?,
            _ => return Err(unknown_parameter(name, "prefix, from, after, to, limit, level and values")),
        }
    }
    Ok(options)
}

/// Splits a query. Keys and patterns are bytes, so a value need not be UTF-8 once decoded.
fn parameters(query: &str) -> impl Iterator<Item = (&str, Bytes)> {
    query.split('&').filter(|parameter| !parameter.is_empty()).map(|parameter| {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        (name, percent_decode_str(&value.replace('+', " ")).collect())
    })
}

fn parse_limit(value: &[u8]) -> Result<u32, ServiceError> {
    let limit = String::from_utf8_lossy(value).parse().ok().filter(|limit| *limit > 0);
    limit.ok_or_else(|| ServiceError::invalid("limit must be a number from 1 to 10000"))
}

fn parse_values(value: &[u8]) -> Result<bool, ServiceError> {
    match value {
        b"" | b"true" => Ok(true),
        b"false" => Ok(false),
        _ => Err(ServiceError::invalid("values must be true or false")),
    }
}

fn unknown_parameter(name: &str, known: &str) -> ServiceError {
    ServiceError::invalid(format!("unknown parameter '{}'; the parameters are {known}", name.escape_debug()))
}

fn describe(entry: &ScanEntry, has_values: bool) -> Value {
    let mut described = json!({ "key": text_or_base64(entry.key.bytes()), "version": entry.version.to_string() });
    if has_values {
        let value = |value: &ScanValue| json!({ "value": text_or_base64(&value.value), "expires_at_ms": value.expires_at_millis() });
        described["values"] = entry.values.iter().map(value).collect();
    }
    described
}
