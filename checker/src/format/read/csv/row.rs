//! Converts one CSV row to an operation or an event.

use super::columns::{Column, Table};
use super::fields::Field;
use crate::Value;
use crate::format::read::clock_time::RawTime;
use crate::format::read::error_field::outcome_of_error;
use crate::format::read::event::{Event, EventExtras, Phase, ValueField};
use crate::history::{Kind, Level, NEVER, Operation, Outcome};

pub(super) struct Row<'a> {
    pub(super) table: &'a Table,
    pub(super) fields: &'a [Field],
}

impl<'a> Row<'a> {
    fn field(&self, wanted: Column) -> Option<&'a Field> {
        self.table.columns.iter().position(|column| *column == wanted).map(|at| &self.fields[at])
    }

    pub(super) fn text(&self, wanted: Column) -> &'a str {
        self.field(wanted).map_or("", |field| field.text.as_str())
    }

    fn value(&self, wanted: Column) -> Value {
        self.field(wanted).map_or(Value::Absent, Field::value)
    }

    pub(super) fn is_given(&self, wanted: Column) -> bool {
        self.field(wanted).is_some_and(|field| field.quoted || !field.text.is_empty())
    }

    /// Returns `reason` with the name of the offending column appended.
    fn column_error(&self, at: Column, reason: &str) -> String {
        let name = self.table.columns.iter().position(|column| *column == at).map(|at| self.table.names[at].trim());
        format!("{reason} (column {})", name.unwrap_or("?"))
    }

    fn time(&self, wanted: Column) -> Result<Option<RawTime>, String> {
        match self.text(wanted) {
            "" => Ok(None),
            text => match RawTime::parse(text, self.table.allows_decimal_comma) {
                Some(raw_time) => Ok(Some(raw_time)),
                None => Err(self.column_error(wanted, &format!("\"{text}\" is not a valid time"))),
            },
        }
    }

    /// Returns the text of each time field.
    pub(super) fn time_texts(&self) -> [&'a str; 3] {
        [Column::Invoke, Column::Return, Column::Time].map(|column| self.text(column))
    }

    /// Returns the fields that hold values.
    pub(super) fn value_fields(&self) -> impl Iterator<Item = &'a Field> {
        [Column::Value, Column::Output, Column::Expected, Column::Seen]
            .into_iter()
            .filter_map(|column| self.field(column))
    }

    pub(super) fn is_delete(&self) -> bool {
        Kind::is_delete_name(self.text(Column::Function).as_bytes())
    }

    fn kind(&self) -> Result<Kind, String> {
        let function = self.text(Column::Function).trim_start_matches(':');
        let kind = Kind::from_name(function.as_bytes())
            .ok_or_else(|| self.column_error(Column::Function, &format!("unknown operation \"{function}\"")))?;
        let has_value_column = self.table.has(Column::Value) || self.table.has(Column::Output);
        if !has_value_column && (kind == Kind::Read || !kind.needs_no_value()) {
            return Err("there is no column \"value\"".to_string());
        }
        Ok(kind)
    }

    fn outcome(&self, has_ended: bool) -> Result<Outcome, String> {
        Ok(match self.text(Column::Result).trim_start_matches(':').to_ascii_lowercase().as_str() {
            "" if has_ended => outcome_of_error(self.text(Column::Error)).ok_or_else(|| {
                self.column_error(
                    Column::Error,
                    "the row has an error but no result; put ok, fail or info in a column \"result\"",
                )
            })?,
            "" | "info" | "unknown" | "timeout" | "timed out" | "indeterminate" => Outcome::Unknown,
            "ok" | "success" | "succeeded" | "true" => Outcome::Ok,
            "fail" | "failed" => Outcome::Fail,
            other => return Err(self.column_error(Column::Result, &format!("unknown result \"{other}\""))),
        })
    }

    /// Returns the operation's value: from the output column if there is one and the value comes from the result,
    /// otherwise from the value column.
    fn value_of(&self, kind: Kind) -> Value {
        // The value of a delete, such as the old value or a count, is not written.
        if self.is_delete() {
            return Value::Absent;
        }
        let uses_output = kind.value_comes_from_result() && self.table.has(Column::Output);
        self.value(if uses_output { Column::Output } else { Column::Value })
    }

    /// Converts the row to an operation. Its times are returned separately, not yet scaled.
    pub(super) fn operation(
        &self,
        client: crate::ClientId,
        key: crate::KeyId,
    ) -> Result<(Operation, (RawTime, Option<RawTime>)), String> {
        let kind = self.kind()?;
        let invoke = self
            .time(Column::Invoke)?
            .ok_or_else(|| self.column_error(Column::Invoke, "the invocation time is missing"))?;
        // Recorders for Porcupine write the largest integer for an operation that never returned.
        let ret = self.time(Column::Return)?.filter(|ret| ret.whole != NEVER);
        let outcome = self.outcome(ret.is_some())?;
        if outcome != Outcome::Unknown && ret.is_none() {
            return Err(self.column_error(Column::Return, "the operation has an outcome but no return time"));
        }
        let mut operation = Operation::new(client, key, kind, self.value_of(kind), 0, 0);
        operation.outcome = outcome;
        if kind == Kind::Cas {
            if !self.table.has(Column::Expected) {
                return Err("a cas also needs the column \"from\"".to_string());
            }
            operation.set_expected(self.value(Column::Expected));
        }
        if self.is_given(Column::Seen) {
            operation.set_seen(Some(self.value(Column::Seen)));
        }
        if self.is_given(Column::Version) {
            operation.set_version(Some(self.value(Column::Version)));
        }
        if self.is_given(Column::Error) {
            operation.set_error(Some(self.text(Column::Error)));
        }
        operation.level = self.level()?;
        operation.is_final = self.text(Column::Final).eq_ignore_ascii_case("true");
        Ok((operation, (invoke, ret)))
    }

    fn level(&self) -> Result<Level, String> {
        let level = self.text(Column::Level);
        Level::from_name(level).ok_or_else(|| self.column_error(Column::Level, &format!("unknown level \"{level}\"")))
    }

    /// Converts the row to an event. Returns `None` for a nemesis event.
    pub(super) fn event(&self, line: u64) -> Result<Option<Event<'static>>, String> {
        let client = self.text(Column::Client);
        if client.trim_start_matches(':') == "nemesis" {
            return Ok(None);
        }
        if client.is_empty() {
            return Err(self.column_error(Column::Client, "the process is missing"));
        }
        let phase = self.text(Column::EventType).trim_start_matches(':').to_ascii_lowercase();
        let phase = Phase::from_name(&phase)
            .ok_or_else(|| self.column_error(Column::EventType, &format!("unknown event type \"{phase}\"")))?;
        let kind = self.kind()?;
        let mut value = match phase {
            Phase::Invoke if kind.value_comes_from_result() => self.value(Column::Value),
            Phase::Invoke | Phase::Completed(_) => self.value_of(kind),
        };
        if kind == Kind::Cas && self.table.has(Column::Expected) && self.is_given(Column::Expected) {
            value = Value::list(vec![self.value(Column::Expected), value]);
        }
        let given = |column| self.is_given(column).then(|| self.value(column));
        let extras = EventExtras {
            key: self.is_given(Column::Key).then(|| self.text(Column::Key).to_string().into()),
            error: self.is_given(Column::Error).then(|| self.text(Column::Error).to_string()),
            version: given(Column::Version),
            seen: given(Column::Seen),
            level: self.level()?,
            ..EventExtras::default()
        };
        let index = RawTime::parse(self.text(Column::Index), false).and_then(RawTime::as_integer);
        let event = Event {
            line,
            client: client.to_string().into(),
            phase,
            kind,
            is_final: self.text(Column::Final).eq_ignore_ascii_case("true"),
            value,
            value_field: ValueField::new(self.text(Column::Function), true, false),
            time: self.time(Column::Time)?,
            index,
            extras: Some(Box::new(extras)),
        };
        Ok(Some(event))
    }
}
