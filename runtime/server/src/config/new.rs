//! Generates the configuration files for a new cluster: one complete, commented file per member.

use super::addresses::is_loopback;
use super::load::{Config, KeyspaceEntry, Problems};
use super::print::{KEYSPACES, print_keyspace};
use quorate_core::cluster::REPLICAS_DEFAULT;
use quorate_core::cluster::placement::SLOTS;
use quorate_core::types::keyspace::Mode;
use std::fmt::Write;
use std::net::IpAddr;

/// Name of the client password file that the generated files refer to.
pub const PASSWORD_FILE: &str = "clients.password";
/// Name of the file with the token that gives other machines access to the status page.
pub const TOKEN_FILE: &str = "admin.token";
/// Name of the file with the secret shared by all members.
pub const SECRET_FILE: &str = "cluster.secret";

/// Default client, peer and admin ports.
pub(super) const PORTS: [u16; 3] = [6379, 7400, 7401];
/// Port offset for each additional member on the same host.
pub(super) const PORT_STEP: u16 = 10;
/// With this many partitions per node, one partition more or less changes a node's share by a few percent.
const PARTITIONS_PER_NODE: usize = 16;
const PARTITIONS_MIN: usize = 256;

/// The description of a cluster that has not been bootstrapped yet.
#[derive(Clone, Debug)]
pub struct NewCluster {
    name: String,
    members: Vec<Member>,
    planned_nodes: usize,
    uses_tls: bool,
    default_mode: Mode,
    allows_non_atomic_multi: bool,
}

#[derive(Clone, Debug)]
struct Member {
    name: String,
    /// An IP address or a host name.
    host: String,
    ports: [u16; 3],
}

impl NewCluster {
    /// Name of the users file of a cluster with TLS.
    pub const USERS_FILE: &str = "users.toml";
    /// Name of the directory with `ca.crt`, and with `node-NAME.crt` and `node-NAME.key` for each member.
    pub const TLS_DIR: &str = "tls";
    /// Path of the deny list of a cluster with TLS.
    pub const DENY_FILE: &str = "tls/deny.txt";

    /// Describes a cluster of `members`, each given as its name and the host at which the others reach it. It uses
    /// TLS if any host is not a loopback address.
    ///
    /// # Errors
    /// Returns [`Problems`] if the configuration would be invalid, for example because of a duplicate name.
    pub fn new(name: &str, members: &[(String, String)]) -> Result<Self, Problems> {
        let mut placed: Vec<Member> = Vec::new();
        for (name, host) in members {
            let before = placed.iter().filter(|member| member.host == *host).count();
            let step = u16::try_from(before).unwrap_or(u16::MAX).saturating_mul(PORT_STEP);
            let ports = PORTS.map(|port| port.saturating_add(step));
            placed.push(Member { name: name.clone(), host: host.clone(), ports });
        }
        let mut cluster = Self {
            name: name.to_owned(),
            members: placed,
            planned_nodes: 0,
            uses_tls: false,
            default_mode: Mode::Lww,
            allows_non_atomic_multi: false,
        };
        cluster.uses_tls = cluster.is_beyond_loopback();
        cluster.check()?;
        Ok(cluster)
    }

    /// Makes the members require TLS on all ports. Their files then also refer to certificates and a users file.
    #[must_use]
    pub fn with_tls(self) -> Self {
        Self { uses_tls: true, ..self }
    }

    /// Makes the members use no TLS, even between machines.
    #[must_use]
    pub fn with_plaintext(self) -> Self {
        Self { uses_tls: false, ..self }
    }

    /// Returns whether the members require TLS.
    pub fn uses_tls(&self) -> bool {
        self.uses_tls
    }

    /// Sets the mode of the keys that have none of the other keyspaces' prefixes.
    #[must_use]
    pub fn with_default_mode(self, default_mode: Mode) -> Self {
        Self { default_mode, ..self }
    }

    /// Sets `redis.non_atomic_multi`.
    #[must_use]
    pub fn with_non_atomic_multi(self) -> Self {
        Self { allows_non_atomic_multi: true, ..self }
    }

    /// Sets the number of nodes that the cluster may grow to, which determines its number of partitions.
    #[must_use]
    pub fn with_planned_nodes(self, planned_nodes: usize) -> Self {
        Self { planned_nodes, ..self }
    }

    fn partitions(&self) -> usize {
        let wanted = self.planned_nodes.max(self.members.len()).saturating_mul(PARTITIONS_PER_NODE);
        wanted.clamp(PARTITIONS_MIN, SLOTS.into()).next_power_of_two()
    }

    /// Runs the validation that a node runs at startup, except for the checks on files that have not been written yet.
    fn check(&self) -> Result<(), Problems> {
        let Some(first) = self.members.first() else {
            return Err(Problems(vec!["a cluster needs at least one member".to_owned()]));
        };
        let mut config = Config::load(Some((&first.name, &self.file(0))), [], &[])?;
        config.sections.listen = Default::default();
        config.sections.tls = Default::default();
        config.sections.auth = Default::default();
        config.sections.cluster.secret_file = String::new();
        config.check().map(|_| ())
    }

    /// Returns whether any member is reachable from other machines.
    pub fn is_beyond_loopback(&self) -> bool {
        self.members.iter().any(|member| !is_loopback(&member.host))
    }

    /// Returns whether the members require a password and an admin token: with TLS, or beyond loopback.
    pub fn needs_logins(&self) -> bool {
        self.uses_tls || self.is_beyond_loopback()
    }

    /// Returns how many arbitrary members may fail while every key stays readable and writable.
    pub fn failures_tolerated(&self) -> usize {
        (self.replication_factor() - 1) / 2
    }

    fn replication_factor(&self) -> usize {
        self.members.len().min(REPLICAS_DEFAULT.into())
    }

    /// A count in the file would stay when the cluster grows, and it cannot exceed the number of members.
    fn replicas_entry(&self) -> String {
        if self.members.len() < usize::from(REPLICAS_DEFAULT) {
            format!("# Without rf, every member has a replica until the cluster has grown to {REPLICAS_DEFAULT}.")
        } else {
            format!("rf = {REPLICAS_DEFAULT}")
        }
    }

    /// Returns the number of members on `host`, if it has several. The members of a cluster on one loopback address
    /// stand for machines, and so share nothing.
    fn members_sharing(&self, host: &str) -> Option<usize> {
        let count = self.members.iter().filter(|member| member.host == host).count();
        let is_local_cluster = count == self.members.len() && is_loopback(host);
        (count > 1 && !is_local_cluster).then_some(count)
    }

    /// Returns the lines that make the members of a host one failure domain. A member is its own rack by default.
    fn rack_entry(&self, host: &str) -> String {
        let entry = |_| format!("# The members of this host fail together.\nrack = {host:?}\n");
        self.members_sharing(host).map_or_default(entry)
    }

    fn share_entry(&self, host: &str) -> String {
        let entry = |count| {
            format!("# The members of this host divide its memory and read threads.\nmembers_on_host = {count}\n")
        };
        self.members_sharing(host).map_or_default(entry)
    }

    /// Returns the name and host of each member.
    pub fn members(&self) -> impl Iterator<Item = (&str, &str)> {
        self.members.iter().map(|member| (member.name.as_str(), member.host.as_str()))
    }

    /// Returns the advertised admin address of the member at index `member`.
    pub fn admin_address(&self, member: usize) -> String {
        let Member { host, ports: [_, _, admin], .. } = &self.members[member];
        format!("{}:{admin}", bracketed(host))
    }

    /// Returns the configuration file for the member at index `member`.
    pub fn file(&self, member: usize) -> String {
        let Member { name, host, ports: [client, peer, admin] } = &self.members[member];
        let listen = listening_host(host);
        let mut auth = if self.needs_logins() {
            AUTH_TEMPLATE.replace("{password_file}", PASSWORD_FILE).replace("{token_file}", TOKEN_FILE)
        } else {
            String::new()
        };
        if self.uses_tls {
            auth += &TLS_TEMPLATE
                .replace("{users_file}", Self::USERS_FILE)
                .replace("{deny_file}", Self::DENY_FILE)
                .replace("{dir}", Self::TLS_DIR)
                .replace("{me}", name);
        } else if self.is_beyond_loopback() {
            auth += PLAINTEXT_TEMPLATE;
        }
        let peer_authentication = if self.uses_tls {
            "Both sides present a node certificate."
        } else {
            "They prove the cluster secret, but are not encrypted."
        };
        let mut text = HEADER_TEMPLATE.to_owned();
        for (placeholder, value) in [
            ("{id}", format!("{name:?}")),
            ("{me}", name.clone()),
            ("{share}", self.share_entry(host)),
            ("{client}", format!("{listen}:{client}")),
            ("{cluster_client}", format!("{listen}:{}", client.saturating_add(1))),
            ("{peer}", format!("{listen}:{peer}")),
            ("{admin}", format!("{listen}:{admin}")),
            ("{grpc}", format!("{listen}:{}", admin.saturating_add(1))),
            ("{scheme}", if self.uses_tls { "https" } else { "http" }.to_owned()),
            ("{peer_authentication}", peer_authentication.to_owned()),
            ("{auth}", auth),
            ("{redis}", if self.allows_non_atomic_multi { NON_ATOMIC_MULTI_TEMPLATE } else { "" }.to_owned()),
            ("{secret_file}", SECRET_FILE.to_owned()),
            ("{partitions}", self.partitions().to_string()),
            ("{rf}", self.replicas_entry()),
            ("{cluster}", format!("{:?}", self.name)),
        ] {
            text = text.replace(placeholder, &value);
        }
        for (number, Member { name, host, ports: [client, peer, admin] }) in (1..).zip(&self.members) {
            let rack = self.rack_entry(host);
            let host = bracketed(host);
            write!(
                text,
                "\n\
                 [[member]]\n\
                 id = {number}\n\
                 name = {name:?}\n\
                 peer = \"{host}:{peer}\"\n\
                 client = \"{host}:{client}\"\n\
                 admin = \"{host}:{admin}\"\n{rack}"
            )
            .expect("writing to a String cannot fail");
        }
        text += KEYSPACES;
        text += "\n";
        for mut keyspace in KeyspaceEntry::defaults() {
            if keyspace.prefix.is_empty() {
                self.default_mode.rules().name.clone_into(&mut keyspace.mode);
            }
            print_keyspace(&mut text, &keyspace);
        }
        text
    }
}

const HEADER_TEMPLATE: &str = r#"# Configuration of {me}. Run `quorate serve --example-config` to see all other keys.
#
# The first start bootstraps the cluster and waits until every member has connected once:
#   quorate serve --config {me}.toml --set cluster.bootstrap=true
# Every later start:
#   quorate serve --config {me}.toml

[node]
# This node's [[member]] entry. Only [node], [listen] and its own certificate differ between the members.
id = {id}
# Holds all durable state; a relative path is relative to this file. A member that loses this directory is fenced.
data_dir = "{me}.data"
{share}
[listen]
# Client connections (Redis protocol).
client = "{client}"
# Redis cluster clients, which list each node's share of the keys. They find this port by themselves.
cluster_client = "{cluster_client}"
# Connections from other members. {peer_authentication}
peer = "{peer}"
# Health checks, metrics and the status page, {scheme}://{admin}/ui/.
admin = "{admin}"
# gRPC clients; off unless set.
# grpc = "{grpc}"
{auth}{redis}
[cluster]
# Nodes with different cluster names never communicate.
name = {cluster}
# Authenticates peers without TLS, and the CTX tokens that clients pass back. Same on all members.
secret_file = "{secret_file}"
# Number of partitions, and initial number of replicas of each. The partitions cannot be changed later:
# allow 16 or more for each node that the cluster may grow to.
partitions = {partitions}
{rf}

# The initial members and their advertised addresses. Do not edit this list: change the membership with
# quorate cluster add and quorate cluster remove.
"#;

const AUTH_TEMPLATE: &str = r#"
[auth]
# Password for clients (the user `default`). Same on all members; readable only by its owner.
password_file = "{password_file}"
# Token that a browser or tool of another machine or account must present to see the status page.
admin_token_file = "{token_file}"
"#;

const NON_ATOMIC_MULTI_TEMPLATE: &str = "
[redis]
# MULTI may span several keys. Its commands then run in order, but not atomically.
non_atomic_multi = true
";

/// Continues `[auth]`.
const TLS_TEMPLATE: &str = r#"# Users and their rights. Same on all members; readable only by its owner.
users_file = "{users_file}"

[tls]
# All ports require TLS. The node loads changes to these files within seconds.
cert_file = "{dir}/node-{me}.crt"
key_file = "{dir}/node-{me}.key"
# The CAs that sign the certificates of members and users.
ca_file = "{dir}/ca.crt"
# Revoked certificates. Same on all members.
deny_file = "{deny_file}"
"#;

const PLAINTEXT_TEMPLATE: &str = r#"
[tls]
# Passwords and data cross the network unencrypted.
mode = "off"
"#;

/// Returns the address to listen on for a node advertised at `host`. A host name often resolves to loopback on the
/// machine itself, so for names this is the wildcard address.
pub(super) fn listening_host(host: &str) -> String {
    if host.parse::<IpAddr>().is_ok() || is_loopback(host) { bracketed(host) } else { "0.0.0.0".to_owned() }
}

pub(super) fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::JoiningNode;
    use quorate_core::cluster::{ClusterState, critical_domains};

    fn cluster(members: &[(&str, &str)]) -> Result<NewCluster, Problems> {
        let owned: Vec<_> = members.iter().map(|(name, host)| ((*name).to_owned(), (*host).to_owned())).collect();
        NewCluster::new("prod", &owned)
    }

    #[test]
    fn all_files_describe_the_same_cluster() {
        let cluster = cluster(&[("n1", "127.0.0.1"), ("n2", "127.0.0.1"), ("third", "::1")]).unwrap();
        let settings: Vec<_> = (0..3).map(|at| load(&cluster.file(at)).check().unwrap()).collect();
        assert!(settings.array_windows().all(|[a, b]| a.bootstrap == b.bootstrap));
        assert_eq!(settings[2].name, "third");
        assert_eq!(settings[2].sections.listen.client, "[::1]:6379");
        assert_eq!(
            settings[1].sections.listen.peer, "127.0.0.1:7410",
            "a second member on the same host gets its own ports"
        );
        assert!(settings.iter().all(|settings| settings.warnings.is_empty()), "{:?}", settings[0].warnings);
        assert!(!cluster.needs_logins() && !cluster.file(0).contains("password"));
        assert_eq!(cluster.failures_tolerated(), 1);
    }

    /// Leaves out the secret, whose file does not exist.
    fn load(file: &str) -> Config {
        Config::load(Some(("q.toml", file)), [], &["cluster.secret_file=".to_owned()]).unwrap()
    }

    #[test]
    fn replicas_and_voters_spread_over_hosts() {
        let members: Vec<_> = (0..9).map(|at| (format!("n{at}"), format!("127.0.0.{}", 1 + at / 3))).collect();
        let file = NewCluster::new("prod", &members).unwrap().file(0);
        let state = ClusterState::bootstrapped(load(&file).check().unwrap().bootstrap);
        let hosts = state.members().zip(&members).map(|(member, (_, host))| (member.id, host.as_str())).collect();
        assert_eq!(critical_domains(&state, |_| true, &hosts, 2), []);
    }

    #[test]
    fn joining_node_gets_the_rack_of_its_host() {
        let rack = |members: &[(&str, &str)], host| {
            let member = load(&cluster(members).unwrap().file(0));
            load(&JoiningNode::new(&member, "new", host, &[]).unwrap().file).sections.node.rack
        };
        let members = [("a", "127.0.0.1"), ("b", "127.0.0.1"), ("c", "::1")];
        assert_eq!(rack(&members, "127.0.0.1"), "127.0.0.1");
        assert_eq!(rack(&members, "::1"), "rack of c");
        assert_eq!(rack(&members, "127.0.0.9"), "127.0.0.9");
        assert_eq!(rack(&members[..2], "127.0.0.1"), "");
    }

    #[test]
    fn remote_members_require_logins_and_tls() {
        let cluster = cluster(&[("a", "10.0.0.1"), ("b", "db2.example.com")]).unwrap();
        assert!(cluster.needs_logins() && cluster.uses_tls());
        assert!(cluster.file(0).contains("client = \"10.0.0.1:6379\"") && cluster.file(0).contains(PASSWORD_FILE));
        assert!(
            cluster.file(1).contains("client = \"0.0.0.0:6379\""),
            "a host name may resolve to loopback on its own machine"
        );
        assert_eq!(cluster.failures_tolerated(), 0);
    }

    #[test]
    fn invalid_members_are_rejected_before_files_are_written() {
        for (members, expected) in [
            (&[("n1", "10.0.0.1"), ("n1", "10.0.0.2")][..], "is already used by [[member]] 1"),
            (&[("n 1", "10.0.0.1")], "is invalid; use at most 64 letters"),
            (&[("n1", "0.0.0.0")], "cannot connect to that host"),
            (&[], "a cluster needs at least one member"),
        ] {
            let problems = cluster(members).unwrap_err().to_string();
            assert!(problems.contains(expected), "{problems}");
        }
    }
}
