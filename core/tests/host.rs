//! A host that uses only this crate: nodes with disks in memory, which exchange their messages as frames.

use bytes::Bytes;
use quorate_core::cluster::{Change, ClusterState, ClusterVersion};
use quorate_core::io::effect::Outcome;
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::memory_host::MemoryHost;
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{CallId, ClusterId, Key, NodeId};
use quorate_core::types::keyspace::{Consistency, Keyspace, Mode};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::{Effect, Input, Node, Service, wire};
use std::collections::{BTreeMap, VecDeque};

const CLUSTER: ClusterId = ClusterId(7);
const KEYSPACES: [(&str, Mode); 4] =
    [("lww/", Mode::Lww), ("reg/", Mode::Register), ("sib/", Mode::Siblings), ("cas/", Mode::Chain)];

#[derive(Default)]
struct Cluster {
    hosts: BTreeMap<NodeId, MemoryHost>,
    now: Instant,
    calls: u64,
    outcome: Option<Outcome>,
}

impl Cluster {
    fn wall(&self) -> WallTime {
        WallTime::from_micros(1_700_000_000_000_000 + self.now.as_micros())
    }

    fn node(&self, id: u32) -> &Node {
        &self.hosts[&NodeId(id)].node
    }

    fn state(&self, id: u32) -> &ClusterState {
        self.node(id).cluster().unwrap()
    }

    /// Handles an input, and all messages that follow from it.
    fn handle(&mut self, id: NodeId, input: Input) {
        let now = Now { monotonic: self.now, wall: self.wall() };
        let mut inputs = VecDeque::from([(id, input)]);
        while let Some((from, input)) = inputs.pop_front() {
            let Some(host) = self.hosts.get_mut(&from) else { continue };
            for effect in host.handle(now, input) {
                match effect {
                    Effect::Send { to, message } => {
                        let message = wire::decode_whole(CLUSTER, wire::encode(CLUSTER, 0, &message).into_bytes());
                        inputs.push_back((to, Input::Message { from, message: message.unwrap() }));
                    }
                    Effect::Reply { response, .. } => self.outcome = Some(response.outcome),
                    Effect::Store { .. } | Effect::Notice(_) => {}
                }
            }
            inputs.extend(host.node.wanted_disk_version().map(|version| (from, Input::DiskVersionRaised(version))));
        }
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let deadline = self.now + Duration::from_secs(60);
        while !is_done(self) {
            assert!(self.now < deadline, "timed out");
            self.now = self.now + Duration::from_millis(50);
            let ids: Vec<NodeId> = self.hosts.keys().copied().collect();
            for &id in &ids {
                for &peer in ids.iter().filter(|peer| **peer != id) {
                    self.handle(id, Input::PeerWallClock { peer, within: Duration::from_millis(1), wall: self.wall() });
                }
                self.handle(id, Input::Tick);
            }
        }
    }

    fn request(&mut self, id: u32, key: &str, command: Command) -> Outcome {
        self.calls += 1;
        let (call, key) = (CallId { connection: 1, sequence: self.calls }, Key::new(key.to_owned().into()).unwrap());
        let request = KeyRequest { id: None, key, timeout: None, consistency: Consistency::Keyspace, command };
        self.handle(NodeId(id), Input::Client { call, request: request.into() });
        self.run_until(|cluster| cluster.outcome.is_some());
        self.outcome.take().unwrap()
    }
}

fn member(id: u32) -> Member {
    Member::new(NodeId(id), "zone", format!("rack{id}"))
}

fn bootstrap() -> BootstrapConfig {
    let keyspaces = KEYSPACES.map(|(prefix, mode)| Keyspace::new(prefix.into(), mode, [3, 2, 2]));
    BootstrapConfig::checked(CLUSTER, (1..=3).map(member).collect(), 4, 3, keyspaces.into()).unwrap()
}

fn put(value: Bytes) -> Command {
    Command::Put { value, ttl: Lifetime::Forever, context: None, presented: None }
}

fn get() -> Command {
    Command::Get { context: None, newest_only: true }
}

fn values(value: &'static str) -> Outcome {
    Outcome::Values(NonEmpty::one(Bytes::from(value)))
}

#[test]
fn host_that_names_no_version_serves_at_version_3() {
    let mut cluster = Cluster::default();
    for id in 1..=3 {
        let node = Node::bootstrap(NodeId(id), bootstrap(), Config::default(), id.into());
        cluster.hosts.insert(NodeId(id), MemoryHost::new(node));
    }
    cluster.run_until(|cluster| (1..=3).all(|id| cluster.node(id).service() == Service::Full));

    for (prefix, _) in KEYSPACES {
        assert_eq!(cluster.request(1, &format!("{prefix}k"), put("v".into())), Outcome::Stored, "{prefix}");
        assert_eq!(cluster.request(2, &format!("{prefix}k"), get()), values("v"), "{prefix}");
    }
    for id in 1..=3 {
        assert_eq!(cluster.state(id).version(), ClusterVersion(3));
        assert_eq!(cluster.node(id).disk_version(), ClusterVersion(3), "the node has asked for no other format");
    }
}

#[test]
fn node_joins_and_serves_at_each_current_cluster_version() {
    for version in [ClusterVersion(3), ClusterVersion::LATEST] {
        let mut cluster = Cluster::default();
        for id in 1..=3 {
            let node = Node::bootstrap(NodeId(id), bootstrap(), Config::default(), id.into());
            cluster.hosts.insert(NodeId(id), MemoryHost::new(node.with_disk_version(version)));
        }
        cluster.run_until(|cluster| cluster.node(1).service() == Service::Full);

        if let Some(finalization) = cluster.state(1).finalization(|id| Some(cluster.node(id.0).disk_version())) {
            cluster.handle(NodeId(1), Input::Propose { change: Change::amend(finalization, cluster.state(1).epoch()) });
        }
        cluster.run_until(|cluster| (1..=3).all(|id| cluster.state(id).version() == version));
        for (prefix, _) in KEYSPACES {
            assert_eq!(cluster.request(1, &format!("{prefix}old"), put("old".into())), Outcome::Stored);
        }

        // The new node's disk has the format of version 3, until the node asks for that of the cluster.
        let node = Node::join(NodeId(4), bootstrap(), Config::default(), 4);
        let incarnation = node.sender().unwrap().incarnation;
        cluster.hosts.insert(NodeId(4), MemoryHost::new(node));
        let change = Change::Admit { member: member(4), address: String::new(), incarnation };
        cluster.handle(NodeId(1), Input::Propose { change });
        cluster.run_until(|cluster| cluster.node(4).service() == Service::Full && cluster.state(4).is_balanced());
        assert_eq!((cluster.state(4).version(), cluster.node(4).disk_version()), (version, version));

        for (prefix, _) in KEYSPACES {
            assert_eq!(cluster.request(4, &format!("{prefix}old"), get()), values("old"), "{prefix}");
            assert_eq!(cluster.request(4, &format!("{prefix}new"), put("new".into())), Outcome::Stored, "{prefix}");
            assert_eq!(cluster.request(2, &format!("{prefix}new"), get()), values("new"), "{prefix}");
        }
    }
}
