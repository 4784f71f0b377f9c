//! Decodes a text file: UTF-8, or UTF-16 with a byte order mark. A file that holds a secret is bytes, not text.

use std::borrow::Cow;

/// Returns the text without its byte order mark. The error continues a sentence that starts with the file's name.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, &'static str> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // ASCII in UTF-16 is also valid UTF-8, with a zero beside each character.
    if has_errors || text.contains('\0') {
        return Err("is not UTF-8 text, or UTF-16 with a byte order mark; save it as UTF-8");
    }
    Ok(text)
}
