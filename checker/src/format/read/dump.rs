//! Parses a replica dump: one JSON object for each replica and key, in any layout that a history may have.

use super::json::Scanner;
use super::lookalike::{Lookalike, UnknownFields, misnamed_field};
use super::objects::ObjectSplitter;
use super::unknown_fields::IgnoredFields;
use super::{Format, ReadError, text};
use crate::Value;
use crate::history::{Time, TimeNotation};

/// What one replica holds for one key.
pub(crate) struct DumpEntry {
    pub(crate) at: Option<Time>,
    pub(crate) replica: String,
    pub(crate) key: String,
    pub(crate) values: Vec<Value>,
}

/// Calls `each` for every entry, and returns the unknown fields. Times are scaled like those of the history that has
/// `notation`.
pub(crate) fn for_each_entry(
    bytes: &[u8],
    notation: &TimeNotation,
    mut each: impl FnMut(DumpEntry),
) -> Result<IgnoredFields, ReadError> {
    let bytes = text::normalize(bytes, Format::Jsonl, &mut Vec::new())?;
    let mut objects = ObjectSplitter::new(&bytes);
    let mut ignored = IgnoredFields::default();
    while let Some((line, object)) = objects.next_object()? {
        let mut scanner = Scanner::new(object);
        let entry = entry(&mut scanner, notation, &mut ignored);
        each(entry.map_err(|reason| objects.locate_error(line, object, &scanner, &reason))?);
    }
    Ok(ignored)
}

fn entry(scanner: &mut Scanner<'_>, notation: &TimeNotation, ignored: &mut IgnoredFields) -> Result<DumpEntry, String> {
    let (mut at, mut replica, mut key, mut values) = (None, None, None, None::<Vec<Value>>);
    let mut unknown = UnknownFields::default();
    scanner.object(|scanner, name| {
        match name {
            b"at" => at = Some(time(scanner, notation)?),
            b"n" => replica = Some(name_of(&scanner.value()?)),
            b"k" => key = Some(name_of(&scanner.value()?)),
            b"v" => values.get_or_insert_default().push(scanner.value()?),
            b"vs" => match scanner.value()? {
                Value::List(items) => values.get_or_insert_default().extend(items.iter().cloned()),
                _ => return Err("\"vs\" must be a list".to_string()),
            },
            _ => {
                unknown.add(name);
                unknown.claims.add(name, "");
                scanner.skip_value()?;
            }
        }
        Ok(())
    })?;
    let key = key.ok_or("\"k\" (the key) is missing")?;
    let replica = replica.ok_or("\"n\" (the replica) is missing")?;
    if let (None, Some(name)) = (&values, unknown.resembling(Lookalike::Value)) {
        return Err(misnamed_field(name, "v"));
    }
    ignored.add(&unknown.claims);
    Ok(DumpEntry { at, replica, key, values: values.unwrap_or_default() })
}

fn time(scanner: &mut Scanner<'_>, notation: &TimeNotation) -> Result<Time, &'static str> {
    let time = scanner.timestamp().ok().flatten().ok_or("\"at\" must be a number or a date")?;
    // Beside a history of dates, a number counts nanoseconds since the Unix epoch.
    let is_scaled = notation.date_offset_minutes.is_some() && time.date_offset_minutes().is_none();
    let decimals = if is_scaled { 0 } else { notation.decimals };
    if time.decimals() > decimals {
        // Rounding could merge two snapshots.
        return Err("\"at\" has more decimal places than the times of the history; round it");
    }
    time.scaled(decimals).ok_or("\"at\" is out of range")
}

fn name_of(value: &Value) -> String {
    let text = value.as_bytes().and_then(|bytes| std::str::from_utf8(bytes).ok());
    text.map_or_else(|| value.to_string(), str::to_string)
}
