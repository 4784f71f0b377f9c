//! Metrics of authentication and TLS. Clones share their values.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Label = [(&'static str, &'static str); 1];

#[derive(Clone, Debug, Default)]
pub(crate) struct SecurityMetrics {
    pub(super) failed_logins: Counter,
    pub(super) denied_requests: Counter,
    pub(super) refused_connections: Counter,
    pub(super) reload_failed: Gauge,
    pub(super) plaintext_connections: Family<Label, Gauge>,
    pub(super) certificate_expiry: Family<Label, Gauge>,
}

impl SecurityMetrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        for (name, help, counter) in [
            ("quorate_auth_failures", "Logins with a wrong password, token or user name", &metrics.failed_logins),
            ("quorate_auth_denied", "Requests refused because the user lacks a right", &metrics.denied_requests),
            (
                "quorate_auth_refused_connections",
                "Connections refused or closed for their TLS handshake, certificate or cluster secret",
                &metrics.refused_connections,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register(
            "quorate_auth_reload_failed",
            "1 while a changed TLS or users file is invalid, so that its previous contents stay in effect",
            metrics.reload_failed.clone(),
        );
        registry.register(
            "quorate_plaintext_connections",
            "Open connections without TLS",
            metrics.plaintext_connections.clone(),
        );
        registry.register(
            "quorate_tls_certificate_expiry_timestamp_seconds",
            "Time at which the first certificate in this node's chain, or in its CA bundle, expires",
            metrics.certificate_expiry.clone(),
        );
        metrics
    }
}
