//! Converts the operator steps of a plan into the core's commands.

use super::fleet::Fleet;
use crate::bootstrap::{keyspace_of, replicas_by_region};
use crate::layout::Layout;
use crate::world::context::Context;
use bytes::Bytes;
use quorate_core::cluster::{Amendment, ClusterState, ClusterVersion};
use quorate_core::operator::Command;
use quorate_core::types::keyspace::Keyspace;
use quorate_traces::{OperatorAction, OperatorStep};

/// Rejects steps that the oracles cannot follow, and lowers the default levels that they assume to the weakest of the
/// run. New levels are guaranteed only once their command has succeeded.
pub(super) fn prepare(cx: &mut Context, steps: &[OperatorStep]) -> Result<(), String> {
    let shape = &cx.plan.shape;
    if shape.timeouts.election == 0 || shape.service.as_ref().is_none_or(|service| !service.proposes) {
        return Err("operator steps need elections and service.proposes".into());
    }
    for OperatorStep { action, .. } in steps {
        if let Some(node) = action.nodes().into_iter().find(|node| !(1..=shape.cluster.machines()).contains(&node.0)) {
            return Err(format!("an operator step names {node}, which is not in the plan"));
        }
        match action {
            OperatorAction::AddKeyspace(added) => {
                let added = keyspace_of(added, &cx.layout);
                let is_alike =
                    |enclosing: &Keyspace| Keyspace { prefix: added.prefix.clone(), ..enclosing.clone() } == added;
                if cx.keys.iter().any(|info| added.matches_key(info.key.bytes()) && !is_alike(&info.keyspace)) {
                    return Err(
                        "an added keyspace that operations use must have the settings of the enclosing one".into()
                    );
                }
            }
            OperatorAction::Levels(prefix, r, w) => cx.keys.update(|info| {
                // A level of zero is refused.
                if info.keyspace.prefix == prefix && *r.min(w) > 0 {
                    (info.keyspace.r, info.keyspace.w) = (info.keyspace.r.min(*r), info.keyspace.w.min(*w));
                }
            }),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the command for a step, or `None` if it acts on a machine.
pub(super) fn command_of(step: &OperatorStep, fleet: &Fleet, layout: &Layout) -> Option<Command> {
    let bytes = |prefix: &String| Bytes::from(prefix.clone());
    let planned_at = step.is_stale.then_some(ClusterState::BOOTSTRAP_EPOCH);
    let amend = |amendment| Command::Amend { amendments: vec![amendment], planned_at };
    Some(match &step.action {
        OperatorAction::Add(node) => Command::Add(fleet.name(*node)),
        OperatorAction::Replace(node) => Command::Replace(fleet.name(*node)),
        OperatorAction::Remove(node) => Command::Remove(fleet.name(*node)),
        OperatorAction::RemoveLost(node) => Command::RemoveLost(fleet.name(*node)),
        OperatorAction::Upgrade => Command::Upgrade(fleet.newest_build),
        OperatorAction::UpgradeTo(version) => Command::Upgrade(ClusterVersion(*version)),
        OperatorAction::Recover(node) => Command::Recover(fleet.name(*node)),
        OperatorAction::Weight(node, weight) => amend(Amendment::SetWeight { node: *node, weight: *weight }),
        OperatorAction::Pause => amend(Amendment::Pause),
        OperatorAction::Resume => amend(Amendment::Resume),
        OperatorAction::Abort => amend(Amendment::Abort),
        OperatorAction::Levels(prefix, r, w) => {
            amend(Amendment::SetLevels { prefix: bytes(prefix), r: *r, w: *w, level: None })
        }
        OperatorAction::Replicas(prefix, n, regions) => {
            amend(Amendment::SetReplicas { prefix: bytes(prefix), n: *n, regions: replicas_by_region(regions, layout) })
        }
        OperatorAction::AddKeyspace(keyspace) => amend(Amendment::AddKeyspace(keyspace_of(keyspace, layout))),
        OperatorAction::CancelKeyspace(prefix) => amend(Amendment::CancelKeyspace { prefix: bytes(prefix) }),
        OperatorAction::Move(node) => amend(Amendment::SetAddress { node: *node, address: format!("{node}, moved") }),
        _ => return None,
    })
}

/// Returns a command's name in coverage points.
pub(super) fn name_of(command: &Command) -> &'static str {
    match command {
        Command::Add(_) => "add",
        Command::Replace(_) => "replace",
        Command::Remove(_) => "remove",
        Command::RemoveLost(_) => "remove --lost",
        Command::Recover(_) => "recover",
        Command::Upgrade(_) => "upgrade",
        Command::Amend { amendments, .. } => match amendments.first() {
            Some(Amendment::AddKeyspace(_)) => "keyspace add",
            Some(Amendment::SetLevels { .. }) => "keyspace levels",
            Some(Amendment::SetReplicas { .. }) => "keyspace replicas",
            Some(Amendment::SetWeight { .. }) => "weight",
            Some(Amendment::Pause | Amendment::Resume | Amendment::Abort) => "rebalance",
            _ => "another amendment",
        },
        _ => "another command",
    }
}
