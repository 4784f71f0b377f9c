//! Writes a history to a file, as native JSONL or as Jepsen EDN.

use std::fmt::Write as _;
use std::io::{self, Write};

use crate::Value;
use crate::format::base64::encode_base64;
pub(crate) use crate::format::print::push_quoted;
use crate::format::print::{EDN_HEADER_PREFIX, edn};
use crate::history::value::FastSet;
use crate::history::{
    FailedCas, History, Kind, Level, Meaning, NEVER, Operation, OperationId, Outcome, TIME_MIN, Time,
};

/// Writes a history in the native JSONL format: a header, then one line per operation.
pub fn write_jsonl(history: &History, mut to: impl Write) -> io::Result<()> {
    let mut line = format!("{{\"quorate_history\":1,\"model\":\"kv\",\"clock\":\"{}\"", history.clock().name());
    if history.meaning().failed_cas == FailedCas::Never {
        line.push_str(",\"failed_cas\":\"never\"");
    }
    if !history.meaning().init.is_absent() {
        line.push_str(",\"init\":");
        push_json_value(&history.meaning().init, &mut line);
    }
    writeln!(to, "{line}}}")?;
    for operation in history.operations() {
        line.clear();
        write_operation(history, operation, &mut line);
        line.push('\n');
        to.write_all(line.as_bytes())?;
    }
    to.flush()
}

/// Writes a history as Jepsen EDN: one map per event, in time order, with keys as independent `[key value]` pairs.
///
/// Checking the export gives the same verdict. To that end, the first line is a comment with the semantics that EDN
/// cannot express: the meaning of nil reads and failed swaps, the initial value, and that events with equal times are
/// concurrent. Events also carry fields that Jepsen does not have: `:version`, `:level`, `:seen`, `:seek?`, and `:client` if a
/// client continues as another process. Other checkers ignore these, so their verdict may be weaker. Times are
/// converted to nanoseconds, as in Jepsen, if they fit.
///
/// # Errors
/// Returns an `InvalidInput` error with the reason if the history cannot be represented in EDN.
pub fn write_jepsen_edn(history: &History, to: impl Write) -> io::Result<()> {
    check_representable_in_edn(history).map_err(|reason| io::Error::new(io::ErrorKind::InvalidInput, reason))?;
    write_edn(history, history.meaning(), to)
}

/// Returns an error with the reason if the history cannot be written as EDN without changing its verdict.
pub(crate) fn check_representable_in_edn(history: &History) -> Result<(), String> {
    let ok_reads = |value: Value| {
        let is_match =
            move |read: &&Operation| read.kind == Kind::Read && read.outcome == Outcome::Ok && read.value == value;
        history.operations().iter().find(is_match)
    };
    if let (Some(any), Some(absent)) = (ok_reads(Value::Any), ok_reads(Value::Absent)) {
        return Err(format!(
            "one read did not report its value (line {}) and another read an absent value (line {}), but EDN uses \
             nil for both",
            any.line, absent.line
        ));
    }
    if history.keys().len() > 1
        && let Some(txn) = history.operations().iter().find(|operation| operation.kind == Kind::Txn)
    {
        return Err(format!(
            "the history has both a transaction (line {}) and other keys, which EDN can distinguish only as [k v] \
             tuples",
            txn.line
        ));
    }
    match history.operations().iter().find(|operation| contains_unknown(&operation.value)) {
        Some(operation) => {
            Err(format!("a value contains an unknown element (line {}), which EDN cannot represent", operation.line))
        }
        None => Ok(()),
    }
}

/// Returns whether a collection contains `Value::Any` at any depth.
fn contains_unknown(value: &Value) -> bool {
    let is_any = |value: &Value| *value == Value::Any || contains_unknown(value);
    match value {
        Value::List(items) | Value::Set(items) => items.iter().any(is_any),
        Value::Map(entries) => entries.iter().any(|(name, value)| is_any(name) || is_any(value)),
        _ => false,
    }
}

/// Returns the invocation and return events in EDN order. At equal times a return comes first if its client immediately
/// invokes another operation. Otherwise invocations come first, so that a checker that uses only the order sees the
/// overlap.
fn edn_events(history: &History) -> Vec<(Time, u8, u32, bool)> {
    let invocations: FastSet<(u32, u64)> =
        history.operations().iter().map(|operation| (operation.client.0, operation.invoke as u64)).collect();
    let mut edn_events = Vec::with_capacity(history.len() * 2);
    for (id, operation) in history.operations().iter().enumerate() {
        edn_events.push((operation.invoke, 1, id as u32, false));
        if operation.end() == NEVER {
            continue;
        }
        let client_continues = invocations.contains(&(operation.client.0, operation.ret as u64));
        let rank = match operation.invoke == operation.ret {
            true => 1,
            false if client_continues => 0,
            false => 2,
        };
        edn_events.push((operation.ret, rank, id as u32, true));
    }
    edn_events.sort_unstable();
    edn_events
}

/// Writes a history that passed `check_representable_in_edn`, with `meaning` in the header comment.
pub(crate) fn write_edn(history: &History, meaning: &Meaning, mut to: impl Write) -> io::Result<()> {
    // If any time overflows in nanoseconds, keep the original unit; only the order matters.
    let tick_ns = history.clock().tick_ns();
    let fits = |time: Time| time.checked_mul(tick_ns).is_some_and(|time| (TIME_MIN..NEVER).contains(&time));
    let times_fit = |operation: &Operation| fits(operation.invoke) && (operation.end() == NEVER || fits(operation.ret));
    let factor = if history.operations().iter().all(times_fit) { tick_ns } else { 1 };
    let any = history.operations().iter().any(|read| read.kind == Kind::Read && read.value == Value::Any);
    let nil = if any { "any" } else { "absent" };
    let failed_cas = match meaning.failed_cas {
        FailedCas::Mismatch => "mismatch",
        FailedCas::Never => "never",
    };
    writeln!(to, "{EDN_HEADER_PREFIX}order=times nil={nil} failed-cas={failed_cas} init={}", edn(&meaning.init))?;
    let tuples = !history.operations().iter().any(|operation| operation.kind == Kind::Txn);
    // A Jepsen process has at most one open operation. If the client's process is still busy, or its last operation
    // never returned, the client continues as a new process.
    let mut process: Vec<u32> = (0..history.clients().len() as u32).collect();
    let mut next_process = process.len() as u32;
    let mut busy = vec![false; process.len()];
    let mut process_of = vec![0; history.len()];
    for (index, (time, _, id, is_end)) in edn_events(history).into_iter().enumerate() {
        let operation = history.operation(id);
        let client = operation.client.0 as usize;
        if is_end {
            busy[client] &= process_of[id as usize] != process[client];
        } else {
            if busy[client] {
                process[client] = next_process;
                next_process += 1;
            }
            process_of[id as usize] = process[client];
            busy[client] = true;
        }
        let phase = match operation.outcome {
            _ if !is_end => "invoke",
            Outcome::Ok => "ok",
            Outcome::Fail => "fail",
            Outcome::Unknown => "info",
        };
        let (function, value) = jepsen_function_and_value(operation, is_end);
        let mut value_text = String::new();
        if tuples {
            value_text.push('[');
            push_quoted(history.key_name(operation.key), &mut value_text);
            value_text.push_str(&format!(" {value}]"));
        } else {
            value_text.push_str(&value);
        }
        let (process, time) = (process_of[id as usize], time * factor);
        let extra_fields =
            optional_edn_fields(operation, is_end, (process != operation.client.0).then_some(operation.client.0));
        writeln!(
            to,
            "{{:process {process}, :type :{phase}, :f :{function}, :value {value_text}, :time {time}, :index {index}{extra_fields}}}"
        )?;
    }
    to.flush()
}

/// Returns the `:f` name and the `:value` of an operation's event, as in Jepsen.
fn jepsen_function_and_value(operation: &Operation, is_end: bool) -> (&'static str, String) {
    let value = || edn(&operation.value);
    let result_or_nil = || if is_end && operation.outcome == Outcome::Ok { value() } else { "nil".to_string() };
    match operation.kind {
        Kind::Read => ("read", result_or_nil()),
        Kind::Write => ("write", value()),
        Kind::Cas => ("cas", format!("[{} {}]", edn(operation.expected()), value())),
        Kind::Append | Kind::Add | Kind::Remove | Kind::Enqueue | Kind::Txn | Kind::Send => {
            (operation.kind.name(), value())
        }
        Kind::Dequeue | Kind::Acquire | Kind::Release | Kind::Drain | Kind::Poll | Kind::Generate => {
            (operation.kind.name(), result_or_nil())
        }
    }
}

/// Formats the optional fields of an EDN event.
fn optional_edn_fields(operation: &Operation, is_end: bool, client: Option<u32>) -> String {
    let mut fields = String::new();
    if let Some(client) = client {
        fields.push_str(&format!(", :client {client}"));
    }
    if operation.is_final {
        fields.push_str(", :final? true");
    }
    if let Some(seek) = operation.seek() {
        fields.push_str(&format!(", :seek? {}", edn(&seek.to_value())));
    }
    if operation.level != Level::Unspecified {
        fields.push_str(&format!(", :level :{}", operation.level.name()));
    }
    let on_return_only = |value| if is_end { value } else { None };
    if let Some(version) = operation.version().filter(|_| is_end || operation.end() == NEVER) {
        fields.push_str(&format!(", :version {}", edn(version)));
    }
    if let Some(seen) = on_return_only(operation.seen()) {
        fields.push_str(&format!(", :seen {}", edn(seen)));
    }
    if let Some(error) = operation.error().filter(|_| is_end) {
        fields.push_str(", :error ");
        push_quoted(error, &mut fields);
    }
    fields
}

/// Appends the JSONL line of one operation to `line`.
fn write_operation(history: &History, operation: &Operation, line: &mut String) {
    let function =
        if operation.kind == Kind::Write && operation.value.is_absent() { "del" } else { operation.kind.name() };
    line.push_str("{\"p\":");
    push_quoted(history.client_name(operation.client), line);
    line.push_str(",\"f\":\"");
    line.push_str(function);
    line.push_str("\",\"k\":");
    push_quoted(history.key_name(operation.key), line);
    match operation.kind {
        Kind::Cas => {
            line.push_str(",\"from\":");
            push_json_value(operation.expected(), line);
            line.push_str(",\"to\":");
            push_json_value(&operation.value, line);
        }
        Kind::Write if operation.value.is_absent() => {}
        kind if kind.needs_no_value() && (operation.outcome != Outcome::Ok || kind == Kind::Release) => {}
        _ => {
            line.push_str(",\"v\":");
            push_json_value(&operation.value, line);
        }
    }
    if let Some(seen) = operation.seen() {
        line.push_str(",\"seen\":");
        push_json_value(seen, line);
    }
    let result = match operation.outcome {
        Outcome::Ok => "ok",
        Outcome::Fail => "fail",
        Outcome::Unknown => "info",
    };
    let ret = if operation.end() == NEVER { "null".to_string() } else { operation.ret.to_string() };
    line.push_str(&format!(",\"inv\":{},\"ret\":{ret},\"r\":\"{result}\"", operation.invoke));
    if let Some(version) = operation.version() {
        line.push_str(",\"ver\":");
        push_json_value(version, line);
    }
    if let Some(error) = operation.error() {
        line.push_str(",\"error\":");
        push_quoted(error, line);
    }
    if operation.is_final {
        line.push_str(",\"final\":true");
    }
    if let Some(seek) = operation.seek() {
        line.push_str(",\"seek\":");
        push_json_value(&seek.to_value(), line);
    }
    if operation.level != Level::Unspecified {
        line.push_str(",\"level\":\"");
        line.push_str(operation.level.name());
        line.push('"');
    }
    line.push('}');
}

/// Appends a value as JSON.
pub(crate) fn push_json_value(value: &Value, line: &mut String) {
    match value {
        Value::Absent => line.push_str("null"),
        Value::Any => line.push_str("{\"any\":1}"),
        Value::Int(number) => line.push_str(&number.to_string()),
        Value::Token(token) if is_json(token) => line.push_str(token),
        Value::Token(token) => {
            line.push_str("{\"edn\":");
            push_quoted(token, line);
            line.push('}');
        }
        Value::Fill { byte, len } => line.push_str(&format!("{{\"fill\":{byte},\"len\":{len}}}")),
        Value::Short(_) | Value::Long(_) => {
            let bytes = value.as_bytes().expect("both variants are byte strings");
            match std::str::from_utf8(bytes) {
                Ok(text) => push_quoted(text, line),
                Err(_) => line.push_str(&format!("{{\"b64\":\"{}\"}}", encode_base64(bytes))),
            }
        }
        Value::List(items) => push_json_items(items, line),
        Value::Set(items) => {
            line.push_str("{\"set\":");
            push_json_items(items, line);
            line.push('}');
        }
        Value::Map(entries) => {
            line.push_str("{\"map\":[");
            for (at, (name, value)) in entries.iter().enumerate() {
                line.push_str(if at > 0 { ",[" } else { "[" });
                push_json_value(name, line);
                line.push(',');
                push_json_value(value, line);
                line.push(']');
            }
            line.push_str("]}");
        }
    }
}

/// Returns whether a token is valid JSON that parses back to the same token.
fn is_json(token: &str) -> bool {
    let is_number = token.starts_with(|first: char| first.is_ascii_digit() || first == '-')
        && token.ends_with(|last: char| last.is_ascii_digit())
        && token.parse::<f64>().is_ok()
        && !token.ends_with(".0");
    is_number || matches!(token, "true" | "false")
}

fn push_json_items(items: &[Value], line: &mut String) {
    line.push('[');
    for (at, item) in items.iter().enumerate() {
        if at > 0 {
            line.push(',');
        }
        push_json_value(item, line);
    }
    line.push(']');
}

/// Appends the field that relates the integer times of a JSON report to the file's times, if they differ in scale.
pub(crate) fn push_json_time_decimals(history: &History, json: &mut String) {
    if let Some(notation) = history.notation().filter(|notation| notation.decimals > 0) {
        json.push_str(&format!(",\"time_decimals\":{}", notation.decimals));
    }
}

/// Appends one operation as a JSON object, including its ID and source line.
pub(crate) fn push_json_operation(history: &History, id: OperationId, json: &mut String) {
    let operation = history.operation(id);
    let function = operation.kind.name();
    let _ = write!(json, "{{\"id\":{id},\"line\":{},\"p\":", operation.line);
    push_quoted(history.client_name(operation.client), json);
    let _ = write!(json, ",\"f\":\"{function}\",\"k\":");
    push_quoted(history.key_name(operation.key), json);
    json.push_str(",\"v\":");
    push_json_value(&operation.value, json);
    if operation.kind == Kind::Cas {
        json.push_str(",\"from\":");
        push_json_value(operation.expected(), json);
    }
    if let Some(seen) = operation.seen() {
        json.push_str(",\"seen\":");
        push_json_value(seen, json);
    }
    if let Some(version) = operation.version() {
        json.push_str(",\"ver\":");
        push_json_value(version, json);
    }
    let result = match operation.outcome {
        Outcome::Ok => "ok",
        Outcome::Fail => "fail",
        Outcome::Unknown => "info",
    };
    let ret = if operation.end() == NEVER { "null".to_string() } else { operation.ret.to_string() };
    let _ = write!(json, ",\"inv\":{},\"ret\":{ret},\"r\":\"{result}\"}}", operation.invoke);
}
