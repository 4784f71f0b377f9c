//! Applies a selection of keys to a run, and reports what it leaves out.

use super::RunError;
use crate::format::print::pluralize;
use crate::format::read::Recorded;
use crate::history::{KeySelection, Kind, Names};

/// Removes the keys that are not selected from a history, and adds a note.
pub(super) fn select_keys(recorded: &mut Recorded, selection: KeySelection<'_>) -> Result<(), RunError> {
    if selection.is_everything() {
        return Ok(());
    }
    if recorded.history.contains_kind(Kind::Txn) {
        return Err(RunError::NotDefined("keys cannot be selected by prefix, because transactions span keys".into()));
    }
    check_prefixes(selection, recorded.history.keys())?;

    let all = recorded.history.len();
    selection.apply(&mut recorded.history);
    recorded.notes.push(note(all - recorded.history.len()));
    Ok(())
}

/// Fails if a prefix selects no key.
pub(super) fn check_prefixes(selection: KeySelection<'_>, keys: &Names) -> Result<(), RunError> {
    let Some(prefix) = selection.find_unused_prefix(keys) else { return Ok(()) };
    Err(RunError::Nothing { notes: vec![crate::escape(&format!("no key begins with \"{prefix}\""))] })
}

/// Returns the note on the operations that a selection left out.
pub(super) fn note(operations: usize) -> String {
    format!("left out: {} on keys with other prefixes", pluralize(operations, "operation"))
}
