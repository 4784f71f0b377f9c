//! Authorization for the admin paths other than health checks and metrics. A request must come from this machine or
//! present the admin token.
//!
//! Tools send `Authorization: Bearer TOKEN`. Browsers use basic authentication, with the token as the password and any
//! user name.
//!
//! The same-origin policy keeps other sites from reading these paths through a visitor's browser, unless the site's
//! name is made to resolve to this machine (DNS rebinding). A request without the token must therefore have an IP
//! address or `localhost` in its `Host` header.

use super::connections::RequestOrigin;
use crate::secret::Secret;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};
use std::net::IpAddr;

/// Returns `None` if the request is authorized. Otherwise returns an error response that explains how to get access.
pub(super) fn check_access(token: Option<&Secret>, origin: RequestOrigin, headers: &HeaderMap) -> Option<Response> {
    let presented = presented_token(headers);
    if let (Some(token), Some(presented)) = (token, &presented)
        && token.matches(presented)
    {
        return None;
    }
    let host_header = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    match (origin.is_local, token) {
        (true, _) if is_ip_or_localhost(host_header) => None,
        (_, Some(_)) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"quorate admin token\", charset=\"UTF-8\"")];
            let message = if presented.is_some() { "invalid admin token\n" } else { "admin token required\n" };
            Some((StatusCode::UNAUTHORIZED, challenge, message).into_response())
        }
        (true, None) => {
            let message = "use an IP address of this machine, such as 127.0.0.1, instead of a host name, or set \
                 auth.admin_token_file\n";
            Some((StatusCode::FORBIDDEN, message).into_response())
        }
        (false, None) => {
            let message = "this path is available only from the node's own machine; set auth.admin_token_file to allow remote \
                 access\n";
            Some((StatusCode::FORBIDDEN, message).into_response())
        }
    }
}

/// Returns whether a `Host` header is an IP address or `localhost`, with or without a port.
fn is_ip_or_localhost(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    let name = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    name == "localhost" || name.parse::<IpAddr>().is_ok()
}

/// Extracts the bearer token or basic authentication password from a request.
pub(super) fn presented_token(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, rest) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(rest.trim().as_bytes().to_vec());
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let pair = decode_base64(rest.trim())?;
    let colon = pair.iter().position(|&byte| byte == b':')?;
    Some(pair[colon + 1..].to_vec())
}

/// Decodes standard base64 with any amount of padding. Trailing bits that do not fill a byte are ignored.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    let text = text.trim_end_matches('=');
    if text.len() % 4 != 1 {
        return LENIENT.decode(text).ok();
    }
    // The library rejects a last group of one symbol, so complete it and drop the byte that this adds.
    let mut bytes = LENIENT.decode(format!("{text}A")).ok()?;
    bytes.pop();
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    #[test]
    fn padding_and_trailing_bits_are_ignored() {
        for (text, bytes) in [("Zg==", "f"), ("Zg", "f"), ("Zh====", "f"), ("Zm9vZ", "foo"), ("", "")] {
            assert_eq!(decode_base64(text), Some(bytes.into()), "{text}");
        }
        for text in ["-_8=", "Zm 9v", "Zm9v!", "Zg==Zg=="] {
            assert_eq!(decode_base64(text), None, "{text}");
        }
    }

    #[test]
    fn only_local_requests_or_valid_token_are_authorized() {
        let token = Secret::new("hunter2");
        // Base64 for `any:hunter2` and `any:hunter3`.
        let (right, wrong) = ("Basic YW55Omh1bnRlcjI=", "Basic YW55Omh1bnRlcjM=");
        for (is_local, host, authorization, with_token, without_token) in [
            (true, "127.0.0.1:7401", None, 200, 200),
            (true, "[::1]:7401", None, 200, 200),
            (true, "localhost", None, 200, 200),
            (true, "evil.example:7401", None, 401, 403),
            (true, "", None, 401, 403),
            (false, "10.0.0.1:7401", None, 401, 403),
            (false, "10.0.0.1:7401", Some("Bearer hunter2"), 200, 403),
            (false, "db1.example:7401", Some(right), 200, 403),
            (false, "10.0.0.1:7401", Some("Bearer hunter3"), 401, 403),
            (false, "10.0.0.1:7401", Some(wrong), 401, 403),
            (false, "10.0.0.1:7401", Some("Basic !"), 401, 403),
            (false, "10.0.0.1:7401", Some("Bearer "), 401, 403),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, HeaderValue::from_static(host));
            if let Some(value) = authorization {
                headers.insert(header::AUTHORIZATION, HeaderValue::from_static(value));
            }
            for (token, expected) in [(Some(&token), with_token), (None, without_token)] {
                let rejection = check_access(token, RequestOrigin { is_local }, &headers);
                let code = rejection.map_or(200, |response| response.status().as_u16());
                assert_eq!(code, expected, "{is_local} {host} {authorization:?} {token:?}");
            }
        }
    }
}
