//! Selects the keys of a history by prefix, so that keys with different guarantees can be checked apart.

use super::{History, KeyId, Names};

/// The prefixes of the selected keys. Without any, every key is selected.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeySelection<'a>(pub(crate) &'a [String]);

impl KeySelection<'_> {
    pub(crate) fn is_everything(self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(self, key: &str) -> bool {
        self.is_everything() || self.0.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns the first prefix that none of `keys` has. It is probably misspelled, so its keys would go unchecked.
    pub(crate) fn find_unused_prefix(&self, keys: &Names) -> Option<&str> {
        let is_used = |prefix: &&String| (0..keys.len() as u32).any(|key| keys.name(key).starts_with(*prefix));
        self.0.iter().find(|prefix| !is_used(prefix)).map(String::as_str)
    }

    /// Removes the other keys from a history, with their operations and the clients that have no other.
    pub(crate) fn apply(self, history: &mut History) {
        let (clients, keys) = (std::mem::take(&mut history.clients), std::mem::take(&mut history.keys));
        let renumber = |key: u32| self.contains(keys.name(key)).then(|| history.key(keys.name(key)));
        let selected: Vec<Option<KeyId>> = (0..keys.len() as u32).map(renumber).collect();

        history.kinds = 0;
        history.operations.retain_mut(|operation| {
            let Some(key) = selected[operation.key.0 as usize] else { return false };
            operation.key = key;
            operation.client.0 = history.clients.number(clients.name(operation.client.0));
            history.kinds |= operation.kind.bit();
            true
        });
    }
}
