//! Validation of member and listen addresses, individually and against each other.

use super::keys::Sections;
use super::load::MemberEntry;
use std::collections::BTreeMap;
use std::net::IpAddr;

pub(super) fn check_members(members: &[MemberEntry], problems: &mut Vec<String>) {
    let mut names = BTreeMap::new();
    let mut ids = BTreeMap::new();
    let mut used_addresses: BTreeMap<(String, u16), String> = BTreeMap::new();
    for (at, member) in members.iter().enumerate() {
        let location = format!("[[member]] {}", at + 1);
        if member.id == 0 {
            problems.push(format!("{location}: member.id is missing; number the members starting at 1"));
        } else if let Some(before) = ids.insert(member.id, at + 1) {
            problems.push(format!("{location}: member.id {} is already used by [[member]] {before}", member.id));
        }
        if let Some(before) = names.insert(&member.name, at + 1).filter(|_| member.id != 0) {
            problems.push(format!("{location}: member.name {:?} is already used by [[member]] {before}", member.name));
        }
        check_name(&format!("{location}: member.name"), &member.name, problems);
        if let Some(other) = members.iter().find(|other| other.id != member.id && other.id.to_string() == member.name) {
            let (name, id) = (&member.name, other.id);
            problems.push(format!("{location}: member.name {name:?} conflicts with member.id {id} of another member"));
        }
        let addresses = [("peer", &member.peer), ("client", &member.client), ("admin", &member.admin)];
        for (key, address) in addresses.into_iter().filter(|(key, address)| *key != "admin" || !address.is_empty()) {
            let (host, port) = match reachable(address) {
                Ok(parts) => parts,
                Err(problem) => {
                    problems.push(format!("{location}: member.{key} is {address:?}; {problem}"));
                    continue;
                }
            };
            let here = format!("member.{key} of [[member]] {}", at + 1);
            if let Some(before) = used_addresses.insert((host.to_ascii_lowercase(), port), here) {
                problems.push(format!("{location}: member.{key} is {address:?}, which is already used as {before}"));
            }
        }
    }
}

fn check_name(key: &str, name: &str, problems: &mut Vec<String>) {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_' || c == '.';
    if name.len() > 64 || !name.chars().all(is_allowed) {
        problems.push(format!("{key} {name:?} is invalid; use at most 64 letters, digits, '-', '_' or '.'"));
    }
}

/// Splits an address that other machines are to connect to, or says why they cannot.
fn reachable(address: &str) -> Result<(String, u16), &'static str> {
    match split_address(address) {
        None => Err("expected the host:port at which this member is reachable"),
        Some((_, 0)) => Err("other machines cannot connect to port 0"),
        Some((host, _)) if is_unspecified(&host) || host.contains(char::is_whitespace) => {
            Err("other machines cannot connect to that host")
        }
        Some(parts) => Ok(parts),
    }
}

/// Returns the name, the listen address and the `advertise_` key of the peer, client and admin ports.
fn ports(Sections { listen, .. }: &Sections) -> [(&'static str, &str, &str); 3] {
    [
        ("peer", &listen.peer, &listen.advertise_peer),
        ("client", &listen.client, &listen.advertise_client),
        ("admin", &listen.admin, &listen.advertise_admin),
    ]
}

/// Returns the peer, client and admin addresses that a node without a `[[member]]` entry advertises.
pub(super) fn advertised(sections: &Sections) -> [String; 3] {
    let listen = &sections.listen;
    let peer = if listen.advertise_peer.is_empty() { &listen.peer } else { &listen.advertise_peer };
    let peer_host = peer.rsplit_once(':').map(|(host, _)| host);
    ports(sections).map(|(_, listening, configured)| match (split_address(listening), peer_host) {
        _ if !configured.is_empty() => configured.to_owned(),
        (Some((host, port)), Some(peer_host)) if is_unspecified(&host) => format!("{peer_host}:{port}"),
        _ => listening.to_owned(),
    })
}

/// Checks the `listen.advertise_` keys that are set.
pub(super) fn check_advertise_keys(sections: &Sections, has_members: bool, problems: &mut Vec<String>) {
    for (port, _, address) in ports(sections).into_iter().filter(|(.., address)| !address.is_empty()) {
        if has_members {
            problems.push(format!("listen.advertise_{port} conflicts with the [[member]] list; set {port} there"));
        } else if let Err(problem) = reachable(address) {
            problems.push(format!("listen.advertise_{port} is {address:?}; {problem}"));
        }
    }
}

/// Checks the name and the addresses with which a node asks to join.
pub(super) fn check_joining_node(sections: &Sections, problems: &mut Vec<String>) {
    check_name("node.id", &sections.node.id, problems);
    let mut unset =
        ports(sections).into_iter().zip(advertised(sections)).take(2).filter(|((.., key), _)| key.is_empty());
    // The client address may depend on the peer address, so report only the first problem.
    problems.extend(unset.find_map(|((port, listening, _), address)| {
        let problem = reachable(&address).err()?;
        Some(format!(
            "listen.{port} is {listening:?}; {problem}. Set listen.advertise_{port} to an address that they can use"
        ))
    }));
}

/// Checks that no two of this node's listeners use the same port.
pub(super) fn check_listeners(sections: &Sections, problems: &mut Vec<String>) {
    let listen = &sections.listen;
    let mut addresses = vec![("listen.client", &listen.client), ("listen.peer", &listen.peer)];
    if sections.admin.enabled {
        addresses.push(("listen.admin", &listen.admin));
    }
    if !listen.grpc.is_empty() {
        addresses.push(("listen.grpc", &listen.grpc));
    }
    if !listen.cluster_client.is_empty() {
        addresses.push(("listen.cluster_client", &listen.cluster_client));
        if sections.redis.announce == "standalone" {
            problems.push(
                "listen.cluster_client is set, but redis.announce = \"standalone\" hides the cluster from its clients; \
                 remove one of the two"
                    .to_owned(),
            );
        }
    } else if listen.advertise_cluster_port != 0 {
        problems.push("listen.advertise_cluster_port is set, but listen.cluster_client is missing".to_owned());
    }
    for (at, (key, address)) in addresses.iter().enumerate() {
        let Some((host, port)) = split_address(address).filter(|(_, port)| *port != 0) else { continue };
        for (other_key, other) in &addresses[..at] {
            let Some((other_host, other_port)) = split_address(other) else { continue };
            let is_same = host == other_host || is_unspecified(&host) || is_unspecified(&other_host);
            if port == other_port && is_same {
                problems.push(format!(
                    "{key} is {address:?} and {other_key} is {other:?}; each listener needs its own port"
                ));
            }
        }
    }
}

/// Returns a warning for each listen port that differs from the advertised one. A difference is correct only behind a
/// proxy.
pub(super) fn check_advertised(me: &MemberEntry, sections: &Sections) -> Vec<String> {
    let listen = &sections.listen;
    let pairs = [("peer", &listen.peer, &me.peer), ("client", &listen.client, &me.client)];
    let port = |address: &str| split_address(address).map(|(_, port)| port);
    let differ = pairs.into_iter().filter(|(_, listening, advertised)| port(listening) != port(advertised));
    let name = &me.name;
    differ
        .map(|(key, listening, advertised)| {
            format!(
                "listen.{key} is {listening:?}, but {name} is advertised at {advertised:?}; this works only if a proxy \
                 forwards between the two"
            )
        })
        .collect()
}

/// Splits `host:port` or `[v6]:port` into host and port.
pub(super) fn split_address(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let bare = host.strip_circumfix('[', ']');
    // An unbracketed colon in the host means an IPv6 address, where the port would be ambiguous.
    if bare.is_none() && (host.contains(':') || host.is_empty()) {
        return None;
    }
    Some((bare.unwrap_or(host).to_owned(), port.parse().ok()?))
}

pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Returns whether `host` is a wildcard address, which can be listened on but not connected to.
pub(super) fn is_unspecified(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}
