//! Breadth-first linearizability search: tracks every possible state of the key, event by event.
//!
//! Calls are linearized as late as possible: only when a call returns must it, and everything that has to precede it,
//! have taken effect. Of two configurations that differ only in the optional calls used, the one that used fewer
//! dominates. If no configuration survives a return, the history up to that point is not linearizable, so a violation
//! is found at its first illegal return. Memory depends on concurrency, not on history length, except for the witness
//! trail, which is compacted as it grows.
//!
//! See Lowe, *Testing for linearizability* (CCPE 2017), just-in-time linearization.

use super::Answer;
use super::explorer::{Configuration, Explorer, Identity};
use super::window::{Event, Step};
use crate::history::value::{FastMap, FastSet};
use crate::model::Model;

/// Searches for a linearization of all the explorer's calls.
pub(crate) fn search<M: Model, const N: usize>(explorer: &mut Explorer<'_, M, N>) -> Answer {
    let mut configurations = vec![explorer.initial()];
    while let Some(Event { step, call, .. }) = explorer.window.events.get(explorer.window.next).copied() {
        match step {
            Step::Offer => {}
            Step::Invoke => configurations.iter_mut().for_each(|one| explorer.on_invoke(one, call)),
            Step::Return => {
                match linearize_call(explorer, configurations, call) {
                    Ok(linearized) => configurations = linearized,
                    Err(budget) => return Answer::Unknown(explorer.blocked(budget)),
                }
                if configurations.is_empty() {
                    return explorer.violation(call);
                }
                if explorer.trail.needs_compaction() {
                    explorer.trail.compact(configurations.iter_mut().map(|one| &mut one.trail));
                }
            }
        }
        explorer.window.advance();
    }
    Answer::Ok(explorer.witness(configurations[0].trail))
}

/// Returns the configurations in which the returning `call` has taken effect, with its slot released.
fn linearize_call<M: Model, const N: usize>(
    explorer: &mut Explorer<'_, M, N>,
    configurations: Vec<Configuration<N>>,
    call: u32,
) -> Result<Vec<Configuration<N>>, &'static str> {
    let slot = explorer.window.slot(call);
    let (mut done, mut stack): (Vec<_>, Vec<_>) = configurations.into_iter().partition(|one| one.is_taken(slot));
    let mut seen: FastSet<Identity<N>> = stack.iter().map(Configuration::identity).collect();
    while let Some(configuration) = stack.pop() {
        explorer.count_state(seen.len() + stack.len() + done.len())?;
        explorer.for_each_next(&configuration, call, |next| {
            if next.is_taken(slot) {
                done.push(next);
            } else if seen.insert(next.identity()) {
                stack.push(next);
            }
        });
    }
    drop(seen);
    done.iter_mut().for_each(|one| one.clear_taken(slot));
    undominated(explorer, done)
}

/// Removes duplicates, and configurations dominated by one with fewer optional calls used or more hidden calls.
fn undominated<M: Model, const N: usize>(
    explorer: &Explorer<'_, M, N>,
    all: Vec<Configuration<N>>,
) -> Result<Vec<Configuration<N>>, &'static str> {
    if all.len() <= 1 {
        return Ok(all);
    }
    const COMPARISONS_PER_BUDGET_CHECK: usize = 1 << 16;
    let mut compared = 0;
    let mut groups: FastMap<(u32, [u64; N]), Vec<usize>> = FastMap::default();
    let mut is_dominated = vec![false; all.len()];
    for (at, configuration) in all.iter().enumerate() {
        let group = groups.entry((configuration.state, configuration.taken)).or_default();
        let dominates = |one: &Configuration<N>, other: &Configuration<N>| {
            explorer.used_at_most(one.used, other.used) && one.hides_superset_of(other)
        };
        compared += group.len();
        if compared > COMPARISONS_PER_BUDGET_CHECK {
            compared = 0;
            explorer.check_budget(0)?;
        }
        if group.iter().any(|other| dominates(&all[*other], configuration)) {
            is_dominated[at] = true;
            continue;
        }
        group.retain(|other| {
            is_dominated[*other] = dominates(configuration, &all[*other]);
            !is_dominated[*other]
        });
        group.push(at);
    }
    Ok(all.into_iter().zip(is_dominated).filter(|(_, dominated)| !dominated).map(|(one, _)| one).collect())
}

#[cfg(test)]
mod tests;
