//! Generates keys with siblings: in some runs, half of the keys keep concurrent writes side by side.

use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{OpKind, Plan};

/// Uses its own random stream, so seeds without siblings are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let is_enabled = match options.scenario {
        Scenario::Siblings => true,
        Scenario::Hints | Scenario::CutOff | Scenario::Gossip => rng.one_in(2),
        Scenario::Default | Scenario::ReplaceHome => rng.one_in(3),
        Scenario::UnsafeQuorum
        | Scenario::Quiet
        | Scenario::Network
        | Scenario::Disk
        | Scenario::OneClock
        | Scenario::Unlimited
        | Scenario::Elections
        | Scenario::Chains
        | Scenario::SlowClock
        | Scenario::Realistic => false,
    };
    let keyspace = plan.shape.cluster.keyspaces.iter_mut().find(|keyspace| keyspace.mode == Mode::Lww);
    let Some(keyspace) = keyspace.filter(|keyspace| is_enabled && !keyspace.prefix.is_empty()) else { return };
    let old_prefix = std::mem::replace(&mut keyspace.prefix, "sib/".to_owned());
    keyspace.mode = Mode::Siblings;
    plan.shape.timeouts.siblings_max = rng.pick(&[64, 64, 3, 2, 1]);
    // Concurrent values from ten mutually unreachable replicas must fit in one WAL record.
    let bytes_max = plan.shape.disk.batch_bytes_max as usize / 64;
    let context_percent = rng.pick(&[20, 50, 80]);
    for op in &mut plan.ops {
        let converts_all_keys = options.scenario == Scenario::Siblings;
        let old = if converts_all_keys && op.key.0.starts_with(b"reg/") { "reg/" } else { &old_prefix };
        let Some(name) = op.key.0.strip_prefix(old.as_bytes()) else { continue };
        op.key = Blob([b"sib/", name].concat().into());
        op.forged = None;
        op.context = op.what != OpKind::Get && rng.below(100) < context_percent;
        if let Some(value) = &mut op.value {
            // Give each put a unique value, so that a read identifies the puts that it saw.
            let mut unique = format!("v{}", op.op).into_bytes();
            let is_refused = value.0.len() > plan.shape.timeouts.value_bytes_max as usize;
            let length = if is_refused { value.0.len() } else { value.0.len().min(bytes_max) };
            unique.resize(length.max(unique.len()), b'.');
            *value = Blob(unique.into());
        }
    }
    if rng.one_in(2) {
        plan.newest_reads_every = Some(rng.pick(&[1, 2, 3]));
    }
}
