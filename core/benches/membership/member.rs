//! Quorate nodes that run only their failure detectors.

use std::assert_matches;

use super::host::{Member, Output, PeerState};
use bytes::Bytes;
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::effect::{MembershipNotice, Notice};
use quorate_core::io::message::{Body, Message};
use quorate_core::io::storage_op::StoreOp;
use quorate_core::storage::store::MapTree;
use quorate_core::types::config::{self, BootstrapConfig, Config};
use quorate_core::types::id::{ClusterId, LogPosition, NodeId, StoreToken};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::wire;
use quorate_core::{Effect, Effects, IdentityStatus, Input, Node};

const CLUSTER: ClusterId = ClusterId(1);
const WALL_CLOCK_START_MICROS: u64 = 1_700_000_000_000_000;

#[derive(Clone)]
pub(crate) struct Detector {
    node: Node,
    /// The position of the last storage operation.
    stored: LogPosition,
}

/// Returns a configuration that disables everything but the failure detector, with or without local health awareness.
pub(crate) fn config(has_health: bool) -> Config {
    let all = Config::default();
    let local_health_max = if has_health { all.local_health_max } else { 0 };
    Config { repair_interval: Duration::ZERO, election_timeout: Duration::ZERO, local_health_max, ..all }
}

/// Returns a bootstrapped cluster at time zero.
pub(crate) fn bootstrapped(members: usize, config: &Config, seed: u64) -> Vec<Detector> {
    let ids = 1..=members as u32;
    let member_list = ids.clone().map(|id| config::Member::new(NodeId(id), "z", format!("r{id}"))).collect();
    let all = Keyspace::new(Bytes::new(), Mode::Lww, [1, 1, 1]);
    let bootstrap =
        BootstrapConfig::checked(CLUSTER, member_list, 16, 1, vec![all]).expect("the bootstrap configuration is valid");
    let new_node = |id| {
        Node::bootstrap(NodeId(id), bootstrap.clone(), config.clone(), seed ^ u64::from(id))
            .with_bootstrap_version(ClusterVersion::LATEST)
    };
    let mut nodes: Vec<Detector> = ids.map(|id| Detector { node: new_node(id), stored: LogPosition::ZERO }).collect();
    // Deliver in LIFO order for speed: a node that waits for all peers scans for the first one still missing.
    let mut pending: Vec<(usize, Input)> = (0..members).map(|at| (at, Input::Tick)).collect();
    let mut effects = Effects::without_tracing();
    while let Some((at, input)) = pending.pop() {
        nodes[at].node.handle(now(0), input, &mut effects);
        for effect in effects.drain() {
            let next = match effect {
                Effect::Send { to, message } => (index(to), Input::Message { from: id(at), message }),
                Effect::Store { token, op } => (at, nodes[at].complete(token, op)),
                Effect::Reply { .. } | Effect::Notice(_) => continue,
            };
            pending.push(next);
        }
    }
    assert!(nodes.iter().all(|it| it.node.standing() == IdentityStatus::Member), "every node has become a member");
    nodes
}

impl Detector {
    /// Completes a storage operation. The data is never read back.
    fn complete(&mut self, token: StoreToken, op: StoreOp) -> Input {
        self.stored.0 += 1;
        Input::Stored { token, outcome: MapTree::default().execute(op), synced: self.stored }
    }
}

impl Member for Detector {
    type Message = Message;

    fn handle(&mut self, at: u64, received: Option<(usize, Message)>, output: &mut Output<Message>) {
        let input = match received {
            Some((from, message)) => Input::Message { from: id(from), message },
            None => Input::Tick,
        };
        let mut effects = Effects::without_tracing();
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            self.node.handle(now(at), input, &mut effects);
            for effect in effects.drain() {
                match effect {
                    Effect::Send { to, message } => output.messages.push((index(to), message)),
                    Effect::Notice(Notice::Membership(notice)) => {
                        let state = match notice {
                            MembershipNotice::Suspected { .. } => PeerState::Suspect,
                            MembershipNotice::Down { .. } => PeerState::Down,
                            MembershipNotice::Alive { .. } => PeerState::Alive,
                        };
                        output.state_changes.push((index(notice.node()), state));
                    }
                    Effect::Notice(_) => {}
                    // The sweep for expired keys reads the empty disk.
                    Effect::Store { token, op } => inputs.push(self.complete(token, op)),
                    Effect::Reply { .. } => unreachable!("there are no clients"),
                }
            }
        }
    }

    fn next_deadline(&self) -> u64 {
        self.node.next_deadline().expect("the detector always has a probe scheduled").as_micros()
    }

    fn bytes(message: &Message) -> usize {
        assert_matches!(message.body, Body::Membership(_), "only the failure detector is active");
        wire::encode(CLUSTER, 0, message).len()
    }
}

fn now(at: u64) -> Now {
    Now { monotonic: Instant::from_micros(at), wall: WallTime::from_micros(WALL_CLOCK_START_MICROS + at) }
}

fn id(at: usize) -> NodeId {
    NodeId(at as u32 + 1)
}

fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}
