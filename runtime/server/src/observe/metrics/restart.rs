//! What a restarted node serves until a majority has confirmed its disk.

use super::{Metrics, NodeState};
use quorate_core::Service;
use std::fmt;
use std::sync::PoisonError;

/// The state of a restarted node that does not serve all requests yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnconfirmedRestart {
    pub(crate) service: Service,
    /// The names of the members that have not confirmed it.
    pub(crate) missing: Vec<String>,
}

/// Completes a sentence whose subject is the node.
impl fmt::Display for UnconfirmedRestart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.service {
            Service::None | Service::Full => "is starting",
            Service::LocalReads => "serves only reads at one and local_one",
            Service::Region => "serves only the levels one, local_one and local_quorum of lww and siblings keys",
        };
        write!(f, "{state}, because too few members have confirmed its restart (missing: {})", self.missing.join(", "))
    }
}

impl Metrics {
    /// Returns whether the state has changed.
    pub(crate) fn set_unconfirmed_restart(&self, restart: Option<UnconfirmedRestart>) -> bool {
        let mut current = self.unconfirmed_restart.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *current, restart) != *current
    }

    pub(crate) fn unconfirmed_restart(&self) -> Option<UnconfirmedRestart> {
        let last = self.unconfirmed_restart.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // The node state changes at once, and this one only every second.
        last.filter(|_| self.node_state() == NodeState::Starting)
    }

    /// Returns whether a load balancer should send requests to this node: it serves all of them, or those of its region.
    pub(crate) fn is_ready_for_clients(&self) -> bool {
        self.node_state() == NodeState::Ready
            || self.unconfirmed_restart().is_some_and(|restart| restart.service == Service::Region)
    }
}
