//! Builds the [`Endpoint`] of the RESP sessions from the configuration.

use super::keys::Sections;
use crate::resp::{Endpoint, SessionLimits};
use crate::security::Security;
use crate::service::token::Tokens;
use crate::view::Cluster;
use std::rc::Rc;
use std::sync::Arc;

impl Sections {
    pub(super) fn session_limits(&self) -> SessionLimits {
        SessionLimits {
            in_flight_max: self.limits.max_inflight,
            idle: self.timeouts.idle_client.0,
            ..SessionLimits::within(self.limits.client_buffers.bytes(), self.limits.max_batch)
        }
    }

    /// Builds the endpoint of a node. `seed` keys the hash of its script cache.
    pub(crate) fn endpoint(&self, cluster: Rc<Cluster>, security: Arc<Security>, seed: u64) -> Endpoint {
        let tokens = Tokens::of(&self.cluster.name, security.cluster_secret().as_ref());
        let endpoint = Endpoint {
            refuses_siblings: self.redis.siblings == "error",
            buries_siblings: self.redis.siblings == "lww",
            announce_cluster: self.redis.announce == "cluster",
            allows_non_atomic_multi: self.redis.non_atomic_multi,
            allows_non_atomic_expire: self.redis.non_atomic_expire,
            orders_pipelines: self.redis.ordered_pipelines,
            ..Endpoint::new(cluster, security, tokens, self.session_limits(), seed)
        };
        endpoint.update_facts(|facts| {
            facts.value_bytes_max = self.storage.max_value.bytes();
            facts.request_timeout = self.timeouts.request.0;
        });
        endpoint
    }
}

#[cfg(feature = "process")]
impl super::Settings {
    /// Builds the state shared by all client sessions of this node, with its password, users, certificates and cluster
    /// secret.
    ///
    /// # Panics
    /// Panics if a TLS file or the users file has become invalid since these settings were checked.
    pub fn endpoint(&self, cluster: Rc<Cluster>) -> Endpoint {
        let security = self
            .load_security(&cluster.metrics)
            .unwrap_or_else(|problem| panic!("a file has changed since the configuration was checked: {problem}"));
        self.endpoint_sharing(cluster, security)
    }

    /// Loads the TLS files and the users. This fails only if they have changed since these settings were checked.
    pub(crate) fn load_security(&self, metrics: &crate::observe::metrics::Metrics) -> std::io::Result<Arc<Security>> {
        Security::load(self.security_sources(), metrics.security.clone()).map_err(std::io::Error::other)
    }

    /// Builds the endpoint around a security state that other ports already use.
    pub(crate) fn endpoint_sharing(&self, cluster: Rc<Cluster>, security: Arc<Security>) -> Endpoint {
        let Sections { limits, redis, .. } = &self.sections;
        let endpoint = self.sections.endpoint(cluster, security, crate::secret::random_seed());
        endpoint.limits.set(self.session);
        endpoint.slowlog.configure(redis.slowlog_threshold.0, redis.slowlog_length);
        endpoint.update_facts(|facts| facts.clients_max = Some(limits.max_clients));
        endpoint
    }
}
