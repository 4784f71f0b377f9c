//! Authorization for the admin paths other than health checks and metrics. A request must come from this machine or
//! present the admin token.
//!
//! Tools send `Authorization: Bearer TOKEN`. Browsers use basic authentication, with the token as the password and any
//! user name.
//!
//! The same-origin policy keeps other sites from reading these paths through a visitor's browser, unless the site's
//! name is made to resolve to this machine (DNS rebinding). A request without the token must therefore have an IP
//! address or `localhost` in its `Host` header.

use super::connections::Caller;
use crate::secret::Secret;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use std::net::IpAddr;

/// Returns `None` if the request is authorized. Otherwise returns an error response that explains how to get access.
pub(super) fn refusal(token: Option<&Secret>, caller: Caller, headers: &HeaderMap) -> Option<Response> {
    let offered = offered(headers);
    if let (Some(token), Some(offered)) = (token, &offered)
        && token.matches(offered)
    {
        return None;
    }
    let asked_for = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    match (caller.is_local, token) {
        (true, _) if is_address(asked_for) => None,
        (_, Some(_)) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"quorate admin token\", charset=\"UTF-8\"")];
            let words = if offered.is_some() { "invalid admin token\n" } else { "admin token required\n" };
            Some((StatusCode::UNAUTHORIZED, challenge, words).into_response())
        }
        (true, None) => {
            let words = "use an IP address of this machine, such as 127.0.0.1, instead of a host name, or set \
                 auth.admin_token_file\n";
            Some((StatusCode::FORBIDDEN, words).into_response())
        }
        (false, None) => {
            let words = "this path is available only from the node's own machine; set auth.admin_token_file to allow remote \
                 access\n";
            Some((StatusCode::FORBIDDEN, words).into_response())
        }
    }
}

/// Returns whether a `Host` header is an IP address or `localhost`, with or without a port.
fn is_address(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    let name = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    name == "localhost" || name.parse::<IpAddr>().is_ok()
}

/// Extracts the bearer token or basic authentication password from a request.
pub(super) fn offered(headers: &HeaderMap) -> Option<Vec<u8>> {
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

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (mut bytes, mut bits, mut held) = (Vec::new(), 0_u32, 0);
    for letter in text.trim_end_matches('=').bytes() {
        let value = LETTERS.iter().position(|&known| known == letter)?;
        bits = (bits << 6 | value as u32) & 0xffff;
        held += 6;
        if held >= 8 {
            held -= 8;
            bytes.push((bits >> held) as u8);
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    #[test]
    fn only_this_machine_and_the_token_open_the_gate() {
        let token = Secret::new("hunter2");
        // Base64 for `any:hunter2` and `any:hunter3`.
        let (right, wrong) = ("Basic YW55Omh1bnRlcjI=", "Basic YW55Omh1bnRlcjM=");
        for (is_local, host, authorization, with_token, without) in [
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
            for (token, expected) in [(Some(&token), with_token), (None, without)] {
                let refused = refusal(token, Caller { is_local }, &headers);
                let code = refused.map_or(200, |response| response.status().as_u16());
                assert_eq!(code, expected, "{is_local} {host} {authorization:?} {token:?}");
            }
        }
    }
}
