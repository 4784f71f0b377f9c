//! The settings of RESP sessions that follow from the keys alone, without any file.

use super::keys::Sections;
use crate::resp::{Endpoint, SessionLimits};
use crate::service::token::Tokens;
use crate::view::Cluster;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

impl Sections {
    pub(super) fn session_limits(&self) -> SessionLimits {
        SessionLimits {
            in_flight_max: self.limits.max_inflight,
            idle: self.timeouts.idle_client.0,
            ..SessionLimits::within(self.limits.client_buffers.bytes(), self.limits.max_batch)
        }
    }

    /// Builds the endpoint of a node that has no password and no cluster secret.
    pub(crate) fn endpoint(&self, cluster: Rc<Cluster>) -> Endpoint {
        cluster.allows_non_atomic_multi.set(self.redis.non_atomic_multi);
        cluster.allows_non_atomic_expire.set(self.redis.non_atomic_expire);
        cluster.orders_pipelines.set(self.redis.ordered_pipelines);
        Endpoint {
            cluster,
            limits: Cell::new(self.session_limits()),
            occupied: Cell::new(0),
            last_client: Cell::new(None),
            refuses_siblings: self.redis.siblings == "error",
            buries_siblings: self.redis.siblings == "lww",
            room: Cell::new(0),
            wants_comparison: Cell::new(false),
            proposes: RefCell::new(None),
            password: None,
            tokens: Tokens::of(&self.cluster.name, None),
            announce_cluster: self.redis.announce == "cluster",
        }
    }
}
