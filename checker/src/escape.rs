//! Escapes text from a file, so that it cannot control a terminal or forge a line of a CI log.

/// Escapes control characters, line separators, bidirectional controls and the prefixes of CI log commands.
///
/// Backslashes are kept, so escaping twice changes nothing.
pub fn escape(text: &str) -> String {
    let indent = text.len() - text.trim_start().len();
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let starts_command = starts_log_command(&text[at..]) || at == indent && text[at..].starts_with("::");
        if character.is_control() {
            escaped.extend(character.escape_default());
        } else if starts_command || changes_layout(character) {
            escaped.extend(character.escape_unicode());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Escapes a file name for the start of a line, where its first word must not pass for a verdict.
pub(crate) fn escape_leading_name(name: &str) -> String {
    let is_verdict = matches!(name.split_whitespace().next(), Some("OK" | "FAIL" | "UNKNOWN"));
    format!("{}{}", if is_verdict { "./" } else { "" }, escape(name))
}

/// Returns whether the text starts with a command that CI systems obey anywhere in a line, such as `##[` or `##vso[`.
pub(crate) fn starts_log_command(text: &str) -> bool {
    text.strip_prefix("##").is_some_and(|rest| rest.trim_start_matches(char::is_alphabetic).starts_with('['))
}

/// Returns whether the character is a line separator or a bidirectional control.
pub(crate) fn changes_layout(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
