//! Makes text from a file safe to print in a terminal, a CI log or a Markdown summary.

pub(crate) use quorate_checker::escape;

/// Escapes each line of a report that quotes keys and values.
pub(crate) fn escape_lines(text: &str) -> String {
    text.split('\n').map(escape).collect::<Vec<_>>().join("\n")
}

/// Respells what JSON allows in a string but a terminal or a CI log would interpret. The parsed value stays the same.
pub(crate) fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character > '~' && escape(&character.to_string()).is_ascii() {
            escaped.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            escaped.push(character);
        }
    }
    // CI systems obey commands such as `##[error]` and `##vso[…]` anywhere in a line.
    escaped.replace("##", "#\\u0023")
}

/// Escapes text for the middle of a Markdown line or for a table cell.
pub(crate) fn escape_markdown(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in escape(text).chars() {
        if "\\`*_~[]<&|$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
