//! Escapes text from a file, so that it cannot control a terminal or forge a line of a CI log.

/// Escapes control characters, line separators, bidirectional controls and the prefixes of CI log commands.
///
/// Backslashes are kept, so escaping twice changes nothing.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let is_bidi = matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        let is_command =
            text[at..].starts_with("##[") || text[at..].starts_with("::") && text[..at].trim_start().is_empty();
        if character.is_control() {
            escaped.extend(character.escape_default());
        } else if is_bidi || is_command || matches!(character, '\u{2028}' | '\u{2029}') {
            escaped.extend(character.escape_unicode());
        } else {
            escaped.push(character);
        }
    }
    escaped
}
