//! One configuration for identical replicas: `cluster.dns_name` and `cluster.initial_members`.
//!
//! The two keys are a short form. For a replica that is an initial member, they stand for a `[[member]]` list in which
//! member `NAME` is at `NAME.DNS_NAME`. For any other replica, they stand for `cluster.seeds`. So all replicas derive
//! the same bootstrap configuration, whatever the name resolves to.

use std::net::IpAddr;

use super::addresses::split_address;
use super::keys::{ClusterSection, Sections};
use super::load::{Config, MemberEntry, Origin};

impl Sections {
    /// Returns the peer address that stands for all replicas, if `cluster.dns_name` is set.
    pub(crate) fn replicas_address(&self) -> Option<String> {
        let (name, (_, port)) = (&self.cluster.dns_name, split_address(&self.listen.peer)?);
        (!name.is_empty()).then(|| format!("{name}:{port}"))
    }

    fn initial_members(&self) -> Vec<&str> {
        self.cluster.initial_members.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
    }

    fn replica(&self, id: u32, name: &str) -> MemberEntry {
        let address = |listening: &str| {
            let port = split_address(listening).map_or_default(|(_, port)| port);
            format!("{name}.{}:{port}", self.cluster.dns_name)
        };
        MemberEntry {
            id,
            name: name.to_owned(),
            peer: address(&self.listen.peer),
            client: address(&self.listen.client),
            admin: if self.admin.enabled { address(&self.listen.admin) } else { String::new() },
            ..MemberEntry::default()
        }
    }
}

impl Config {
    /// Names a replica after its host, unless `node.id` is set.
    pub(super) fn name_after_host(&mut self, host_name: &str) {
        if !self.sections.cluster.dns_name.is_empty() && self.sections.node.id.is_empty() {
            host_name.split('.').next().unwrap_or_default().clone_into(&mut self.sections.node.id);
            self.origins.insert(("node".to_owned(), "id".to_owned()), Origin::Environment("HOSTNAME".to_owned()));
        }
    }

    /// Returns the long form of this configuration. Without `cluster.dns_name`, that is a copy.
    pub(super) fn expanded(&self) -> Self {
        let (mut config, sections) = (self.clone(), &self.sections);
        let Some(all_replicas) = sections.replicas_address() else { return config };
        let names = sections.initial_members();
        if names.contains(&sections.node.id.as_str()) {
            config.members = (1..).zip(names).map(|(id, name)| sections.replica(id, name)).collect();
            return config;
        }
        let MemberEntry { peer, client, admin, .. } = sections.replica(0, &sections.node.id);
        let listen = &mut config.sections.listen;
        (listen.advertise_peer, listen.advertise_client, listen.advertise_admin) = (peer, client, admin);
        config.sections.cluster.seeds = all_replicas;
        // These describe the bootstrap, which a joining node learns from its seed.
        config.keyspaces.clear();
        config.origins.remove(&("cluster".to_owned(), "rf".to_owned()));
        config
    }

    /// Checks the two keys, and those that they replace.
    pub(super) fn check_replica_keys(&self) -> Vec<String> {
        let Sections { node, listen, cluster, storage, .. } = &self.sections;
        let ClusterSection { dns_name, .. } = cluster;
        let names = self.sections.initial_members();
        if dns_name.is_empty() {
            let problem = "cluster.initial_members is set, but cluster.dns_name is missing; set it to the name that \
                 resolves to all replicas";
            return Vec::from_iter((!names.is_empty()).then(|| problem.to_owned()));
        }
        let mut problems = Vec::new();
        let is_name = dns_name.trim_suffix('.').split('.').all(is_label);
        if !is_name || dns_name.parse::<IpAddr>().is_ok() {
            problems.push(format!("cluster.dns_name is {dns_name:?}; expected a DNS name without a port"));
        }
        if names.is_empty() {
            problems.push(
                "cluster.dns_name is set, but cluster.initial_members is missing; list the host names of the replicas \
                 that form the cluster, such as \"quorate-0,quorate-1,quorate-2\""
                    .to_owned(),
            );
        }
        for (at, name) in names.iter().enumerate() {
            if !is_replica_name(name) {
                problems.push(format!("cluster.initial_members contains {name:?}; {EXPECTED_NAME}"));
            } else if names[..at].iter().any(|earlier| earlier.eq_ignore_ascii_case(name)) {
                problems.push(format!("cluster.initial_members contains {name:?} twice; list each replica once"));
            }
        }
        if node.id.is_empty() {
            problems.push("node.id is missing, and $HOSTNAME is not set; set either to this replica's name".to_owned());
        } else if !is_replica_name(&node.id) {
            problems.push(format!("node.id is {:?}; with cluster.dns_name, {EXPECTED_NAME}", node.id));
        }
        for (is_set, key) in [
            (!self.members.is_empty(), "[[member]]"),
            (!cluster.seeds.is_empty(), "cluster.seeds"),
            (cluster.bootstrap, "cluster.bootstrap"),
            (!listen.advertise_peer.is_empty(), "listen.advertise_peer"),
            (!listen.advertise_client.is_empty(), "listen.advertise_client"),
            (!listen.advertise_admin.is_empty(), "listen.advertise_admin"),
        ] {
            if is_set {
                problems.push(format!("cluster.dns_name replaces {key}; remove one of the two"));
            }
        }
        // The initial members must agree on each other's failure domains, and these keys describe only one node.
        for (key, value) in [("region", &node.region), ("zone", &node.zone), ("rack", &node.rack)] {
            if !value.is_empty() && names.contains(&node.id.as_str()) {
                problems.push(format!(
                    "node.{key} cannot be set for one of cluster.initial_members; remove it, or use [[member]] entries"
                ));
            }
        }
        for (key, address) in [("peer", &listen.peer), ("client", &listen.client), ("admin", &listen.admin)] {
            if split_address(address).is_none_or(|(_, port)| port == 0) {
                problems.push(format!(
                    "listen.{key} is {address:?}; cluster.dns_name needs a host and a fixed port, which all replicas share"
                ));
            }
        }
        if storage.engine == "memory" {
            problems.push("cluster.dns_name needs a disk, but storage.engine is \"memory\"; use \"lsm\"".to_owned());
        }
        problems
    }
}

const EXPECTED_NAME: &str = "expected a host name: at most 63 letters, digits, '-' or '_', and not only digits";

fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
}

/// A number would be taken for a member's id.
fn is_replica_name(text: &str) -> bool {
    is_label(text) && !text.chars().all(|c| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use quorate_core::types::id::NodeId;
    use std::assert_matches;

    use super::*;
    use crate::config::JoiningNode;

    const FILE: &str = r#"
        cluster = { dns_name = "db.shop", initial_members = "db-0, db-1, db-2", rf = 3 }
        keyspace = [{ prefix = "", n = 3, w = 3 }]
    "#;

    fn load(host_name: &str, flags: &[&str]) -> Config {
        let flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
        Config::load(Some(("q.toml", FILE)), [("HOSTNAME".to_owned(), host_name.to_owned())], &flags).unwrap()
    }

    #[test]
    fn initial_members_derive_the_same_cluster_from_their_host_names() {
        let [first, last] = ["db-0", "db-2.db.shop"].map(|host| load(host, &[]).check().unwrap());
        assert_eq!((first.me, last.me, last.name.as_str()), (NodeId(1), NodeId(3), "db-2"));
        assert_eq!((&first.bootstrap, &first.members), (&last.bootstrap, &last.members));
        assert_eq!(first.members[1].address(), "db-1 db-1.db.shop:7400 db-1.db.shop:6379 db-1.db.shop:7401");
        assert!(first.seeds.is_empty() && first.warnings.is_empty());
        assert_eq!(load("db-1", &[]).admin_address(), "db-1.db.shop:7401");
        assert_eq!(load("db-1", &["node.id=db-2"]).check().unwrap().me, NodeId(3));
    }

    #[test]
    fn further_replica_joins_through_the_dns_name() {
        let settings = load("db-3", &["node.zone=b"]).check().unwrap();
        assert_eq!(settings.seeds, ["db.shop:7400"]);
        assert_eq!(settings.applicant.address(), "db-3 db-3.db.shop:7400 db-3.db.shop:6379 db-3.db.shop:7401");
    }

    #[test]
    fn host_name_is_ignored_without_a_dns_name() {
        let config = Config::load(None, [("HOSTNAME".to_owned(), "db-0".to_owned())], &[]).unwrap();
        assert_eq!(config.check().unwrap().name, "n1");
    }

    #[test]
    fn printed_configuration_describes_the_same_cluster() {
        let config = load("db-1", &["cluster.rf=3"]);
        let printed = Config::load(Some(("printed.toml", &config.print())), [], &[]).unwrap().check().unwrap();
        assert_eq!((printed.me, printed.bootstrap), (NodeId(2), config.check().unwrap().bootstrap));
    }

    #[test]
    fn node_outside_the_replicas_joins_through_the_initial_members() {
        let file = JoiningNode::new(&load("db-0", &[]), "n4", "127.0.0.4", &[]).unwrap().file;
        assert!(file.contains("seeds = \"db-0.db.shop:7400,db-1.db.shop:7400,db-2.db.shop:7400\""), "{file}");
    }

    #[test]
    fn each_mistake_gets_one_error() {
        for (flag, expected) in [
            ("cluster.dns_name=", "cluster.dns_name is missing"),
            ("cluster.dns_name=db:7400", "expected a DNS name without a port"),
            ("cluster.dns_name=127.0.0.1", "expected a DNS name without a port"),
            ("cluster.initial_members=,", "cluster.initial_members is missing"),
            ("cluster.initial_members=db-0,db-1.db", "contains \"db-1.db\"; expected a host name"),
            ("cluster.initial_members=db-0,1", "contains \"1\"; expected a host name"),
            ("cluster.initial_members=db-0,DB-0", "twice"),
            ("node.id=2", "node.id is \"2\""),
            ("cluster.bootstrap=true", "replaces cluster.bootstrap"),
            ("cluster.seeds=a:1", "replaces cluster.seeds"),
            ("listen.advertise_peer=a:1", "replaces listen.advertise_peer"),
            ("node.zone=a", "node.zone cannot be set"),
            ("listen.peer=127.0.0.1:0", "a fixed port"),
            ("storage.engine=memory", "needs a disk"),
        ] {
            let problems = load("db-0", &[flag]).check().unwrap_err().0;
            assert_matches!(&problems[..], [only] if only.contains(expected), "{flag}: {problems:?}");
        }
        assert!(load("", &[]).check().unwrap_err().to_string().contains("$HOSTNAME is not set"));
    }
}
