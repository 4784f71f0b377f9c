//! Parses delimiter-separated values (commas, semicolons, tabs or bars) with named columns. Each row is one operation
//! or one event.
//!
//! Column names come from the caller or from the first row. An operation needs `op` (`f`), `invoke` (`start`) and
//! `return` (`end`). It may have `client` (`process`), `key`, `value` (`to`), `from` (`expected`), `seen`, `result`,
//! `version`, `level`, `error`, and `output` (a read's result, if `value` is a write's argument). An event needs
//! `process`, `type` and `f`, and may have `value`, `time`, `index` and the others. A column named `-` is skipped.
//! Case, spaces and unit suffixes (`start_ms`, `End (ns)`) are ignored when matching names. If all relevant columns are
//! present, unknown ones are skipped with a note.
//!
//! An empty field is absent, a quoted empty field is the empty string, and an unquoted number is a number. Times are
//! integers, decimals or ISO 8601 dates. An empty `return` means that the operation never ended. Without a `result`
//! column, every operation that ended is ok. A row without a client is its own client.

mod columns;
mod fields;
mod row;

use std::borrow::Cow;

pub(crate) use columns::is_header;
use columns::{Column, Table, header, separator_said};
use fields::{Field, Rows};
use row::Row;

use super::clock_time::{self, Moment};
use super::events::{Form, join};
use super::limits::Room;
use super::{NilReads, Order, Plain, ReadError, ReadOptions};
use crate::history::{History, Meaning, NEVER, Outcome, TIME_MIN};

pub(crate) fn read(bytes: &[u8], options: &ReadOptions, room: &mut Room) -> Result<Plain, ReadError> {
    let mut rows = Rows::new(bytes);
    if let Some(separator) = separator_said(bytes.split(|byte| *byte == b'\n').next().unwrap_or_default()) {
        rows.next_row()?;
        rows.separator = separator;
    } else {
        rows.separator = rows.guessed(options.columns.as_deref());
    }
    let titles = header(bytes).map_or(0, |(before, _)| before as u64);
    let (names, named_at) = match &options.columns {
        Some(columns) => (columns.split([',', ';', '\t', '|']).map(|name| name.trim().to_string()).collect(), 0),
        None => loop {
            let line = rows.line;
            let header = rows.next_row()?.ok_or_else(|| ReadError::at(1, "the file is empty"))?;
            if line > titles && !header.iter().all(|field| field.text.is_empty()) {
                break (header.into_iter().map(|field| field.text).collect::<Vec<String>>(), line);
            }
        },
    };
    let table = Table::new(names, rows.separator, named_at)?;
    let events = table.is_events();
    let needed: &[(Column, &str)] = if events {
        &[(Column::Called, "f"), (Column::Client, "process")]
    } else {
        &[(Column::Called, "op"), (Column::Invoke, "invoke"), (Column::Return, "return")]
    };
    for (needed, name) in needed {
        if !table.has(*needed) {
            return Err(ReadError::at(named_at, format!("there is no column \"{name}\"")));
        }
    }
    let mut notes = Vec::new();
    if rows.separator != b',' {
        notes.push(format!("fields separated by '{}'", rows.separator.escape_ascii()));
    }
    if options.columns.is_none()
        && named_at > 1
        && separator_said(bytes.split(|byte| *byte == b'\n').next().unwrap_or_default()).is_none()
    {
        notes.push(format!("skipped {} lines above the column names", named_at - 1));
    }
    for name in &table.passed_over {
        notes.push(format!("skipped column \"{name}\""));
    }
    let mut read =
        if events { read_events(&mut rows, &table, options, room) } else { read_operations(&mut rows, &table, room) }?;
    read.notes.splice(0..0, notes);
    Ok(read)
}

/// Calls `each` for every non-empty row.
fn for_each_row(
    rows: &mut Rows<'_>,
    table: &Table,
    mut each: impl FnMut(Row<'_>, u64) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    loop {
        let line = rows.line;
        let Some(mut fields) = rows.next_row()? else { return Ok(()) };
        let is_empty = |field: &Field| field.text.is_empty() && !field.quoted;
        if fields.iter().all(is_empty) {
            continue;
        }
        while fields.len() > table.columns.len() && fields.last().is_some_and(is_empty) {
            fields.pop();
        }
        if fields.len() != table.columns.len() {
            let reason = format!("the row has {} fields, but there are {} columns", fields.len(), table.columns.len());
            return Err(ReadError::at(line, reason));
        }
        each(Row { table, fields: &fields }, line)?;
    }
}

fn read_operations(rows: &mut Rows<'_>, table: &Table, room: &mut Room) -> Result<Plain, ReadError> {
    let mut history = History::new();
    let (mut moments, mut own) = (Vec::new(), 0u64);
    for_each_row(rows, table, |row, line| {
        let client = row.text(Column::Client);
        own += u64::from(client.is_empty());
        let name = if client.is_empty() { Cow::Owned(format!("line {line}")) } else { client.into() };
        let client = history.client(&name);
        let key = history.key(row.text(Column::Key));
        let (mut operation, times) = row.operation(client, key).map_err(|reason| ReadError::at(line, reason))?;
        operation.line = line as u32;
        room.take_operation(&operation)?;
        room.take(size_of::<[Moment; 2]>(), line)?;
        room.take_names(&history, line)?;
        history.push(operation);
        moments.push(times);
        Ok(())
    })?;
    let mut notes = Vec::new();
    if own > 0 {
        notes.push(format!("{own} rows have no client; each is treated as its own client"));
    }
    let all = moments.iter().flat_map(|(invoke, ret)| [Some(invoke), ret.as_ref()]).flatten();
    let scale = clock_time::Scale::of(all, table.unit);
    history.set_clock(scale.clock());
    for (operation, (invoke, ret)) in history.operations_mut().iter_mut().zip(moments) {
        let line = u64::from(operation.line);
        let time = |moment: Moment| {
            let time = scale.time(moment).filter(|time| (TIME_MIN..NEVER).contains(time));
            time.ok_or_else(|| ReadError::at(line, "a time is out of range"))
        };
        operation.invoke = time(invoke)?;
        let ret = ret.map(time).transpose()?;
        if ret.is_some_and(|ret| ret < operation.invoke) {
            return Err(ReadError::at(line, "an operation returns before it was invoked"));
        }
        operation.ret = ret.filter(|_| operation.outcome != Outcome::Unknown).unwrap_or(NEVER);
    }
    Ok(Plain { history, notes })
}

fn read_events(rows: &mut Rows<'_>, table: &Table, options: &ReadOptions, room: &mut Room) -> Result<Plain, ReadError> {
    let (mut events, mut moments, mut passed_over) = (Vec::new(), Vec::new(), 0);
    for_each_row(rows, table, |row, line| {
        match row.event(line).map_err(|reason| ReadError::at(line, reason))? {
            Some((event, moment)) => {
                room.take(event.bytes() + size_of::<Moment>(), line)?;
                events.push(event);
                moments.push(moment);
            }
            None => passed_over += 1,
        }
        Ok(())
    })?;
    let scale = clock_time::Scale::of(moments.iter().flatten(), table.unit);
    let to_ns = scale.clock().tick_ns();
    for (event, moment) in events.iter_mut().zip(moments) {
        event.time = moment.and_then(|moment| scale.time(moment)?.checked_mul(to_ns));
    }
    let form = Form { nil: NilReads::Absent, meaning: Meaning::default(), passed_over, order: Order::Events };
    let joined = join(events, form, options, room)?;
    Ok(Plain { history: joined.history, notes: joined.notes })
}
