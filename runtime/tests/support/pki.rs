//! Certificate authorities and certificates for tests.

use std::time::Duration;

use quorate_server::tls::{Authority, CertificateInfo, Identity, Issued, Role};

use super::client::Client;
use super::node::{CLUSTER_NAME, Node};

pub(crate) const YEAR: Duration = Duration::from_hours(365 * 24);

pub(crate) struct Ca {
    pub(crate) certificate: String,
    authority: Authority,
}

impl Ca {
    pub(crate) fn new() -> Self {
        Self::valid_for(10 * YEAR)
    }

    pub(crate) fn valid_for(duration: Duration) -> Self {
        let Issued { certificate, key, .. } = Authority::create(CLUSTER_NAME, duration).unwrap();
        Self { authority: Authority::load(certificate.as_bytes(), key.as_bytes()).unwrap(), certificate }
    }

    pub(crate) fn issue_for(&self, cluster: &str, role: Role, name: &str, valid_for: Duration) -> Issued {
        self.authority.issue(&Identity::new(cluster, role, name), &["127.0.0.1".to_owned()], valid_for).unwrap()
    }

    pub(crate) fn issue(&self, role: Role, name: &str) -> Issued {
        self.issue_for(CLUSTER_NAME, role, name, YEAR)
    }

    /// Returns a client that trusts this CA and has no certificate.
    pub(crate) fn anonymous(&self) -> Client {
        Client::with_tls(&self.certificate, None)
    }

    /// Returns a client that trusts this CA and presents `issued`.
    pub(crate) fn presenting(&self, issued: &Issued) -> Client {
        Client::with_tls(&self.certificate, Some((&issued.certificate, &issued.key)))
    }

    /// Returns a client with a new certificate for the user `name`.
    pub(crate) fn user(&self, name: &str) -> Client {
        self.presenting(&self.issue(Role::User, name))
    }

    /// Configures `node` for TLS with a new certificate, which is returned.
    pub(crate) fn secure(&self, node: &mut Node) -> Issued {
        let issued = self.issue(Role::Node, &node.name);
        install(node, &issued);
        node.set_file("tls.ca_file", &self.certificate);
        node.set_file("tls.deny_file", "");
        node.monitor = self.anonymous();
        issued
    }
}

/// Replaces the certificate and key of `node`.
pub(crate) fn install(node: &mut Node, issued: &Issued) {
    node.set_file("tls.cert_file", &issued.certificate);
    node.set_file("tls.key_file", &issued.key);
}

pub(crate) fn info(certificate: &str) -> CertificateInfo {
    CertificateInfo::from_pem(certificate.as_bytes()).unwrap()
}
