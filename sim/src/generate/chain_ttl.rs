//! Generates TTLs and transactions on chain keys: locks, counters with a TTL, and updates of a watched version.
//!
//! TTLs are scaled to the interval between operations, so that requests arrive both before and after deadlines.

use crate::rng::Stream;
use quorate_traces::names::Blob;
use quorate_traces::{KeyCondition, KeyStep, Op, OpKind, Plan, TransactionPlan, Ttl};

const MS: u64 = 1_000;
/// A TTL that outlasts the run.
const LONG_TTL: u64 = 7_200_000 * MS;

/// Must run once the operations have their final numbers.
pub(super) fn generate(plan: &mut Plan, rng: &mut Stream) {
    let times = || plan.ops.iter().filter(|op| super::chains::is_chained(op)).map(|op| op.at);
    let (Some(first), Some(last)) = (times().min(), times().max()) else { return };
    if rng.one_in(4) {
        return;
    }
    let interval = ((last - first) / times().count() as u64).max(MS);
    // A run waits out this bound for each deadline that another head has set.
    let drift_max = &mut plan.shape.timeouts.drift_max;
    *drift_max = rng.pick(&[50 * MS, 500 * MS]).min(*drift_max);
    let (percent, longest) = (rng.pick(&[30, 60, 90]), interval * rng.pick(&[3, 10, 30]));
    let mut generator = Generator { rng, shortest: interval / 4, longest };
    for op in plan.ops.iter_mut().filter(|op| super::chains::is_chained(op)) {
        if generator.rng.below(100) < percent {
            plan.transactions.extend(generator.convert(op));
        }
    }
    if rng.one_in(2) {
        hold_locks(plan, rng);
    }
}

/// Turns a few operations into puts of locks that nothing overwrites, and that last long enough for the head to change.
fn hold_locks(plan: &mut Plan, rng: &mut Stream) {
    let (election, end) = (plan.shape.timeouts.election, plan.shape.phases.heal_at);
    let plain = plan.ops.iter_mut().filter(|op| super::chains::is_chained(op) && op.what != OpKind::Swap);
    for op in plain.step_by(3).take(6) {
        let ttl = 2 * election + rng.below(end.saturating_sub(op.at) + 2 * election);
        op.key = Blob::text(&format!("cas/lock{}", op.op));
        (op.what, op.value, op.lasts) = (OpKind::Put, Some(Blob::text("held")), Some(Ttl::For(ttl)));
    }
}

struct Generator<'a> {
    rng: &'a mut Stream,
    shortest: u64,
    longest: u64,
}

impl Generator<'_> {
    fn ttl(&mut self) -> u64 {
        if self.rng.one_in(8) { LONG_TTL } else { self.rng.log_uniform(self.shortest, self.longest) }
    }

    /// Gives an operation a TTL, or turns it into the returned transaction.
    fn convert(&mut self, op: &mut Op) -> Option<TransactionPlan> {
        match (op.what, self.rng.below(8)) {
            (OpKind::Get, 0) => (op.what, op.lasts) = (OpKind::Expire, Some(Ttl::For(self.ttl()))),
            (OpKind::Delete, 0..4) => op.what = OpKind::Expire,
            (OpKind::Put, 0) => op.lasts = Some(Ttl::AsBefore),
            (OpKind::Put, 1..6) => op.lasts = Some(Ttl::For(self.ttl())),
            (OpKind::Put | OpKind::Swap, _) => return Some(self.transaction(op)),
            (OpKind::Get | OpKind::Delete | OpKind::Expire, _) => {}
        }
        None
    }

    fn transaction(&mut self, op: &mut Op) -> TransactionPlan {
        (op.what, op.value) = (OpKind::Swap, None);
        let count = self.rng.pick(&[1, 1, 1, 2, 3]);
        let mut transaction = TransactionPlan::new(op.op, (0..count).map(|_| self.step(op.client)).collect());
        transaction.watch = self.rng.one_in(5);
        // A retry could not return the results.
        transaction.results = !op.id && self.rng.one_in(2);
        transaction
    }

    fn step(&mut self, client: u32) -> KeyStep {
        // A lock's token is a number, so that additions apply to it too.
        let token = Blob::text(&(100 * (client + 1)).to_string());
        let is_holder = KeyCondition::Equals(token.clone());
        match self.rng.below(12) {
            0..3 => KeyStep::Set(KeyCondition::Absent, token, Some(Ttl::For(self.ttl()))),
            3 => KeyStep::Set(is_holder, token, Some(Ttl::For(self.ttl()))),
            4 => KeyStep::Delete(is_holder),
            5 => KeyStep::Set(KeyCondition::Always, token, Some(Ttl::For(self.ttl()))),
            6 | 7 => KeyStep::Add(self.rng.pick(&[1, -1, 100])),
            8 => KeyStep::Append(Blob::text("0")),
            9 => KeyStep::Expire(self.ttl()),
            10 => KeyStep::Persist,
            _ => KeyStep::Read,
        }
    }
}
