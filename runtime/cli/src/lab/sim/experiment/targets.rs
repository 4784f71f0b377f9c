//! Resolves the target of an event, such as `zone=a`, to its nodes.

use std::collections::BTreeSet;

use quorate_core::types::id::NodeId;

use crate::lab::sim::own_cluster::ClusterModel;

/// Parses `KIND=NAME`. A zone or a rack whose name is not unique needs the domains around it, as in `zone=eu/a`.
pub(super) fn parse(text: &str, cluster: &ClusterModel) -> Result<Vec<NodeId>, String> {
    let invalid = || format!("'{text}' is not a target; expected region=, zone=, rack=, host= or node=, and a name");
    let (kind, wanted) = text.split_once('=').ok_or_else(invalid)?;

    let layout = &cluster.deployment.layout;
    let mut paths: Vec<Vec<&str>> = Vec::new();
    for (member, host) in layout.members.iter().zip(&cluster.hosts) {
        let region = &layout.regions[member.region as usize];
        paths.push(match kind {
            "region" => vec![region],
            "zone" => vec![region, &member.zone],
            "rack" => vec![region, &member.zone, &member.rack],
            "host" => vec![host],
            "node" => vec![&member.name],
            _ => return Err(invalid()),
        });
    }

    let is_wanted = |path: &[&str]| (0..path.len()).any(|from| path[from..].join("/") == wanted);
    let matching = distinct_names(paths.iter().filter(|path| is_wanted(path)));
    match matching.len() {
        0 => Err(format!("no {kind} is named '{wanted}'; there are {}", distinct_names(paths.iter()).join(", "))),
        1 => Ok((1..).zip(&paths).filter(|(_, path)| is_wanted(path)).map(|(id, _)| NodeId(id)).collect()),
        _ => Err(format!("several {kind}s are named '{wanted}'; choose one of {}", matching.join(", "))),
    }
}

fn distinct_names<'a>(paths: impl Iterator<Item = &'a Vec<&'a str>>) -> Vec<String> {
    paths.map(|path| path.join("/")).collect::<BTreeSet<_>>().into_iter().collect()
}
