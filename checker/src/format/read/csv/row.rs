//! Converts one CSV row to an operation or an event.

use super::columns::{Column, Table};
use super::fields::Field;
use crate::Value;
use crate::format::read::clock_time::RawTime;
use crate::format::read::error_field::outcome_of_error;
use crate::format::read::event::{Event, EventExtras, Phase, ValueField};
use crate::format::read::reply;
use crate::format::read::result_fields::{check_expected, is_blank, is_word, parse_flag, reconcile};
use crate::format::read::unknown_fields::Claims;
use crate::history::value::FastSet;
use crate::history::{Kind, Level, NEVER, Operation, Outcome};

#[derive(Clone, Copy)]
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
        let ret = self.return_time()?;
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
        operation.is_final = parse_flag("final", self.text(Column::Final))?;
        reconcile(&mut operation)?;
        Ok((operation, (invoke, ret)))
    }

    fn level(&self) -> Result<Level, String> {
        let level = self.text(Column::Level);
        Level::from_name(level).ok_or_else(|| self.column_error(Column::Level, &format!("unknown level \"{level}\"")))
    }

    fn is_nemesis(&self) -> bool {
        self.table.holds_events() && self.text(Column::Client).trim_start_matches(':') == "nemesis"
    }

    fn return_time(&self) -> Result<Option<RawTime>, String> {
        let text = self.text(Column::Return).trim_start_matches('+');
        if text.eq_ignore_ascii_case("inf") || text.eq_ignore_ascii_case("infinity") {
            return Ok(None);
        }
        // Recorders for Porcupine write the largest integer for an operation that never returned.
        Ok(self.time(Column::Return)?.filter(|ret| ret.whole != NEVER))
    }

    /// Returns the type of an event. A row that holds a whole operation counts as its completion.
    fn phase(&self) -> Result<Phase, String> {
        if !self.table.holds_events() {
            return self.outcome(self.return_time()?.is_some()).map(Phase::Completed);
        }
        let phase = self.text(Column::EventType).trim_start_matches(':').to_ascii_lowercase();
        Phase::from_name(&phase)
            .ok_or_else(|| self.column_error(Column::EventType, &format!("unknown event type \"{phase}\"")))
    }

    /// Returns whether the row gives an empty field as the value to write.
    pub(super) fn writes_empty_text(&self) -> bool {
        let has_argument = !self.table.holds_events() || self.phase() == Ok(Phase::Invoke);
        let is_write = self.kind().is_ok_and(|kind| !kind.needs_no_value()) && !self.is_delete();
        has_argument && is_write && self.text(Column::Value).is_empty()
    }

    /// Fails if a field that the operation or event does not take from the row holds a result. `incremented_keys` has
    /// the keys of the earlier adds that completed.
    pub(super) fn check_unused_fields(&self, incremented_keys: &mut FastSet<String>) -> Result<(), String> {
        if self.is_nemesis() {
            return Ok(());
        }
        let kind = self.kind()?;
        check_expected(kind, &self.value(Column::Expected))?;
        let Phase::Completed(outcome) = self.phase()? else { return Ok(()) };

        let mut claims = Claims::default();
        for (name, field) in self.table.names.iter().zip(self.fields) {
            if self.table.skipped_columns.iter().any(|skipped| skipped == name.trim()) {
                claims.add(name.trim().as_bytes(), &field.text);
            }
        }
        let is_nil = self.is_delete() || kind.value_comes_from_result() && is_blank(&self.value_of(kind));
        claims.check(kind, outcome, is_nil)?;

        if !self.table.has(Column::Output) || self.is_delete() {
            return Ok(());
        }
        let is_later_add = kind == Kind::Add && !incremented_keys.insert(self.text(Column::Key).to_string());
        self.check_output(kind, outcome, is_later_add).map_err(|reason| self.column_error(Column::Output, &reason))
    }

    /// Fails if the check would use only one of the input and the output, and the other may be a result.
    fn check_output(&self, kind: Kind, outcome: Outcome, is_later_add: bool) -> Result<(), String> {
        let (input, output) = (self.value(Column::Value), self.value(Column::Output));
        let is_acknowledged = is_blank(&output) || reply::is_acknowledgement(&output) || is_word(&output, "true");
        match (kind, outcome) {
            (Kind::Cas, Outcome::Ok) => reply::check_swap_result(&input, &output),
            (Kind::Cas, Outcome::Fail) => reply::check_swap_failure(&input, &output),
            (_, Outcome::Fail | Outcome::Unknown) => Ok(()),
            _ if kind.value_comes_from_result() && is_blank(&output) && !is_blank(&input) => {
                Err(format!("the {} has the value {input}, but its result is blank", kind.name()))
            }
            _ if kind.value_comes_from_result() || is_acknowledged => Ok(()),
            // Only the first add of a key returns the same number whether that is its amount or the total.
            _ if output == input && !is_later_add => Ok(()),
            _ => Err(format!(
                "the {} returned {output}, but the result of a write cannot be checked; leave this field blank",
                kind.name()
            )),
        }
    }

    /// Converts the row to an event. Returns `None` for a nemesis event.
    pub(super) fn event(&self, line: u64) -> Result<Option<Event<'static>>, String> {
        let client = self.text(Column::Client);
        if self.is_nemesis() {
            return Ok(None);
        }
        if client.is_empty() {
            return Err(self.column_error(Column::Client, "the process is missing"));
        }
        let phase = self.phase()?;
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
            is_final: parse_flag("final", self.text(Column::Final))?,
            value,
            value_field: ValueField::new(self.text(Column::Function), true, false),
            time: self.time(Column::Time)?,
            index,
            extras: Some(Box::new(extras)),
        };
        Ok(Some(event))
    }
}
