//! Makes text from a trace safe to print in a terminal or a CI log.

pub(crate) use quorate_checker::escape;

/// Escapes each line of a report that quotes keys and values.
pub(crate) fn escape_lines(text: &str) -> String {
    text.split('\n').map(escape).collect::<Vec<_>>().join("\n")
}
