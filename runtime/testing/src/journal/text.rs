//! Shortens commands, replies and values to one line of a report.

use quorate_client::internal::connection::Reply;

/// The characters that are shown of an argument or a value, of a list of them, and of an error or a log line.
const WORD_CHARS: usize = 24;
const LIST_CHARS: usize = 100;
const MESSAGE_CHARS: usize = 200;

pub(super) fn word(bytes: &[u8]) -> String {
    // A character has at most four bytes.
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(4 * WORD_CHARS + 1)]);
    let is_text = !text.trim_end_matches(char::REPLACEMENT_CHARACTER).contains(char::REPLACEMENT_CHARACTER);
    match bytes.is_empty() {
        true => "\"\"".to_owned(),
        false if is_text => shorten(&text, WORD_CHARS),
        false => shorten(&bytes[..bytes.len().min(WORD_CHARS)].escape_ascii().to_string(), WORD_CHARS),
    }
}

/// Keys are not shortened like other words, because those that differ must not look alike.
pub(super) fn key(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), |text| shorten(text, usize::MAX))
}

pub(crate) fn message(text: &str) -> String {
    shorten(text, MESSAGE_CHARS)
}

/// Returns a command without the options that the Rust client adds, and its first key.
pub(super) fn command(words: &[&[u8]]) -> (String, Option<String>) {
    let name = words.first().map_or_default(|name| name.to_ascii_uppercase());
    let key_at = if name.starts_with(b"EVAL") { 3 } else { 1 };
    let options_at = match &name[..] {
        b"Q.GET" | b"Q.DEL" => 2,
        b"Q.PUT" | b"Q.ADD" => 3,
        _ => words.len(),
    };

    let mut shown = Vec::new();
    let mut rest = words.iter().enumerate().take(LIST_CHARS);
    while let Some((at, &bytes)) = rest.next() {
        match bytes {
            b"META" if at >= options_at => {}
            b"CTX" if at >= options_at => drop(rest.next()),
            _ if at == 1 && name == b"EVAL" => shown.push("…".to_owned()),
            _ if at == key_at => shown.push(key(bytes)),
            _ => shown.push(word(bytes)),
        }
    }
    (shorten(&shown.join(" "), LIST_CHARS), words.get(key_at).map(|bytes| key(bytes)))
}

pub(super) fn reply(reply: &Reply) -> String {
    match reply {
        Reply::SimpleString(bytes) | Reply::BulkString(bytes) => word(bytes),
        Reply::Error(error) => message(error),
        Reply::Integer(number) => number.to_string(),
        Reply::Null => "nil".to_owned(),
        // The replies to the option `META` are mostly tokens.
        Reply::Array(items) => match (field(items, b"ctx"), field(items, b"values")) {
            (Some(_), Some(Reply::Array(values))) => siblings(values.iter().map(self::reply)),
            (Some(_), None) => "OK".to_owned(),
            _ => {
                let items: Vec<String> = items.iter().take(LIST_CHARS).map(self::reply).collect();
                shorten(&format!("[{}]", items.join(", ")), LIST_CHARS)
            }
        },
    }
}

/// Returns the values of a key.
pub(super) fn siblings(values: impl Iterator<Item = String>) -> String {
    let values: Vec<String> = values.collect();
    if values.is_empty() { "nil".to_owned() } else { shorten(&values.join(" | "), LIST_CHARS) }
}

fn field<'a>(map: &'a [Reply], name: &[u8]) -> Option<&'a Reply> {
    map.as_chunks()
        .0
        .iter()
        .find(|[key, _]| matches!(key, Reply::BulkString(own) if own == name))
        .map(|[_, value]| value)
}

/// Cuts a text, and escapes its control characters.
fn shorten(text: &str, chars_max: usize) -> String {
    let mut shown = String::new();
    for character in text.chars().take(chars_max) {
        match character {
            '"' | '\'' | '\\' => shown.push(character),
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown.extend(text.chars().nth(chars_max).map(|_| '…'));
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_loses_only_the_options_of_the_client() {
        let shown = |line: &str| command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        assert_eq!(shown("Q.PUT k META META CTX q1abc TTL 5"), ("Q.PUT k META TTL 5".into(), Some("k".into())));
        assert_eq!(shown("EVAL script 1 k CTX"), ("EVAL … 1 k CTX".into(), Some("k".into())));
        assert_eq!(shown("PING"), ("PING".into(), None));
    }

    #[test]
    fn words_are_short_and_harmless_in_a_terminal() {
        assert_eq!(word("é\x1b[2J\n\u{202e}".as_bytes()), r"é\u{1b}[2J\n\u{202e}");
        assert_eq!(word(b"\xff1"), r"\xff1");
        assert_eq!(word("€".repeat(1_000).as_bytes()), "€".repeat(24) + "…");
    }
}
