//! Write inference: attributes reads to writes by sweeping over time.
//!
//! Even if a value is written twice, a read of it may have only one possible source. The online checker forgets a write
//! once no open or future operation can observe it, and a forgotten write causes no ambiguity. Deletes and values that
//! recur later therefore do not force a search. The result is only an attribution; the verdict and its witness come
//! from the zones algorithm, as for any other key.

use crate::history::value::FastMap;
use crate::history::{History, NEVER, OperationId, Outcome, Time};
use crate::linearizable::online::{ConfirmedWrite, Contradiction, OnlineKey, ReturnOutcome};
use crate::model::read_groups::{NONE, ReadGroup, ReadGroups};
use crate::model::rules::{FailedCas, Identity, Rules, interval};

/// The outcome of write inference.
pub(crate) enum Inference {
    /// Every result was attributed to one write.
    Attributed(ReadGroups),
    /// Some result could have come from more than one write.
    Undecided,
    /// The result of this operation is impossible, given the operations before it.
    Illegal(OperationId, Contradiction),
}

/// Attributes the operations of one register key to writes.
pub(crate) fn attribute(history: &History, ids: &[OperationId], rules: &Rules) -> Inference {
    let mut events: Vec<(Time, bool, u32)> = Vec::with_capacity(ids.len() * 2);
    for (at, id) in ids.iter().enumerate() {
        let (start, end) = interval(history, *id);
        events.push((start, false, at as u32));
        // Report an unknown outcome immediately, because the operation will never provide more information.
        events.push((if end == NEVER { start } else { end }, true, at as u32));
    }
    events.sort_unstable();
    let mut key = OnlineKey::new(rules.init.clone(), None);
    key.record_confirmed_writes();
    let mut group_of = vec![NONE; ids.len()];
    let mut inequalities = Vec::new();
    for (_, is_return, at) in events {
        let id = ids[at as usize];
        let operation = history.operation(id);
        if !is_return {
            key.on_invoke(u64::from(id), operation);
            continue;
        }
        match key.on_return(u64::from(id), operation, rules.failed_cas) {
            Ok(_) if key.undecided => return Inference::Undecided,
            Ok(ReturnOutcome::Checked(group)) => group_of[at as usize] = group.unwrap_or(NONE),
            Ok(ReturnOutcome::Unchecked) => {
                assert!(rules.failed_cas == FailedCas::Mismatch && operation.outcome == Outcome::Fail);
                inequalities.push(id);
            }
            Err(stop) => return Inference::Illegal(id, stop),
        }
    }
    Inference::Attributed(build_groups(ids, group_of, inequalities, key.take_confirmed()))
}

/// Builds the read groups, renumbering the confirmed groups from the initial one.
fn build_groups(
    ids: &[OperationId],
    mut group_of: Vec<u32>,
    inequalities: Vec<OperationId>,
    confirmed: Vec<ConfirmedWrite>,
) -> ReadGroups {
    let numbers: FastMap<u32, u32> = confirmed.iter().zip(0..).map(|(entry, at)| (entry.group, at)).collect();
    let all = confirmed.iter().map(|entry| {
        let writer = if entry.writer == u64::MAX { NONE } else { entry.writer as OperationId };
        ReadGroup::confirmed(writer, entry.source.map_or(NONE, |source| numbers[&source]))
    });
    let all: Vec<ReadGroup> = all.collect();
    for group in group_of.iter_mut().filter(|group| **group != NONE) {
        *group = numbers[group];
    }
    // A write with an unknown outcome is confirmed only through its observers, so assign it to its group here.
    for (number, group) in all.iter().enumerate().filter(|(_, group)| group.writer != NONE) {
        let at = ids.binary_search(&group.writer).expect("the writer belongs to this key");
        group_of[at] = number as u32;
    }
    ReadGroups { all, group_of, inequalities, identity: Identity::Value, is_guessed: false }
}
