//! Generates TTLs: in some runs most written values expire, and clients change their TTLs.

use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_traces::{KeyspacePlan, Op, OpKind, Plan, Ttl};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;

/// Uses its own random stream, so seeds without TTLs are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    if !allows_ttl(options) || !rng.one_in(3) {
        return;
    }
    let percent = rng.pick(&[20, 50, 100]);
    // If the clock skew is small compared with the TTL, reads both before and after the deadline are checked.
    let longest = rng.pick(&[SECOND, 10 * SECOND, 100 * SECOND]);
    let keyspaces = plan.shape.cluster.keyspaces.clone();
    for op in plan.ops.iter_mut().filter(|op| may_expire(&keyspaces, op)) {
        let (has_ttl, ttl) = (rng.below(100) < percent, rng.log_uniform(MS, longest));
        let (keeps_ttl, removes_ttl, changes_ttl) = (rng.one_in(8), rng.one_in(4), rng.one_in(5));
        match op.what {
            OpKind::Put if has_ttl => op.lasts = Some(if keeps_ttl { Ttl::AsBefore } else { Ttl::For(ttl) }),
            OpKind::Get if changes_ttl => {
                op.what = OpKind::Expire;
                op.lasts = (!removes_ttl).then_some(Ttl::For(ttl));
            }
            OpKind::Get | OpKind::Put | OpKind::Delete | OpKind::Expire | OpKind::Swap => {}
        }
    }
}

/// Returns whether the scenario allows TTLs. A history checked for linearizability must have no changes other than
/// client writes.
pub(super) fn allows_ttl(options: &GenerateOptions) -> bool {
    !matches!(options.scenario, Scenario::UnsafeQuorum | Scenario::OneClock)
}

/// Returns whether the values of an operation's key may have a TTL.
pub(super) fn may_expire(keyspaces: &[KeyspacePlan], op: &Op) -> bool {
    let matching = keyspaces.iter().filter(|keyspace| op.key.0.starts_with(keyspace.prefix.as_bytes()));
    let keyspace = matching.max_by_key(|keyspace| keyspace.prefix.len());
    keyspace.is_some_and(|keyspace| keyspace.mode.rules().expires && !keyspace.linearizable)
}
