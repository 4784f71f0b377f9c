//! Narrows a counterexample to one compare-and-set, if it succeeded before its expected value was first written.
//!
//! The zones algorithm and the search report the later write as well, which directs the reader to the wrong time.

use crate::Value;
use crate::explain::describe;
use crate::history::value::FastMap;
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::ModelKind;
use crate::report::{Anomaly, Report};

/// Rewrites the violations of the register keys that have such a compare-and-set.
pub(super) fn narrow_violations(history: &History, report: &mut Report, init: &Value) {
    if !history.contains_kind(Kind::Cas) || report.violations().next().is_none() {
        return;
    }
    let by_key = history.by_key();
    let registers = report.keys.iter_mut().filter(|key| key.model == ModelKind::Register);
    for violation in registers.filter_map(|key| key.violation.as_mut()) {
        if !matches!(violation.anomaly, Anomaly::Overlap | Anomaly::NoOrder | Anomaly::Torn) {
            continue;
        }
        let Some((swap, write)) = find_early_swap(history, by_key.of(violation.key), init) else { continue };
        violation.words = format!(
            "{}, but the key did not hold {}: the first write of that value began later, at {} ({})",
            describe(history, swap),
            history.operation(swap).expected(),
            history.show_time(history.operation(write).invoke),
            describe(history, write),
        );
        (violation.anomaly, violation.operations) = (Anomaly::Torn, vec![swap]);
    }
}

/// Returns the first such compare-and-set of a key, and the first write of the value that it expected.
fn find_early_swap(history: &History, ids: &[OperationId], init: &Value) -> Option<(OperationId, OperationId)> {
    let operations = || ids.iter().map(|id| (*id, history.operation(*id)));
    let mut first_writes = FastMap::default();
    for (id, write) in operations().filter(|(_, write)| write.kind != Kind::Read && write.outcome != Outcome::Fail) {
        let first = first_writes.entry(&write.value).or_insert((write.invoke, id));
        *first = (write.invoke, id).min(*first);
    }
    let swaps = operations().filter(|(_, swap)| swap.kind == Kind::Cas && swap.outcome == Outcome::Ok);
    let early = swaps.filter(|(_, swap)| swap.expected() != init).filter_map(|(id, swap)| {
        let (start, write) = *first_writes.get(swap.expected())?;
        (swap.ret < start).then_some((swap.ret, id, write))
    });
    early.min().map(|(_, swap, write)| (swap, write))
}
