//! Direct method for locks: at most one client holds the lock at a time. A fenced lock also returns increasing tokens.
//!
//! An acquire and the same client's next release form a *section*. An acquire with an unknown outcome is treated as not
//! having happened, because nothing would release it. A release with an unknown outcome is treated as happening when it
//! was invoked, which is never worse. A section definitely holds the lock from the end of its acquire to the start of
//! its release. No two such spans may overlap, and if none do, the sections are ordered by their spans. If tokens
//! determine the order of the sections, that order only has to agree with real time.
//!
//! Precondition: each client's operations are sequential. Otherwise releases cannot be matched with acquires.

use super::elements::NO_OPERATION;
use super::{Counterexample, DirectOutcome, EarlyExit, KeyContext};
use crate::explain;
use crate::history::value::FastMap;
use crate::history::{ClientId, Kind, NEVER, OperationId, Outcome, Time};
use crate::report::Anomaly;

#[derive(Clone, Copy, Debug)]
struct Section {
    acquire: OperationId,
    /// `NO_OPERATION` if the lock was never released.
    release: OperationId,
    /// Start of the span in which the section definitely holds the lock.
    from: Time,
    until: Time,
    token: Option<i128>,
}

/// Checks one lock.
pub(super) fn check(key: &KeyContext<'_>) -> Result<DirectOutcome, EarlyExit> {
    let sections = sections(key, false)?;
    let order = sort_by_time(key, sections)?;
    Ok(witness_of(&order))
}

/// Checks one fenced lock.
pub(super) fn check_fenced(key: &KeyContext<'_>) -> Result<DirectOutcome, EarlyExit> {
    let mut sections = sort_by_time(key, sections(key, true)?)?;
    let has_missing_token = sections.iter().any(|section| section.token.is_none());
    let mut with_tokens: Vec<Section> = sections.iter().copied().filter(|section| section.token.is_some()).collect();
    with_tokens.sort_by_key(|section| section.token);
    // Among the sections with smaller tokens, the one that definitely held the lock latest.
    let mut latest: Option<Section> = None;
    for section in &with_tokens {
        if let Some(before) = latest
            && (section.from < before.until || before.token == section.token)
        {
            return Err(violation(key, Anomaly::TokenBack, &before, section));
        }
        latest = latest.filter(|known| known.until >= section.until).or(Some(*section));
    }
    if let Some(pair) = with_tokens.windows(2).find(|pair| pair[0].token == pair[1].token) {
        return Err(violation(key, Anomaly::TokenBack, &pair[0], &pair[1]));
    }
    if has_missing_token {
        return Err(EarlyExit::Inconclusive("an acquire did not report its token"));
    }
    sections.sort_by_key(|section| section.token);
    Ok(witness_of(&sections))
}

fn witness_of(sections: &[Section]) -> DirectOutcome {
    let calls = sections.iter().flat_map(|section| [section.acquire, section.release]);
    DirectOutcome::Witness(calls.filter(|id| *id != NO_OPERATION).collect())
}

/// Pairs each client's acquires and releases into sections.
fn sections(key: &KeyContext<'_>, fenced: bool) -> Result<Vec<Section>, EarlyExit> {
    let mut by_client: FastMap<u32, Vec<OperationId>> = FastMap::default();
    let mut clients: Vec<ClientId> = Vec::new();
    for id in key.ids {
        let operation = key.history.operation(*id);
        if operation.outcome == Outcome::Fail {
            continue;
        }
        let calls = by_client.entry(operation.client.0).or_default();
        if calls.is_empty() {
            clients.push(operation.client);
        }
        calls.push(*id);
    }
    let (mut sections, mut steps) = (Vec::with_capacity(key.ids.len() / 2 + 1), 0);
    for client in clients {
        let calls = by_client.get_mut(&client.0).expect("every listed client has operations");
        calls.sort_by_key(|id| (key.start(*id), *id));
        if calls.array_windows().any(|&[a, b]| key.start(b) <= key.end(a)) {
            return Err(EarlyExit::Inconclusive("a client has overlapping operations"));
        }
        let mut held: Option<Section> = None;
        for (at, id) in calls.iter().enumerate() {
            key.tick(&mut steps)?;
            let operation = key.history.operation(*id);
            match (operation.kind, held) {
                (Kind::Acquire, _) if operation.outcome == Outcome::Unknown => {}
                (Kind::Acquire, Some(earlier)) => {
                    let next = calls.get(at + 1).copied();
                    let next = next.filter(|next| key.history.operation(*next).kind == Kind::Release);
                    let second_acquire = Section { acquire: *id, release: next.unwrap_or(NO_OPERATION), ..earlier };
                    return Err(violation(key, Anomaly::HeldTwice, &earlier, &second_acquire));
                }
                (Kind::Acquire, None) => {
                    let token = operation.value.as_ordinal().filter(|_| fenced);
                    let from = key.end(*id);
                    held = Some(Section { acquire: *id, release: NO_OPERATION, from, until: NEVER, token });
                }
                (Kind::Release, Some(section)) => {
                    sections.push(Section { release: *id, until: key.start(*id), ..section });
                    held = None;
                }
                (Kind::Release, None) if operation.outcome == Outcome::Unknown => {}
                (Kind::Release, None) => {
                    let explanation = explain::not_held(key.history, *id);
                    let operations = vec![*id];
                    let about = Vec::new();
                    return Err(EarlyExit::Violation(Counterexample {
                        anomaly: Anomaly::NotHeld,
                        operations,
                        elements: about,
                        explanation,
                    }));
                }
                _ => return Err(EarlyExit::Inconclusive("an operation is not supported by the model")),
            }
        }
        sections.extend(held);
    }
    Ok(sections)
}

/// Sorts the sections by time and checks that their spans do not overlap.
fn sort_by_time(key: &KeyContext<'_>, mut sections: Vec<Section>) -> Result<Vec<Section>, EarlyExit> {
    sections.sort_by_key(|section| (section.from, section.acquire));
    match sections.windows(2).find(|pair| pair[1].from < pair[0].until) {
        Some(pair) => Err(violation(key, Anomaly::HeldTwice, &pair[0], &pair[1])),
        None => Ok(sections),
    }
}

fn violation(key: &KeyContext<'_>, anomaly: Anomaly, one: &Section, other: &Section) -> EarlyExit {
    let calls = [other.acquire, one.acquire, one.release, other.release];
    let mut operations: Vec<OperationId> = Vec::new();
    for id in calls.into_iter().filter(|id| *id != NO_OPERATION) {
        if !operations.contains(&id) {
            operations.push(id);
        }
    }
    let explanation = explain::lock_conflict(key.history, anomaly, [one.acquire, one.release], other.acquire);
    EarlyExit::Violation(Counterexample { anomaly, operations, elements: Vec::new(), explanation })
}
