//! The files that a cluster begins with: one a member, each complete and each with the reasons of its lines.

use super::addresses::is_loopback;
use super::load::{Config, KeyspaceEntry, Problems};
use super::print::{KEYSPACES, print_keyspace};
use std::fmt::Write;
use std::net::IpAddr;

/// Where the files look for what clients must know.
pub const PASSWORD_FILE: &str = "clients.password";
/// Where they look for what opens the status page to other machines.
pub const TOKEN_FILE: &str = "admin.token";
/// Where they look for what members share.
pub const SECRET_FILE: &str = "cluster.secret";

/// Ports of a member for clients, peers and health checks.
const PORTS: [u16; 3] = [6379, 7400, 7401];
/// A further member on the same host has ports that lie so much higher.
const PORT_STEP: u16 = 10;
/// Copies of each key, where there are so many members.
const COPIES: usize = 3;

/// A cluster that is about to be founded.
#[derive(Clone, Debug)]
pub struct NewCluster {
    name: String,
    members: Vec<Member>,
}

#[derive(Clone, Debug)]
struct Member {
    name: String,
    /// An address, or a name for one.
    host: String,
    ports: [u16; 3],
}

impl NewCluster {
    /// A cluster of these members, each with its name and the host where the others reach it.
    ///
    /// # Errors
    /// [`Problems`]: what no configuration may say, such as a name that stands there twice.
    pub fn new(name: &str, members: &[(String, String)]) -> Result<Self, Problems> {
        let mut placed: Vec<Member> = Vec::new();
        for (name, host) in members {
            let before = placed.iter().filter(|member| member.host == *host).count();
            let step = u16::try_from(before).unwrap_or(u16::MAX).saturating_mul(PORT_STEP);
            let ports = PORTS.map(|port| port.saturating_add(step));
            placed.push(Member { name: name.clone(), host: host.clone(), ports });
        }
        let cluster = Self { name: name.to_owned(), members: placed };
        cluster.check()?;
        Ok(cluster)
    }

    /// All rules that a node will hold its file to, but for those about files that are not written yet.
    fn check(&self) -> Result<(), Problems> {
        let Some(first) = self.members.first() else {
            return Err(Problems(vec!["a cluster needs members".to_owned()]));
        };
        let mut config = Config::load(Some((&first.name, &self.file(0))), [], &[])?;
        config.sections.listen = Default::default();
        config.sections.auth = Default::default();
        config.sections.cluster.secret_file = String::new();
        config.check().map(|_| ())
    }

    /// Whether other machines reach a member, so that all of them ask for secrets.
    pub fn needs_secrets(&self) -> bool {
        self.members.iter().any(|member| !is_loopback(&member.host))
    }

    /// How many members may fail, whichever they are, while every key can be read and written.
    pub fn failures_tolerated(&self) -> usize {
        (self.copies() - 1) / 2
    }

    fn copies(&self) -> usize {
        self.members.len().min(COPIES)
    }

    /// Name and host of each member.
    pub fn members(&self) -> impl Iterator<Item = (&str, &str)> {
        self.members.iter().map(|member| (member.name.as_str(), member.host.as_str()))
    }

    /// The file of the member at that place.
    pub fn file(&self, member: usize) -> String {
        let Member { name, host, ports: [client, peer, admin] } = &self.members[member];
        let listen = listening_host(host);
        let auth = if self.needs_secrets() {
            AUTH.replace("{password_file}", PASSWORD_FILE).replace("{token_file}", TOKEN_FILE)
        } else {
            String::new()
        };
        let secret = if self.needs_secrets() { SECRET.replace("{secret_file}", SECRET_FILE) } else { String::new() };
        let mut text = BEGINNING.to_owned();
        for (place, value) in [
            ("{id}", format!("{name:?}")),
            ("{me}", name.clone()),
            ("{client}", format!("{listen}:{client}")),
            ("{peer}", format!("{listen}:{peer}")),
            ("{admin}", format!("{listen}:{admin}")),
            ("{auth}", auth),
            ("{secret}", secret),
            ("{rf}", self.copies().to_string()),
            ("{cluster}", format!("{:?}", self.name)),
        ] {
            text = text.replace(place, &value);
        }
        for (number, Member { name, host, ports: [client, peer, admin] }) in (1..).zip(&self.members) {
            let host = bracketed(host);
            write!(
                text,
                "\n[[member]]\nid = {number}\nname = {name:?}\npeer = \"{host}:{peer}\"\nclient = \"{host}:{client}\"\n\
                 admin = \"{host}:{admin}\"\n"
            )
            .expect("a String takes all that is written to it");
        }
        text += KEYSPACES;
        text += "\n";
        KeyspaceEntry::defaults().iter().for_each(|keyspace| print_keyspace(&mut text, keyspace));
        text
    }
}

const BEGINNING: &str = r#"# What {me} runs on. `quorate serve --example-config` explains every further key.
#
# The first start founds the cluster and waits until every member has been there once:
#   quorate serve --config {me}.toml --set cluster.bootstrap=true
# Every later start:
#   quorate serve --config {me}.toml

[node]
# Which [[member]] this is. Only [node] and [listen] differ between the files of a cluster.
id = {id}
# Everything durable lies here; a relative path begins at the folder of this file. A member that loses it stays out.
data_dir = "{me}.data"

[listen]
# For clients that speak the Redis protocol.
client = "{client}"
# For the other members. They do not prove who they are: let nobody else reach this port.
peer = "{peer}"
# For health checks, metrics and the status page, http://{admin}/ui/.
admin = "{admin}"
{auth}
[cluster]
# Members of clusters with different names never talk to each other.
name = {cluster}
{secret}# Into how many parts the keys are cut, and how many members keep a copy of each. Neither can be changed later, nor can
# keyspaces.
partitions = 256
rf = {rf}

# Who founds the cluster, and where the others, clients and tools reach each. This list stays as it is: members come and go by
# quorate cluster add and remove.
"#;

const AUTH: &str = r#"
[auth]
# What clients must know, since they come from other machines; the same for all members. Only the owner may read it.
password_file = "{password_file}"
# What a browser or a tool on another machine must present to see the status page.
admin_token_file = "{token_file}"
"#;

const SECRET: &str = r#"# Seals what clients pass back as CTX; the same for all members.
secret_file = "{secret_file}"
"#;

/// Where a node listens that others reach at `host`. What a name means on the machine itself is often its loopback
/// address, so there every address is listened on.
fn listening_host(host: &str) -> String {
    if host.parse::<IpAddr>().is_ok() || is_loopback(host) { bracketed(host) } else { "0.0.0.0".to_owned() }
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(members: &[(&str, &str)]) -> Result<NewCluster, Problems> {
        let owned: Vec<_> = members.iter().map(|(name, host)| ((*name).to_owned(), (*host).to_owned())).collect();
        NewCluster::new("prod", &owned)
    }

    #[test]
    fn every_file_founds_the_same_cluster() {
        let cluster = cluster(&[("n1", "127.0.0.1"), ("n2", "127.0.0.1"), ("third", "::1")]).unwrap();
        let settings: Vec<_> = (0..3)
            .map(|at| Config::load(Some(("q.toml", &cluster.file(at))), [], &[]).unwrap().check().unwrap())
            .collect();
        assert!(settings.windows(2).all(|pair| pair[0].founding == pair[1].founding));
        assert_eq!(settings[2].name, "third");
        assert_eq!(settings[2].sections.listen.client, "[::1]:6379");
        assert_eq!(settings[1].sections.listen.peer, "127.0.0.1:7410", "a second member of a host has its own ports");
        assert!(settings.iter().all(|settings| settings.warnings.is_empty()), "{:?}", settings[0].warnings);
        assert!(!cluster.needs_secrets() && !cluster.file(0).contains("password"));
        assert_eq!(cluster.failures_tolerated(), 1);
    }

    #[test]
    fn members_on_other_machines_ask_for_secrets() {
        let cluster = cluster(&[("a", "10.0.0.1"), ("b", "db2.example.com")]).unwrap();
        assert!(cluster.needs_secrets());
        assert!(cluster.file(0).contains("client = \"10.0.0.1:6379\"") && cluster.file(0).contains(PASSWORD_FILE));
        assert!(cluster.file(1).contains("client = \"0.0.0.0:6379\""), "a name may mean loopback at home");
        assert_eq!(cluster.failures_tolerated(), 0);
    }

    #[test]
    fn what_cannot_be_is_refused_before_anything_is_written() {
        for (members, expected) in [
            (&[("n1", "10.0.0.1"), ("n1", "10.0.0.2")][..], "is that of [[member]] 1"),
            (&[("n 1", "10.0.0.1")], "has letters, digits"),
            (&[("n1", "0.0.0.0")], "nobody can reach that host"),
            (&[], "a cluster needs members"),
        ] {
            let problems = cluster(members).unwrap_err().to_string();
            assert!(problems.contains(expected), "{problems}");
        }
    }
}
