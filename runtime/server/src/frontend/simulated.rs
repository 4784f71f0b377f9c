//! The front end of a simulated process. It has no logins, runs its scripts inline, and takes its view of the cluster
//! straight from the node.

use crate::frontend_limits::FrontendLimits;
use std::rc::Rc;
use std::sync::Arc;

use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Now;
use quorate_core::{IdentityStatus, Node};

use super::{ConnectionId, Frontend, Transport};
use crate::config::Sections;
use crate::observe::metrics::Metrics;
use crate::peer::{PeerLinkStats, PeerState};
use crate::resp::{Arrival, Endpoint, InlineRunner};
use crate::security::{Remote, Security};
use crate::view::{Cluster, ClusterView, MemberView, NodeStats};

impl<T: Transport> Frontend<T> {
    /// Creates the front end of `me`, one of `machines` nodes. The client address of `n1` is `n1:6379`.
    pub fn simulated(
        sections: &Sections,
        bootstrap: &BootstrapConfig,
        (me, machines): (NodeId, u32),
        limits: FrontendLimits,
        seed: u64,
    ) -> Self {
        let member =
            |id| MemberView::from_address(id, &format!("{id} {id}:7400 {id}:6379")).expect("the address is valid");
        let members = (1..=machines).map(NodeId).map(member).collect();
        let view = ClusterView::new(sections.cluster.name.clone(), me, bootstrap.clone(), members);
        let cluster = Cluster::new(view, Arc::new(Metrics::new(env!("CARGO_PKG_VERSION"), "simulated", "simulated")));

        let endpoint = Endpoint {
            frontend_limits: limits,
            ..sections.endpoint(Rc::new(cluster), Security::with_password(None), seed)
        };
        endpoint.update_facts(|facts| facts.process_id = me.0);
        Self::new(Rc::new(endpoint), Box::new(InlineRunner::new(!seed)), seed)
    }

    /// Registers a new connection.
    pub fn connect(&mut self, now: Now, transport: T) -> ConnectionId {
        self.clients.add(transport, Remote::default(), Arrival::default(), now)
    }

    /// Updates the clients' view of the cluster. `reaches` says whether the link to a peer is up.
    pub fn refresh_view(&self, node: &Node, reaches: impl Fn(NodeId) -> bool) {
        self.endpoint.cluster.set_standing(node.standing());
        self.endpoint
            .cluster
            .set_stats(NodeStats { is_ready: node.standing() == IdentityStatus::Member, ..NodeStats::default() });
        self.endpoint.cluster.set_write_limits(node.write_limits());

        let Some(state) = node.cluster() else { return };
        if state.epoch().0 != self.endpoint.cluster.view().epoch() {
            self.endpoint.cluster.set_state(state.clone());
        }

        let peers = || state.members().map(|member| member.id).filter(|peer| *peer != self.me());
        if peers().any(|peer| reaches(peer) != self.endpoint.cluster.is_reachable(peer)) {
            let state_of = |peer| if reaches(peer) { PeerState::Up } else { PeerState::Down };
            self.endpoint
                .cluster
                .set_peers(peers().map(|peer| (peer, PeerLinkStats { state: state_of(peer), ..Default::default() })));
        }
    }
}
