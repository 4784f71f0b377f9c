//! Validation of the security settings: secrets, TLS files, users, and listeners that other machines can reach.

use super::addresses::{is_loopback, split_address};
use super::keys::Sections;
use crate::secret::Secret;
use crate::security::{PeerAuth, Sources, TlsMode, read_private_file};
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
        peer_auth: match sections.cluster.peer_auth.as_str() {
            "optional" => PeerAuth::Optional,
            "require" => PeerAuth::Require,
            _ => PeerAuth::Auto,
        },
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
    let is_open = auth.password_file.is_empty() && auth.users_file.is_empty();
    let addresses = [("client", &listen.client), ("peer", &listen.peer), ("admin", &listen.admin)];
    let optional = [("grpc", &listen.grpc), ("cluster_client", &listen.cluster_client)];
    let mut warnings = Vec::new();
    for (port, address) in addresses.into_iter().chain(optional.into_iter().filter(|(_, address)| !address.is_empty()))
    {
        let setting = format!("listen.{port} is {address:?}");
        let Some((host, _)) = split_address(address) else {
            problems.push(format!("{setting}; expected host:port, such as 127.0.0.1:6379"));
            continue;
        };
        match port {
            _ if is_loopback(&host) => {}
            "client" | "cluster_client" | "grpc" if is_open => problems.push(format!(
                "{setting} without a password, so other machines could read and write all data; set \
                 auth.password_file or auth.users_file, or listen on 127.0.0.1"
            )),
            // Released configurations must keep starting, so only this port can insist on an explicit choice.
            "grpc" if mode == TlsMode::Off && tls.mode != "off" => problems
                .push(format!("{setting} without TLS; configure [tls], or set tls.mode = \"off\" to allow plaintext")),
            "client" | "cluster_client" if mode == TlsMode::Off && tls.mode != "off" => warnings.push(format!(
                "{setting} without TLS, so passwords and data cross the network unencrypted; configure [tls]"
            )),
            "peer"
                if mode != TlsMode::Require && (cluster.secret_file.is_empty() || cluster.peer_auth == "optional") =>
            {
                warnings.push(format!(
                    "{setting}: peer connections are not authenticated, so expose this port only to a trusted network, \
                     or configure [tls] or cluster.secret_file"
                ));
            }
            "admin" if admin.enabled => {
                warnings.push(format!("{setting}: anyone who can reach it can read health checks and metrics"));
            }
            _ => {}
        }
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
