//! Reads the parts of replies. Each function returns `None` for a reply of another form.

use crate::internal::connection::Reply;

pub(crate) const UNEXPECTED_REPLY: &str = "the reply has an unexpected form";

/// Returns a field of a map, which RESP2 sends as an array of names and values.
pub(crate) fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    items(map)?.as_chunks().0.iter().find(|[key, _]| bytes(key) == Some(name.as_bytes())).map(|[_, value]| value)
}

pub(crate) fn text_field(map: &Reply, name: &str) -> Option<String> {
    String::from_utf8(bytes(field(map, name)?)?.to_vec()).ok()
}

pub(crate) fn number_field(map: &Reply, name: &str) -> Option<u64> {
    u64::try_from(integer(field(map, name)?)?).ok()
}

pub(crate) fn integer(reply: &Reply) -> Option<i64> {
    if let Reply::Integer(number) = reply { Some(*number) } else { None }
}

pub(crate) fn items(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(items) = reply { Some(items) } else { None }
}

pub(crate) fn bytes(reply: &Reply) -> Option<&[u8]> {
    if let Reply::BulkString(bytes) = reply { Some(bytes) } else { None }
}

/// Returns the strings of an array.
pub(crate) fn strings(reply: &Reply) -> Option<Vec<Vec<u8>>> {
    items(reply)?.iter().map(|item| bytes(item).map(<[u8]>::to_vec)).collect()
}

/// Returns whether a conditional write was applied.
pub(crate) fn flag(reply: &Reply) -> Option<bool> {
    integer(reply).map(|number| number == 1)
}
