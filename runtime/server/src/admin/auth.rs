//! Authorization for the admin paths other than health checks, metrics and keys. A request must come from the node's
//! own account or root, present the admin token, or come from a user in the users file who has the admin right.
//!
//! Tools send `Authorization: Bearer TOKEN`. Browsers use basic authentication, with the token as the password and any
//! name. A wrong password gets the same answer for every name.
//!
//! The same-origin policy keeps other sites from reading these paths through a visitor's browser, unless the site's
//! name is made to resolve to this machine (DNS rebinding). A request without the token must therefore have an IP
//! address or `localhost` in its `Host` header.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::connections::RequestOrigin;
use super::responses::error_response;
use crate::secret::Secret;
use crate::security::{Credentials, LoginError, Right, Security};
use crate::service::checks::authorize;

/// Returns `None` if the request is authorized. Otherwise returns an error response that explains how to get access.
pub(super) async fn check_access(
    security: &Arc<Security>,
    token: Option<&Secret>,
    origin: &RequestOrigin,
    headers: &HeaderMap,
) -> Option<Response> {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    if is_ip_or_localhost(host) && origin.remote.check_account().is_ok() {
        return None;
    }
    let credentials = credentials(headers);
    let challenge = |message: &'static str| {
        let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"quorate admin token\", charset=\"UTF-8\"")];
        (StatusCode::UNAUTHORIZED, challenge, message).into_response()
    };
    let login = match credentials {
        Some(credentials) if token.is_some() || security.has_listed_user() => {
            security.authenticate_with_token(&origin.remote, token, credentials).await.transpose()?
        }
        None if origin.remote.identity().is_some() && security.requires_client_authentication() => {
            security.login_without_password(&origin.remote)
        }
        None if token.is_some() => return Some(challenge("admin token required\n")),
        Some(_) | None => return Some(only_own_account(origin)),
    };
    match login {
        // Every application may know the password of an unlisted `default`.
        Ok(login) if login.user.is_unlisted => {
            let message = "NOPERM user default needs an entry with admin = true in auth.users_file for this path\n";
            Some((StatusCode::FORBIDDEN, message).into_response())
        }
        Ok(login) => authorize(security, &login.user, Right::Admin).err().map(error_response),
        Err(LoginError::Wrong) => Some(challenge(match (token, security.has_listed_user()) {
            (Some(_), false) => "invalid admin token\n",
            (Some(_), true) => "WRONGPASS invalid admin token, user name or password\n",
            (None, _) => "WRONGPASS invalid user name or password; this node has no auth.admin_token_file\n",
        })),
        Err(error @ (LoginError::Missing(_) | LoginError::Throttled)) => Some(error_response(error.into())),
    }
}

fn only_own_account(origin: &RequestOrigin) -> Response {
    let message = match origin.remote.check_account() {
        Ok(()) => {
            "use an IP address of this machine, such as 127.0.0.1, instead of a host name, or set auth.admin_token_file\n"
                .to_owned()
        }
        Err(served) => {
            format!("without a token, this node serves {served}; for other callers, set auth.admin_token_file\n")
        }
    };
    (StatusCode::FORBIDDEN, message).into_response()
}

pub(super) fn credentials(headers: &HeaderMap) -> Option<Credentials> {
    Credentials::from_header(headers.get(header::AUTHORIZATION)?.as_bytes())
}

/// Returns whether a `Host` header is an IP address or `localhost`, with or without a port.
fn is_ip_or_localhost(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    let name = name.strip_circumfix('[', ']').unwrap_or(name);
    name == "localhost" || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Remote;
    use axum::http::HeaderValue;

    #[tokio::test]
    async fn only_own_account_or_valid_token_is_authorized() {
        let security = Security::with_password(None);
        let token = Secret::new("hunter2");
        // Base64 for `any:hunter2` and `any:hunter3`.
        let (right, wrong) = ("Basic YW55Omh1bnRlcjI=", "Basic YW55Omh1bnRlcjM=");
        for (is_own, host, authorization, with_token, without_token) in [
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
                let remote = Arc::new(if is_own { Remote::default() } else { Remote::of_another_account() });
                let origin = RequestOrigin { remote, account: Arc::default() };
                let rejection = check_access(&security, token, &origin, &headers).await;
                let code = rejection.map_or(200, |response| response.status().as_u16());
                assert_eq!(code, expected, "{is_own} {host} {authorization:?} {token:?}");
            }
        }
    }
}
