//! Derives the configuration of a node that joins a cluster from that of a member.
//!
//! The new node keeps the member's settings, except for those that describe one node or the bootstrap.

use super::addresses::{is_unspecified, split_address};
use super::keys::{ClusterSection, ListenSection, NodeSection, Sections, TlsSection};
use super::load::{Config, MemberEntry, Origin, Problems};
use super::new::{NewCluster, PASSWORD_FILE, PORT_STEP, PORTS, SECRET_FILE, TOKEN_FILE, bracketed, listening_host};
use crate::join_request::default_rack;

/// The configuration of a node that joins a cluster, and the files that it refers to.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JoiningNode {
    /// The contents of the configuration file.
    pub file: String,
    /// The files to copy from the member.
    pub copies: Vec<CopiedFile>,
    /// Whether the file refers to `node-NAME.crt` and `node-NAME.key` in [`NewCluster::TLS_DIR`].
    pub needs_certificate: bool,
    /// Whether the member's file lists a member with this name, which the node would replace.
    pub is_replacement: bool,
}

/// A file that all members share.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CopiedFile {
    /// The member's file.
    pub source: String,
    /// The path of the copy, relative to the new configuration file.
    pub target: &'static str,
    /// Whether only its owner may read it.
    pub is_private: bool,
}

impl JoiningNode {
    /// Describes the node `name`, which the members reach at `host`. `flags` are `section.key=value` overrides.
    ///
    /// # Errors
    /// Returns the [`Problems`] that would keep the node from starting.
    pub fn new(member: &Config, name: &str, host: &str, flags: &[String]) -> Result<Self, Problems> {
        Self::one_of(member, &[name.to_owned()], 0, host, flags)
    }

    /// Describes the node at `index` of those that join together on `host`.
    fn one_of(member: &Config, names: &[String], index: usize, host: &str, flags: &[String]) -> Result<Self, Problems> {
        let name = names[index].as_str();
        let member = &member.expanded();
        let inherited = inherited_sections(member, names, name, host).print_changed_keys();
        let mut config = Config::load(Some(("the new file", &inherited)), [], flags)?;
        if names.len() > 1 {
            refuse_keys_of_one_node(&config)?;
            raise_ports(&mut config.sections.listen, index)?;
        }

        let listen = &mut config.sections.listen;
        if let Some((_, port)) = split_address(&listen.peer).filter(|(listening, _)| is_unspecified(listening))
            && listen.advertise_peer.is_empty()
        {
            listen.advertise_peer = format!("{}:{port}", bracketed(host));
        }
        // The node's certificate does not exist yet, so check everything but TLS and what it authenticates.
        let mut without_tls = config.clone();
        if !without_tls.sections.tls.cert_file.is_empty() {
            without_tls.sections.tls = TlsSection { mode: "off".to_owned(), ..TlsSection::default() };
            "optional".clone_into(&mut without_tls.sections.cluster.peer_auth);
        }
        without_tls.check()?;

        let copies = relocate_shared_files(&mut config.sections);
        let tls = &mut config.sections.tls;
        let needs_certificate = !tls.cert_file.is_empty();
        if needs_certificate {
            [tls.cert_file, tls.key_file] =
                ["crt", "key"].map(|extension| format!("{}/node-{name}.{extension}", NewCluster::TLS_DIR));
        }
        let file = format!(
            "# Configuration of {name}, which joins through cluster.seeds. Every start:\n\
             #   quorate serve --config {name}.toml\n\
             # Run `quorate serve --example-config` to see all keys.\n{}",
            config.sections.print_changed_keys()
        );
        let is_replacement = member.all_members().iter().any(|member| member.name == name);
        Ok(Self { file, copies, needs_certificate, is_replacement })
    }
}

/// Like [`JoiningNode::new`], for nodes that share a host. A port in `flags` is that of the first node.
///
/// # Errors
/// Returns the [`Problems`] that would keep one of the nodes from starting.
pub fn joining_nodes(
    member: &Config,
    names: &[String],
    host: &str,
    flags: &[String],
) -> Result<Vec<JoiningNode>, Problems> {
    (0..names.len()).map(|index| JoiningNode::one_of(member, names, index, host, flags)).collect()
}

fn refuse_keys_of_one_node(config: &Config) -> Result<(), Problems> {
    for (section, key) in [("node", "id"), ("node", "data_dir"), ("record", "node")] {
        if *config.origin(section, key) == Origin::Flag {
            let problem = format!("{section}.{key} must differ between the members of a host; set it in their files");
            return Err(Problems(vec![problem]));
        }
    }
    Ok(())
}

/// Turns the ports of a host's first new node into those of the node at `index`.
fn raise_ports(listen: &mut ListenSection, index: usize) -> Result<(), Problems> {
    let raised = |port: u16| match port {
        0 => Ok(0),
        _ => u16::try_from(usize::from(port) + index * usize::from(PORT_STEP)).map_err(|_| {
            Problems(vec![format!("port {port} is too high: each further member of the host adds {PORT_STEP} to it")])
        }),
    };

    listen.advertise_cluster_port = raised(listen.advertise_cluster_port)?;
    for address in [
        &mut listen.client,
        &mut listen.cluster_client,
        &mut listen.peer,
        &mut listen.admin,
        &mut listen.grpc,
        &mut listen.advertise_peer,
        &mut listen.advertise_client,
        &mut listen.advertise_admin,
    ] {
        if let Some((host, port)) = split_address(address) {
            *address = format!("{}:{}", bracketed(&host), raised(port)?);
        }
    }
    Ok(())
}

/// Returns the sections of `name`, with the ports of the first of the `names` that join together.
fn inherited_sections(member: &Config, names: &[String], name: &str, host: &str) -> Sections {
    let mut others = member.all_members();
    others.retain(|other| !names.contains(&other.name));
    let peers = others.into_iter().map(|other| other.peer).chain(member.seeds());
    let mut seeds: Vec<String> = Vec::new();
    for peer in peers {
        if !seeds.contains(&peer) {
            seeds.push(peer);
        }
    }

    // A single node takes a share of its host only in a cluster whose members do.
    let neighbours = seeds.iter().filter(|seed| split_address(seed).is_some_and(|(other, _)| other == host)).count();
    let is_shared = names.len() > 1 || member.sections.node.members_on_host > 1;
    let members_on_host = if is_shared { neighbours + names.len() } else { 1 };

    // Several nodes on one host use the same port offsets as in a new cluster.
    let offsets_from = |first: u16| (first..).step_by(usize::from(PORT_STEP));
    let is_taken = |offset: u16| seeds.contains(&format!("{}:{}", bracketed(host), PORTS[1] + offset));
    let offset =
        offsets_from(0).find(|first| !offsets_from(*first).take(names.len()).any(is_taken)).unwrap_or_default();
    let address = |port: u16| format!("{}:{}", listening_host(host), port + offset);
    let [client, peer, admin] = PORTS.map(address);
    let Sections { listen, cluster, .. } = &member.sections;
    let grpc = if listen.grpc.is_empty() { String::new() } else { address(PORTS[2] + 1) };
    let cluster_client = if listen.cluster_client.is_empty() { String::new() } else { address(PORTS[0] + 1) };
    let ClusterSection { partitions, rf, bootstrap, dns_name, initial_members, .. } = ClusterSection::default();
    let seeds = seeds.join(",");
    Sections {
        node: NodeSection {
            id: name.to_owned(),
            data_dir: format!("{name}.data"),
            members_on_host,
            ..failure_domains(member, name, host)
        },
        listen: ListenSection { client, cluster_client, peer, admin, grpc, ..ListenSection::default() },
        cluster: ClusterSection { seeds, partitions, rf, bootstrap, dns_name, initial_members, ..cluster.clone() },
        record: Sections::default().record,
        ..member.sections.clone()
    }
}

/// Returns a section with the failure domains of the known members on `host`. A new host is a rack of its own.
fn failure_domains(member: &Config, name: &str, host: &str) -> NodeSection {
    let mut neighbours = member.all_members();
    neighbours.retain(|other| split_address(&other.peer).is_some_and(|(other, _)| other == host));
    if neighbours.iter().any(|other| other.name == name) {
        neighbours.retain(|other| other.name == name);
    }

    let own = &member.sections.node;
    let has_joined = member.members.is_empty() && !member.seeds().is_empty();
    let domains_of = |other: &MemberEntry| {
        let [region, zone, rack] =
            if has_joined { [&own.region, &own.zone, &own.rack] } else { [&other.region, &other.zone, &other.rack] };
        [region.clone(), zone.clone(), if rack.is_empty() { default_rack(&other.name) } else { rack.clone() }]
    };
    let mut known: Vec<[String; 3]> = neighbours.iter().map(domains_of).collect();
    known.dedup();

    let [region, zone, rack] = match &known[..] {
        [] => [String::new(), String::new(), host.to_owned()],
        [shared] => shared.clone(),
        // The cluster does not treat this host as one domain. Sharing the rack of one member would only skew the load.
        _ => Default::default(),
    };
    NodeSection { region, zone, rack, ..NodeSection::default() }
}

/// Points the keys that name shared files at copies next to the new configuration file, and returns these.
fn relocate_shared_files(sections: &mut Sections) -> Vec<CopiedFile> {
    let Sections { auth, cluster, tls, .. } = sections;
    let files = [
        (&mut auth.password_file, PASSWORD_FILE, true),
        (&mut auth.admin_token_file, TOKEN_FILE, true),
        (&mut cluster.secret_file, SECRET_FILE, true),
        (&mut auth.users_file, NewCluster::USERS_FILE, true),
        (&mut tls.ca_file, "tls/ca.crt", false),
        (&mut tls.deny_file, NewCluster::DENY_FILE, false),
    ];
    let used = files.into_iter().filter(|(path, ..)| !path.is_empty());
    used.map(|(path, target, is_private)| CopiedFile {
        source: std::mem::replace(path, target.to_owned()),
        target,
        is_private,
    })
    .collect()
}
