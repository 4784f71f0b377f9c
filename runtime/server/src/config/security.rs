//! Validation of the security settings: secrets, TLS files, users, and listeners that other machines can reach.

use super::addresses::{is_loopback, split_address};
use super::keys::Sections;
use crate::secret::Secret;
use crate::security::{Sources, TlsMode, read_private_file};
use crate::tls::NodeFiles;

/// Returns the security settings of the node named `node`.
pub(super) fn sources(sections: &Sections, node: &str, password: Option<Secret>, secret: Option<Secret>) -> Sources {
    let tls = sections.tls.clone();
    Sources {
        cluster: sections.cluster.name.clone(),
        node: node.to_owned(),
        tls_mode: tls_mode(sections),
        tls_files: NodeFiles { certificate: tls.cert_file, key: tls.key_file, ca: tls.ca_file, deny: tls.deny_file },
        users_file: sections.auth.users_file.clone(),
        password,
        secret,
        is_peer_auth_optional: sections.cluster.peer_auth == "optional",
    }
}

fn tls_mode(sections: &Sections) -> TlsMode {
    let tls = &sections.tls;
    // With `auto`, any of the files turns TLS on, so that a forgotten one is an error and not a plaintext node.
    let is_configured =
        [&tls.cert_file, &tls.key_file, &tls.ca_file, &tls.deny_file].iter().any(|path| !path.is_empty());
    let named = TlsMode::ALL.into_iter().find(|mode| mode.name() == tls.mode);
    named.unwrap_or(if is_configured { TlsMode::Require } else { TlsMode::Off })
}

/// Checks the keys against each other, and the listeners that other machines can reach. Adds errors to `problems` and
/// returns the warnings.
pub(super) fn check(sections: &Sections, problems: &mut Vec<String>) -> Vec<String> {
    let Sections { listen, tls, auth, cluster, admin, .. } = sections;
    let mode = tls_mode(sections);
    for (key, path) in [("cert_file", &tls.cert_file), ("key_file", &tls.key_file), ("ca_file", &tls.ca_file)] {
        if mode != TlsMode::Off && path.is_empty() {
            problems.push(format!("tls.{key} is missing; TLS needs tls.cert_file, tls.key_file and tls.ca_file"));
        }
    }
    if cluster.peer_auth == "require" && cluster.secret_file.is_empty() {
        problems.push("cluster.peer_auth is \"require\", but cluster.secret_file is missing".to_owned());
    }

    let has_logins = !auth.password_file.is_empty() || !auth.users_file.is_empty();
    let addresses = [("client", &listen.client), ("peer", &listen.peer), ("admin", &listen.admin)];
    let optional = [("grpc", &listen.grpc), ("cluster_client", &listen.cluster_client)];
    let (mut warnings, mut confidential) = (Vec::new(), Vec::new());
    for (port, address) in addresses.into_iter().chain(optional.into_iter().filter(|(_, address)| !address.is_empty()))
    {
        let setting = format!("listen.{port} is {address:?}");
        let Some((host, _)) = split_address(address) else {
            problems.push(format!("{setting}; expected host:port, such as 127.0.0.1:6379"));
            continue;
        };
        if is_loopback(&host) || (port == "admin" && !admin.enabled) {
            continue;
        }

        match port {
            "admin" => warnings.push(format!("{setting}: anyone who can reach it can read health checks and metrics")),
            "peer" if mode == TlsMode::Require => {}
            "peer" if cluster.peer_auth == "optional" => warnings.push(format!(
                "{setting}: peer connections are not authenticated, so expose this port only to a trusted network"
            )),
            "peer" if cluster.secret_file.is_empty() => problems.push(format!(
                "{setting} without a cluster secret or required TLS, so other machines could read and write all data; \
                 set cluster.secret_file, or cluster.peer_auth = \"optional\" to allow that"
            )),
            "client" | "cluster_client" | "grpc" if !has_logins => problems.push(format!(
                "{setting} without a password, so other machines could read and write all data; set \
                 auth.password_file or auth.users_file, or listen on 127.0.0.1"
            )),
            _ => {}
        }
        // If no credentials exist, other machines get only probes and metrics from the admin port.
        if port != "admin" || has_logins || !auth.admin_token_file.is_empty() {
            confidential.push(format!("listen.{port}"));
        }
    }

    if mode == TlsMode::Off && tls.mode != "off" && !confidential.is_empty() {
        problems.push(format!(
            "other machines can reach {} without TLS, so passwords and data would cross the network unencrypted; \
             configure [tls], or set tls.mode = \"off\" to allow that",
            confidential.join(", ")
        ));
    }
    warnings
}

/// Reads the secret from `path`, the value of `key`. Returns `None` if `path` is empty.
pub(super) fn read_secret(key: &str, path: &str) -> Result<Option<Secret>, String> {
    if path.is_empty() {
        return Ok(None);
    }
    let text = read_private_file(key, path)?;
    let secret = text.trim_suffix(b"\n");
    let secret = secret.trim_suffix(b"\r");
    if secret.is_empty() {
        return Err(format!("{key} {path} is empty; write the secret into it"));
    }
    Ok(Some(Secret::new(secret)))
}
