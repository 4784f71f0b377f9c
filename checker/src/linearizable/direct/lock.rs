//! A lock: one client at a time holds it, and gives it back. A fenced lock answers with tokens that grow.
//!
//! Each acquire and the release of the same client after it are a *section*. An acquire of unknown outcome never happened,
//! since nobody would give the lock back; a release of unknown outcome happened as soon as it began, since that is never
//! worse. From the end of its acquire to the begin of its release a section surely has the lock: no two such spans may
//! meet, and where none do, the sections stand in the order of their spans. Where tokens tell the order of the sections, it
//! only has to agree with time.
//!
//! A client calls again only after its call has ended, or which release belongs to which acquire is not known.

use super::elements::NOBODY;
use super::{Broken, Key, Ruling, Stopped};
use crate::explain;
use crate::history::value::FastMap;
use crate::history::{ClientId, Kind, NEVER, OperationId, Outcome, Time};
use crate::report::Anomaly;

#[derive(Clone, Copy, Debug)]
struct Section {
    acquire: OperationId,
    /// Nobody if it was never given back.
    release: OperationId,
    /// When it surely has the lock.
    from: Time,
    until: Time,
    token: Option<i128>,
}

/// Judges one lock.
pub(super) fn judge(key: &Key<'_>) -> Result<Ruling, Stopped> {
    let sections = sections(key, false)?;
    let order = by_time(key, sections)?;
    Ok(found(&order))
}

/// Judges one lock with tokens.
pub(super) fn judge_fenced(key: &Key<'_>) -> Result<Ruling, Stopped> {
    let mut sections = by_time(key, sections(key, true)?)?;
    let untold = sections.iter().any(|section| section.token.is_none());
    let mut told: Vec<Section> = sections.iter().copied().filter(|section| section.token.is_some()).collect();
    told.sort_by_key(|section| section.token);
    // Of the sections with smaller tokens the one that was surely held the latest.
    let mut latest: Option<Section> = None;
    for section in &told {
        if let Some(before) = latest
            && (section.from < before.until || before.token == section.token)
        {
            return Err(broken(key, Anomaly::TokenBack, &before, section));
        }
        latest = latest.filter(|known| known.until >= section.until).or(Some(*section));
    }
    if let Some(pair) = told.windows(2).find(|pair| pair[0].token == pair[1].token) {
        return Err(broken(key, Anomaly::TokenBack, &pair[0], &pair[1]));
    }
    if untold {
        return Err(Stopped::Open("an acquire did not say its token"));
    }
    sections.sort_by_key(|section| section.token);
    Ok(found(&sections))
}

fn found(sections: &[Section]) -> Ruling {
    let calls = sections.iter().flat_map(|section| [section.acquire, section.release]);
    Ruling::Order(calls.filter(|id| *id != NOBODY).collect())
}

/// The sections of each client, one after the other.
fn sections(key: &Key<'_>, fenced: bool) -> Result<Vec<Section>, Stopped> {
    let mut of_client: FastMap<u32, Vec<OperationId>> = FastMap::default();
    let mut clients: Vec<ClientId> = Vec::new();
    for id in key.ids {
        let operation = key.history.operation(*id);
        if operation.outcome == Outcome::Fail {
            continue;
        }
        let calls = of_client.entry(operation.client.0).or_default();
        if calls.is_empty() {
            clients.push(operation.client);
        }
        calls.push(*id);
    }
    let (mut sections, mut steps) = (Vec::with_capacity(key.ids.len() / 2 + 1), 0);
    for client in clients {
        let calls = of_client.get_mut(&client.0).expect("listed with its calls");
        calls.sort_by_key(|id| (key.start(*id), *id));
        if calls.windows(2).any(|pair| key.start(pair[1]) <= key.end(pair[0])) {
            return Err(Stopped::Open("a client called again before its call had ended"));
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
                    let again = Section { acquire: *id, release: next.unwrap_or(NOBODY), ..earlier };
                    return Err(broken(key, Anomaly::HeldTwice, &earlier, &again));
                }
                (Kind::Acquire, None) => {
                    let token = operation.value.as_integer().filter(|_| fenced);
                    let from = key.end(*id);
                    held = Some(Section { acquire: *id, release: NOBODY, from, until: NEVER, token });
                }
                (Kind::Release, Some(section)) => {
                    sections.push(Section { release: *id, until: key.start(*id), ..section });
                    held = None;
                }
                (Kind::Release, None) if operation.outcome == Outcome::Unknown => {}
                (Kind::Release, None) => {
                    let words = explain::not_held(key.history, *id);
                    let operations = vec![*id];
                    let about = Vec::new();
                    return Err(Stopped::Broken(Broken { anomaly: Anomaly::NotHeld, operations, about, words }));
                }
                _ => return Err(Stopped::Open("a call that the model does not know")),
            }
        }
        sections.extend(held);
    }
    Ok(sections)
}

/// The sections in an order that agrees with time.
fn by_time(key: &Key<'_>, mut sections: Vec<Section>) -> Result<Vec<Section>, Stopped> {
    sections.sort_by_key(|section| (section.from, section.acquire));
    match sections.windows(2).find(|pair| pair[1].from < pair[0].until) {
        Some(pair) => Err(broken(key, Anomaly::HeldTwice, &pair[0], &pair[1])),
        None => Ok(sections),
    }
}

fn broken(key: &Key<'_>, anomaly: Anomaly, one: &Section, other: &Section) -> Stopped {
    let calls = [other.acquire, one.acquire, one.release, other.release];
    let mut operations: Vec<OperationId> = Vec::new();
    for id in calls.into_iter().filter(|id| *id != NOBODY) {
        if !operations.contains(&id) {
            operations.push(id);
        }
    }
    let words = explain::held(key.history, anomaly, [one.acquire, one.release], other.acquire);
    Stopped::Broken(Broken { anomaly, operations, about: Vec::new(), words })
}
