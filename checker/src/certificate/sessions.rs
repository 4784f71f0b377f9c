//! Verifies witness orders that respect each client's program order but not real time, either across all keys or per
//! key.

use std::collections::HashMap;

use super::{CertificateError, Identity, KeyVerifier, State};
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
) -> Result<(), CertificateError> {
    let by_key = history.by_key();
    let keys: Vec<KeyVerifier<'_>> = (0..by_key.keys() as u32)
        .map(|key| {
            let ids = by_key.of(KeyId(key));
            KeyVerifier::new(history, ids, rules, model.resolved(history, ids), Identity::Value)
        })
        .collect();
    let mut states: Vec<State<'_>> = keys.iter().map(KeyVerifier::initial).collect();
    let mut is_in_order = vec![false; history.len()];
    let mut latest_start: HashMap<(u32, u32), Time> = HashMap::new();
    for id in order {
        let operation = history.operations().get(*id as usize).ok_or(CertificateError::Foreign(*id))?;
        if std::mem::replace(&mut is_in_order[*id as usize], true) {
            return Err(CertificateError::Foreign(*id));
        }
        let (start, end) = interval(history, *id);
        let session = (operation.client.0, if per_key { operation.key.0 } else { 0 });
        let latest = latest_start.entry(session).or_insert(Time::MIN);
        if end < *latest {
            return Err(CertificateError::AgainstTime(*id));
        }
        *latest = start.max(*latest);
        let key = operation.key.0 as usize;
        if !keys[key].apply(&mut states[key], *id) {
            return Err(CertificateError::Illegal(*id));
        }
    }
    let is_missing = |id: &OperationId| {
        let key = history.operation(*id).key.0 as usize;
        !is_in_order[*id as usize] && keys[key].is_required(*id)
    };
    match (0..history.len() as OperationId).find(is_missing) {
        Some(id) => Err(CertificateError::Missing(id)),
        None => Ok(()),
    }
}
