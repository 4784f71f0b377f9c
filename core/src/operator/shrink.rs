//! The replica counts that a cluster must adopt before members can leave it.

use crate::cluster::{Amendment, ClusterState};
use crate::types::id::NodeId;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Returns an amendment for each group whose replicas would not fit on the members that stay without `leaving`. Drained
/// members that stay are put back into use first. Returns no amendment if no member would stay.
pub(super) fn amendments(state: &ClusterState, leaving: &[NodeId]) -> Vec<Amendment> {
    let staying = || state.members().filter(|member| !leaving.contains(&member.id) && !state.is_leaving(member.id));
    let at_most = |replicas: u8, members: usize| replicas.min(u8::try_from(members).unwrap_or(u8::MAX));
    let lowered = state.groups().filter_map(|(group, _)| {
        let keyspace = state.keyspaces_of(group).last()?;
        let mut regions = keyspace.regions.clone();
        regions.retain(|region, replicas| {
            *replicas = at_most(*replicas, staying().filter(|member| member.region == *region).count());
            *replicas > 0
        });
        let n = if regions.is_empty() { at_most(keyspace.n, staying().count()) } else { regions.values().sum() };
        let is_needed = n > 0 && (n, &regions) != (keyspace.n, &keyspace.regions);
        is_needed.then(|| Amendment::SetReplicas { prefix: keyspace.prefix.clone(), n, regions })
    });
    let drained = staying().filter(|member| state.weight(member.id) == 0);
    let restored = drained.map(|member| Amendment::SetWeight { node: member.id, weight: ClusterState::DEFAULT_WEIGHT });
    restored.chain(lowered).collect()
}

/// Returns the command lines that apply [`amendments`].
pub(super) fn command_lines(
    state: &ClusterState,
    amendments: &[Amendment],
    name_of: impl Fn(NodeId) -> String,
) -> String {
    const COMMAND: &str = "quorate cluster keyspace replicas";
    let (mut lines, mut targets) = (Vec::new(), Vec::new());
    for amendment in amendments {
        if let Amendment::SetWeight { node, weight } = amendment {
            lines.push(format!("quorate cluster weight {} {weight}", name_of(*node)));
        }
        let Amendment::SetReplicas { prefix, n, regions } = amendment else { continue };
        let regions: Vec<String> = regions.iter().map(|(region, count)| format!("{region}={count}")).collect();
        let flags = if regions.is_empty() { format!("--n {n}") } else { format!("--regions {}", regions.join(",")) };
        targets.push((prefix, flags));
    }
    match targets.first() {
        Some((_, first)) if targets.len() == state.groups().count() && targets.iter().all(|it| it.1 == *first) => {
            lines.push(format!("{COMMAND} --all {first}"));
        }
        Some(_) | None => {
            lines.extend(targets.iter().map(|(prefix, flags)| format!("{COMMAND} '{}' {flags}", prefix.escape_ascii())))
        }
    }
    lines.join("; ")
}
