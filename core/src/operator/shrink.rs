//! The layout that a cluster must adopt before members can leave it.

use super::refusal::Refusal;
use crate::cluster::{Amendment, ChangeError, ClusterState};
use crate::types::config::Member;
use crate::types::id::NodeId;
use crate::types::keyspace::Keyspace;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Returns the amendments after which all replicas fit on the members that stay without `leaving`: cancels a pending
/// keyspace that is too large, puts drained members back into use, and lowers replica counts. Returns none if no member
/// would stay.
pub(super) fn amendments(state: &ClusterState, leaving: &[NodeId]) -> Vec<Amendment> {
    let staying: Vec<&Member> =
        state.members().filter(|member| !leaving.contains(&member.id) && !state.is_leaving(member.id)).collect();
    let pending = state.reservation().map(|reservation| reservation.keyspace());
    let too_large = pending.filter(|keyspace| lowered(keyspace, &staying).is_some());
    let cancelled = too_large.map(|keyspace| Amendment::CancelKeyspace { prefix: keyspace.prefix.clone() });
    let drained = staying.iter().filter(|member| state.weight(member.id) == 0);
    let restored = drained.map(|member| Amendment::SetWeight { node: member.id, weight: ClusterState::DEFAULT_WEIGHT });
    let resized = state.groups().filter_map(|(group, _)| lowered(state.keyspaces_of(group).last()?, &staying));
    cancelled.into_iter().chain(restored).chain(resized).collect()
}

/// Explains why the members in `leaving` cannot be removed, with the commands that would allow it.
pub(super) fn refusal(
    state: &ClusterState,
    leaving: &[NodeId],
    error: ChangeError,
    name_of: impl Fn(NodeId) -> String,
) -> Refusal {
    let lowered = amendments(state, leaving);
    match error {
        ChangeError::TooFewMembers if !lowered.is_empty() => {
            Refusal::TooFewMembers(command_lines(state, &lowered, name_of))
        }
        error => Refusal::Change(error),
    }
}

/// Returns the command lines that apply [`amendments`].
pub(super) fn command_lines(
    state: &ClusterState,
    amendments: &[Amendment],
    name_of: impl Fn(NodeId) -> String,
) -> String {
    let (mut lines, mut resized) = (Vec::new(), Vec::new());
    for amendment in amendments {
        match amendment {
            Amendment::CancelKeyspace { prefix } => lines.push(format!("keyspace cancel {}", shell_word(prefix))),
            Amendment::SetWeight { node, weight } => lines.push(format!("weight {} {weight}", name_of(*node))),
            Amendment::SetReplicas { prefix, n, regions } => {
                let regions =
                    Vec::from_iter(regions.iter().map(|(region, count)| format!("{region}={count}"))).join(",");
                let flags = if regions.is_empty() { format!("--n {n}") } else { format!("--regions {regions}") };
                resized.push((shell_word(prefix), flags));
            }
            other => unreachable!("shrinking never needs {other:?}"),
        }
    }
    if resized.len() == state.groups().count() && resized.iter().all(|(_, flags)| *flags == resized[0].1) {
        resized = [("--all".into(), resized.remove(0).1)].into();
    }
    lines.extend(resized.iter().map(|(keyspaces, flags)| format!("keyspace replicas {keyspaces} {flags}")));
    Vec::from_iter(lines.iter().map(|line| format!("quorate cluster {line}"))).join("; ")
}

/// Returns the highest replica counts of a keyspace that fit on `members`, unless it has them already.
fn lowered(keyspace: &Keyspace, members: &[&Member]) -> Option<Amendment> {
    let at_most = |replicas: u8, members: usize| replicas.min(u8::try_from(members).unwrap_or(u8::MAX));
    let mut regions = keyspace.regions.clone();
    regions.retain(|region, replicas| {
        *replicas = at_most(*replicas, members.iter().filter(|member| member.region == *region).count());
        *replicas > 0
    });
    let n = if regions.is_empty() { at_most(keyspace.n, members.len()) } else { regions.values().sum() };
    let is_needed = n > 0 && (n, &regions) != (keyspace.n, &keyspace.regions);
    is_needed.then(|| Amendment::SetReplicas { prefix: keyspace.prefix.clone(), n, regions })
}

/// Quotes a prefix for a shell, which interprets escapes only in `$'...'`.
fn shell_word(prefix: &[u8]) -> String {
    let quoted = format!("'{}'", prefix.escape_ascii());
    if quoted.contains('\\') { format!("${quoted}") } else { quoted }
}
