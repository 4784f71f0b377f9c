//! Verifies witness orders that respect each client's program order but not real time, either across all keys or per
//! key.

use std::collections::HashMap;

use super::{Identity, Key, Refusal, State};
use crate::history::{History, KeyId, OperationId, Time};
use crate::model::ModelKind;
use crate::model::rules::{Rules, interval};

/// Checks that every operation that took effect appears in `order` exactly once, that no operation comes after one that
/// the same client invoked after it ended, and that every result matches the key's model at its position.
pub(crate) fn verify_sessions(
    history: &History,
    model: ModelKind,
    rules: &Rules,
    order: &[OperationId],
    per_key: bool,
) -> Result<(), Refusal> {
    let by_key = history.by_key();
    let keys: Vec<Key<'_>> = (0..by_key.keys() as u32)
        .map(|key| {
            let ids = by_key.of(KeyId(key));
            Key::new(history, ids, rules, model.resolved(history, ids), Identity::Value)
        })
        .collect();
    let mut states: Vec<State<'_>> = keys.iter().map(Key::initial).collect();
    let mut stands = vec![false; history.len()];
    let mut latest_start: HashMap<(u32, u32), Time> = HashMap::new();
    for id in order {
        let known = history.operations().get(*id as usize).ok_or(Refusal::Foreign(*id))?;
        if std::mem::replace(&mut stands[*id as usize], true) {
            return Err(Refusal::Foreign(*id));
        }
        let (start, end) = interval(history, *id);
        let session = (known.client.0, if per_key { known.key.0 } else { 0 });
        let latest = latest_start.entry(session).or_insert(Time::MIN);
        if end < *latest {
            return Err(Refusal::AgainstTime(*id));
        }
        *latest = start.max(*latest);
        let key = known.key.0 as usize;
        if !keys[key].apply(&mut states[key], *id) {
            return Err(Refusal::Illegal(*id));
        }
    }
    let is_missing = |id: &OperationId| {
        let key = history.operation(*id).key.0 as usize;
        !stands[*id as usize] && keys[key].is_required(*id)
    };
    match (0..history.len() as OperationId).find(is_missing) {
        Some(id) => Err(Refusal::Missing(id)),
        None => Ok(()),
    }
}
