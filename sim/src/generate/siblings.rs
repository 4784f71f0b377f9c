//! Generates keys with siblings: in some runs, half of the keys keep concurrent writes side by side.

use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{Do, Plan};

/// Uses its own random stream, so seeds without siblings are unaffected.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    let wanted = match options.scenario {
        Scenario::Siblings => true,
        Scenario::Hints | Scenario::CutOff | Scenario::Gossip => stream.one_in(2),
        Scenario::Default | Scenario::ReplaceHome => stream.one_in(3),
        Scenario::UnsafeQuorum
        | Scenario::Quiet
        | Scenario::Network
        | Scenario::Disk
        | Scenario::OneClock
        | Scenario::Unlimited
        | Scenario::Elections
        | Scenario::Chains
        | Scenario::SlowClock => false,
    };
    let space = plan.shape.cluster.keyspaces.iter_mut().find(|space| space.mode == Mode::Lww);
    let Some(space) = space.filter(|space| wanted && !space.prefix.is_empty()) else { return };
    let before = std::mem::replace(&mut space.prefix, "sib/".to_owned());
    space.mode = Mode::Siblings;
    plan.shape.patience.siblings_max = stream.pick(&[64, 64, 3, 2, 1]);
    // Concurrent values from ten mutually unreachable replicas must fit in one WAL record.
    let bytes_max = plan.shape.disk.batch_bytes_max as usize / 64;
    let knowing = stream.pick(&[20, 50, 80]);
    for op in &mut plan.ops {
        let every = options.scenario == Scenario::Siblings;
        let old = if every && op.key.0.starts_with(b"reg/") { "reg/" } else { &before };
        let Some(name) = op.key.0.strip_prefix(old.as_bytes()) else { continue };
        op.key = Blob([b"sib/", name].concat().into());
        op.forged = None;
        op.context = op.what != Do::Get && stream.below(100) < knowing;
        if let Some(value) = &mut op.value {
            // Give each put a unique value, so that a read identifies the puts that it saw.
            let mut unique = format!("v{}", op.op).into_bytes();
            let is_refused = value.0.len() > plan.shape.patience.value_bytes_max as usize;
            let length = if is_refused { value.0.len() } else { value.0.len().min(bytes_max) };
            unique.resize(length.max(unique.len()), b'.');
            *value = Blob(unique.into());
        }
    }
}
