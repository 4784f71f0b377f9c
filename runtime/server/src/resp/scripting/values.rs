//! Conversions between Lua values and replies, by the rules of Redis for RESP2, and from pattern matches.
//!
//! Tables are read without their metamethods, so no conversion runs a script's code.

use bytes::BytesMut;
use mlua::{IntoLua, IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value};
use redis_protocol::resp2::types::OwnedFrame;

use super::patterns::{Capture, Match};
use crate::resp::reply::{Protocol, Writer};

/// A table can contain itself, or another one many times.
const REPLY_DEPTH_MAX: usize = 32;
pub(super) const REPLY_BYTES_MAX: usize = 8 << 20;
const REPLY_TOO_LARGE: &str = "the script's reply exceeds 8 MiB or 32 levels of arrays";
/// The fields by which a table stands for a RESP3 type, each with the Lua type that it must have for that.
const RESP3_FIELDS: [(&str, &str); 5] =
    [("double", "number"), ("map", "table"), ("set", "table"), ("big_number", "string"), ("verbatim_string", "table")];

/// Lets work that the instruction hook does not see obey the limit on time.
pub(super) type Check<'a> = &'a dyn Fn() -> mlua::Result<()>;

/// Converts the reply of a command.
pub(super) fn from_reply(lua: &Lua, reply: OwnedFrame) -> mlua::Result<Value> {
    match reply {
        OwnedFrame::Null => Ok(Value::Boolean(false)),
        OwnedFrame::Integer(number) => Ok(Value::Number(number as f64)),
        OwnedFrame::BulkString(bytes) => lua.create_string(bytes).map(Value::String),
        OwnedFrame::SimpleString(text) => lua.create_table_from([("ok", LuaString::wrap(text))]).map(Value::Table),
        OwnedFrame::Error(text) => lua.create_table_from([("err", text)]).map(Value::Table),
        OwnedFrame::Array(items) => sequence(lua, items.into_iter().map(|item| from_reply(lua, item))),
    }
}

/// Writes the result of a script. `check` is called for each table, and fails once the time is up.
pub(super) fn write_reply(value: &Value, protocol: Protocol, out: &mut BytesMut, check: Check<'_>) -> mlua::Result<()> {
    write_nested(value, protocol, out, 0, check)
}

fn write_nested(
    value: &Value,
    protocol: Protocol,
    out: &mut BytesMut,
    depth: usize,
    check: Check<'_>,
) -> mlua::Result<()> {
    let text_bytes = if let Value::String(text) = value { text.as_bytes().len() } else { 0 };
    if depth > REPLY_DEPTH_MAX || out.len() + text_bytes > REPLY_BYTES_MAX {
        return Err(mlua::Error::external(REPLY_TOO_LARGE));
    }
    let mut writer = Writer::new(out, protocol);
    match value {
        Value::Boolean(true) => writer.integer(1),
        Value::Integer(number) => writer.integer(*number),
        // As in C on x86-64, a number that is out of range becomes the lowest one.
        Value::Number(number) => writer.integer(if *number < -(i64::MIN as f64) { *number as i64 } else { i64::MIN }),
        Value::String(text) => writer.bulk(&text.as_bytes()),
        Value::Table(table) => return write_table(table, protocol, out, depth, check),
        _ => writer.null(),
    }
    Ok(())
}

fn write_table(
    table: &Table,
    protocol: Protocol,
    out: &mut BytesMut,
    depth: usize,
    check: Check<'_>,
) -> mlua::Result<()> {
    check()?;
    let room = REPLY_BYTES_MAX - out.len();
    let mut writer = Writer::new(out, protocol);
    if let Some(text) = text_field(table, "err", room)? {
        writer.error(text);
    } else if let Some(text) = text_field(table, "ok", room)? {
        writer.status(&text);
    } else {
        for (field, lua_type) in RESP3_FIELDS {
            let value: Value = table.raw_get(field)?;
            if lua_type == if value.is_integer() { "number" } else { value.type_name() } {
                return Err(mlua::Error::external(format!("a script cannot return the RESP3 type '{field}'")));
            }
        }
        writer.array(table.sequence_values::<Value>().count());
        for item in table.sequence_values() {
            write_nested(&item?, protocol, out, depth + 1, check)?;
        }
    }
    Ok(())
}

/// Returns the error line for a value that a script has raised.
pub(super) fn error_text(error: &Value) -> mlua::Result<String> {
    Ok(match error {
        Value::Table(table) => {
            text_field(table, "err", REPLY_BYTES_MAX)?.unwrap_or_else(|| "ERR unknown error".to_owned())
        }
        Value::String(text) if text.as_bytes().len() > REPLY_BYTES_MAX => {
            return Err(mlua::Error::external(REPLY_TOO_LARGE));
        }
        other => format!("ERR {}", other.to_string().unwrap_or_else(|_| "the error is not valid UTF-8".to_owned())),
    })
}

fn text_field(table: &Table, name: &str, bytes_max: usize) -> mlua::Result<Option<String>> {
    let Value::String(text) = table.raw_get(name)? else { return Ok(None) };
    // The conversion can triple the size.
    let text = (text.as_bytes().len() <= bytes_max).then(|| text.to_string_lossy());
    text.filter(|text| text.len() <= bytes_max).map(Some).ok_or_else(|| mlua::Error::external(REPLY_TOO_LARGE))
}

/// Returns the first and last position of a match and its captures; or nil; or false and the error of the pattern.
pub(super) fn from_match(lua: &Lua, text: &[u8], found: Result<Option<Match>, &str>) -> mlua::Result<MultiValue> {
    let Match { range, captures } = match found {
        Ok(Some(found)) => found,
        Ok(None) => return Value::Nil.into_lua_multi(lua),
        Err(error) => return (false, error).into_lua_multi(lua),
    };
    let captures = captures.into_iter().map(|capture| match capture {
        Capture::Position(at) => (at + 1).into_lua(lua),
        Capture::Text(range) => lua.create_string(&text[range]).map(Value::String),
    });
    [(range.start + 1).into_lua(lua), range.end.into_lua(lua)].into_iter().chain(captures).collect()
}

/// Builds an array item by item, because the number of values that Rust can hold at once is limited.
fn sequence(lua: &Lua, items: impl Iterator<Item = mlua::Result<Value>>) -> mlua::Result<Value> {
    let table = lua.create_table()?;
    (1..).zip(items).try_for_each(|(index, item)| table.raw_seti(index, item?))?;
    Ok(Value::Table(table))
}
