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
//! An empty field is absent, a quoted empty field is the empty string unless every text is quoted, and an unquoted
//! integer is a number. Times are integers, decimals or ISO 8601 dates. An empty or infinite `return` means that the
//! operation never ended. Without a `result` column, an operation that ended without an error is ok. A row without a
//! client is its own client.

mod columns;
mod digit_grouping;
mod fields;
mod quoting;
mod row;
mod spellings;

use std::borrow::Cow;

pub(crate) use columns::is_header;
use columns::{Column, Table, declared_separator, header};
use digit_grouping::DigitGrouping;
use fields::{Field, Rows};
use quoting::QuotedEmpty;
use row::Row;
use spellings::{Spellings, parse_numbers};

use super::clock_time::RawTime;
use super::events::{FormatDefaults, pair_events};
use super::limits::ReadLimits;
use super::missing_keys::{EmptyKey, check_keys};
use super::text::{ESCAPE, escape_code_error};
use super::time_scale::TimeScale;
use super::{Keys, NilReads, Order, ParsedHistory, ReadError, ReadOptions, no_effect};
use crate::history::value::FastSet;
use crate::history::{History, Meaning, NEVER, Outcome};

pub(crate) fn read(bytes: &[u8], options: &ReadOptions, limits: &mut ReadLimits) -> Result<ParsedHistory, ReadError> {
    let mut rows = Rows::new(bytes);
    if let Some(separator) = declared_separator(bytes.split(|byte| *byte == b'\n').next().unwrap_or_default()) {
        rows.next_row()?;
        rows.separator = separator;
    } else {
        rows.separator = rows.guess_separator(options.columns.as_deref());
    }
    let title_lines = header(bytes).map_or(0, |(before, _)| before as u64);
    let (names, header_line) = match &options.columns {
        Some(columns) => (columns.split([',', ';', '\t', '|']).map(|name| name.trim().to_string()).collect(), 0),
        None => loop {
            let line = rows.line;
            let header = rows.next_row()?.ok_or_else(|| ReadError::at(1, "the file is empty"))?;
            if line > title_lines && !header.iter().all(|field| field.text.is_empty()) {
                break (header.into_iter().map(|field| field.text).collect::<Vec<String>>(), line);
            }
        },
    };
    let table = Table::new(names, rows.separator, header_line)?;
    let is_event_table = table.holds_events();
    let needed: &[(Column, &str)] = if is_event_table {
        &[(Column::Function, "f"), (Column::Client, "process")]
    } else {
        &[(Column::Function, "op"), (Column::Invoke, "invoke"), (Column::Return, "return")]
    };
    for (needed, name) in needed {
        if !table.has(*needed) {
            return Err(ReadError::at(header_line, format!("there is no column \"{name}\"")));
        }
    }
    let mut notes = Vec::new();
    if rows.separator != b',' {
        notes.push(format!("fields separated by '{}'", rows.separator.escape_ascii()));
    }
    if options.columns.is_none()
        && header_line > 1
        && declared_separator(bytes.split(|byte| *byte == b'\n').next().unwrap_or_default()).is_none()
    {
        notes.push(format!("skipped {} lines above the column names", header_line - 1));
    }
    for name in &table.skipped_columns {
        notes.push(format!("skipped column \"{name}\""));
    }
    let (mut read, spellings) = if is_event_table {
        read_events(&mut rows, &table, options, limits)
    } else {
        let given = [("--order", options.order.is_some()), ("--keys", options.keys != Keys::Auto)];
        for (flag, _) in given.into_iter().filter(|(_, is_given)| *is_given) {
            notes.push(no_effect(flag, "every row is a whole operation"));
        }
        read_operations(&mut rows, &table, limits)
    }?;
    read.notes.extend(spellings.resolve(&mut read.history));
    parse_numbers(&mut read.history, table.allows_decimal_comma)?;
    read.notes.splice(0..0, notes);
    Ok(read)
}

/// Calls `each` for every non-empty row. Returns the spellings of the values.
fn for_each_row(
    rows: &mut Rows<'_>,
    table: &Table,
    mut each: impl FnMut(Row<'_>, u64) -> Result<(), ReadError>,
) -> Result<Spellings, ReadError> {
    let mut spellings = Spellings::default();
    let mut grouping = DigitGrouping::default();
    let quoted_empty = QuotedEmpty::of(rows.clone(), table);
    let mut incremented_keys = FastSet::default();
    loop {
        let line = rows.line;
        let Some(mut fields) = rows.next_row()? else { return grouping.finish("time").map(|()| spellings) };
        // Keys and values are opaque, so a colour code would make two of one.
        if fields.iter().any(|field| !field.quoted && field.text.as_bytes().contains(&ESCAPE)) {
            return Err(escape_code_error(line));
        }
        quoted_empty.apply(&mut fields, table);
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
        let row = Row { table, fields: &fields };
        if table.allows_decimal_comma {
            row.time_texts().into_iter().for_each(|text| grouping.observe(text, line));
        }
        row.value_fields().for_each(|field| spellings.observe(field));
        each(row, line)?;
        row.check_unused_fields(&mut incremented_keys).map_err(|reason| ReadError::at(line, reason))?;
    }
}

fn read_operations(
    rows: &mut Rows<'_>,
    table: &Table,
    limits: &mut ReadLimits,
) -> Result<(ParsedHistory, Spellings), ReadError> {
    let mut history = History::new();
    let (mut raw_times, mut anonymous_rows) = (Vec::new(), 0u64);
    let (mut empty_key, mut first_write_line) = (EmptyKey::Blank, None);
    let spellings = for_each_row(rows, table, |row, line| {
        let client = row.text(Column::Client);
        anonymous_rows += u64::from(client.is_empty());
        let name = if client.is_empty() { Cow::Owned(format!("line {line}")) } else { client.into() };
        let client = history.client(&name);
        let key = history.key(row.text(Column::Key));
        let (mut operation, times) = row.operation(client, key).map_err(|reason| ReadError::at(line, reason))?;
        operation.line = line as u32;
        limits.charge_operation(&operation)?;
        limits.charge(size_of::<[RawTime; 2]>(), line)?;
        limits.charge_names(&history, line)?;
        if row.is_given(Column::Key) && row.text(Column::Key).is_empty() {
            empty_key = EmptyKey::Named;
        }
        if !operation.kind.needs_no_value() && !row.is_delete() {
            first_write_line.get_or_insert(line);
        }
        history.push(operation);
        raw_times.push(times);
        Ok(())
    })?;
    if let Some(line) = first_write_line
        && history.operations().iter().all(|operation| operation.value.is_absent())
    {
        let reason = "the write has no value, and neither has any other row; the column must be named \"value\"";
        return Err(ReadError::at(line, reason));
    }
    let mut notes = Vec::from_iter(check_keys(&history, empty_key)?);
    if anonymous_rows > 0 {
        notes.push(format!("{anonymous_rows} rows have no client; each is treated as its own client"));
    }
    let all = raw_times.iter().zip(history.operations()).flat_map(|((invoke, ret), operation)| {
        [Some(*invoke), *ret].into_iter().flatten().map(|time| (time, u64::from(operation.line)))
    });
    let scale = TimeScale::of(all, table.unit)?;
    history.set_notation(scale.clock, scale.notation.clone());
    for (operation, (invoke, ret)) in history.operations_mut().iter_mut().zip(raw_times) {
        let line = u64::from(operation.line);
        operation.invoke = scale.time(invoke);
        let ret = ret.map(|ret| scale.time(ret));
        if ret.is_some_and(|ret| ret < operation.invoke) {
            return Err(ReadError::at(line, "an operation returns before it was invoked"));
        }
        operation.ret = ret.filter(|_| operation.outcome != Outcome::Unknown).unwrap_or(NEVER);
    }
    Ok((ParsedHistory { history, notes, unknown_fields: table.skipped_columns.clone() }, spellings))
}

fn read_events(
    rows: &mut Rows<'_>,
    table: &Table,
    options: &ReadOptions,
    limits: &mut ReadLimits,
) -> Result<(ParsedHistory, Spellings), ReadError> {
    let (mut events, mut skipped_events) = (Vec::new(), 0);
    let spellings = for_each_row(rows, table, |row, line| {
        match row.event(line).map_err(|reason| ReadError::at(line, reason))? {
            Some(event) => {
                limits.charge(event.bytes(), line)?;
                events.push(event);
            }
            None => skipped_events += 1,
        }
        Ok(())
    })?;
    let defaults = FormatDefaults {
        nil: NilReads::Absent,
        meaning: Meaning::default(),
        skipped_events,
        order: Order::Events,
        unit: table.unit,
    };
    let paired = pair_events(events, defaults, options, limits)?;
    let unknown_fields = table.skipped_columns.clone();
    Ok((ParsedHistory { history: paired.history, notes: paired.notes, unknown_fields }, spellings))
}
