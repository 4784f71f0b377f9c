//! `/v1/keys`: the HTTP adapter of the service's scan. `openapi.json` describes the request and the response.

use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;
use axum::response::Response;
use quorate_node::io::scan::{ScanEntry, ScanValue};
use serde_json::{Value, json};

use super::connections::RequestOrigin;
use super::keys::{KeyState, counted, log_in};
use super::responses::{error_response, json};
use crate::client::text_or_base64;
use crate::resp::matches;
use crate::service::{BATCH_BYTES_MAX, Listing, ScanOptions, ServiceError, checks, level};

pub(super) async fn serve(
    State(state): State<Arc<KeyState>>,
    Extension(origin): Extension<RequestOrigin>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let client = match log_in(&state, &origin, &headers).await {
        Ok(client) => client,
        Err(refusal) => return *refusal,
    };
    let respond = async {
        let (options, pattern) = parse(&query.unwrap_or_default())?;
        let has_values = options.has_values;
        let reservation = origin.account.reserve(&client.service.memory, (0, BATCH_BYTES_MAX), None).await?;
        let _slot = client.service.admit()?;
        let Listing { entries, next } = client.scan(options, |key| matches(&pattern, key)).await?;
        let keys: Vec<Value> = entries.iter().map(|entry| describe(entry, has_values)).collect();
        let page =
            json!({ "schema": "quorate.scan/1", "keys": keys, "next_cursor": next.map(|next| next.to_string()) });
        Ok(counted(json(&page), reservation).await)
    };
    respond.await.unwrap_or_else(error_response)
}

/// Returns the options and the pattern. Prefixes and patterns are bytes, so they need not be UTF-8 once decoded.
fn parse(query: &str) -> Result<(ScanOptions, Bytes), ServiceError> {
    let (mut options, mut pattern) = (ScanOptions::default(), Bytes::from_static(b"*"));
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        let value: Bytes = percent_encoding::percent_decode_str(&value.replace('+', " ")).collect();
        match (name, &*String::from_utf8_lossy(&value)) {
            ("cursor", cursor) => options.cursor = cursor.to_owned(),
            ("prefix", _) => options.prefix = value.clone(),
            ("pattern", _) => pattern = Bytes::copy_from_slice(checks::pattern(&value)?),
            ("level", _) => options.consistency = level::parse(&value)?,
            ("limit", limit) => {
                let limit = limit.parse().ok().filter(|limit| *limit > 0);
                options.limit = limit.ok_or_else(|| ServiceError::invalid("limit must be a number from 1 to 10000"))?;
            }
            ("values", flag @ ("" | "true" | "false")) => options.has_values = flag != "false",
            ("values", _) => return Err(ServiceError::invalid("values must be true or false")),
            _ => {
                let known = "cursor, prefix, pattern, limit, level and values";
                let message = format!("unknown parameter '{}'; the parameters are {known}", name.escape_debug());
                return Err(ServiceError::invalid(message));
            }
        }
    }
    Ok((options, pattern))
}

fn describe(entry: &ScanEntry, has_values: bool) -> Value {
    let mut described = json!({ "key": text_or_base64(entry.key.bytes()), "version": entry.version.to_string() });
    if has_values {
        let value = |value: &ScanValue| json!({ "value": text_or_base64(&value.value), "expires_at_ms": value.expires_at_millis() });
        described["values"] = entry.values.iter().map(value).collect();
    }
    described
}
