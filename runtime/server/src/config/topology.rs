//! The part of a configuration that decides how a cluster behaves: its members, keyspaces and timeouts.
//!
//! It is derived without reading any other file or resolving any address, so that the simulator can run the
//! configuration of a node on another machine.

use super::addresses;
use super::load::{Config, MemberEntry, Problems};
use super::regional::are_several;
use quorate_core::types::config::{BootstrapConfig, Config as NodeConfig};

/// A cluster as it is bootstrapped.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The members and keyspaces.
    pub bootstrap: BootstrapConfig,
    /// The entries of those members.
    pub members: Vec<MemberEntry>,
    /// The timeouts and limits.
    pub node: NodeConfig,
}

/// Returns the cluster that a configuration describes.
///
/// # Errors
/// Returns [`Problems`] with every violated constraint on the keys that it uses.
pub fn topology(config: &Config) -> Result<Topology, Problems> {
    let mut config = config.clone();
    if let Some(first) = config.sections.cluster.initial_members.split(',').next().filter(|name| !name.is_empty()) {
        config.sections.node.id = first.trim().to_owned();
    }
    let mut config = config.expanded();
    if !config.seeds().is_empty() {
        let problem = "this node joins through cluster.seeds, so its file does not describe the cluster; use a file that \
             lists the members";
        return Err(Problems(vec![problem.to_owned()]));
    }
    let (members, mut problems) = (config.all_members(), Vec::new());
    config.sections.check(&mut problems);
    addresses::check_members(&config.members, &mut problems);
    if !problems.is_empty() {
        return Err(Problems(problems));
    }
    config.sections.apply_regional_defaults(are_several(members.iter().map(|member| member.region.as_str())));
    let bootstrap = config.bootstrap_config(&members).map_err(Problems)?;
    Ok(Topology { bootstrap, members, node: config.node_config().map_err(|problem| Problems(vec![problem]))? })
}
