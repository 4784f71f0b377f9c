//! Changes each field of a completion, for every format, operation and outcome. The change must be noticed, by another
//! verdict or by a refusal with a line number, unless [`IRRELEVANT`] declares that the field says nothing. The manual's
//! list of irrelevant fields is generated from that table.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use crate::inputs::check;
use crate::options::options;
use crate::scaled::scaled;
use crate::support_page;
use quorate_checker::{ReadError, RunError};

/// An operation's name, argument, result and outcome. Values are valid as JSON, and as EDN but for `null`.
type Call = (&'static str, &'static str, &'static str, &'static str);

/// The fields of a completion, by their names in the native format.
type Fields = BTreeMap<&'static str, String>;

const PUT: Call = ("put", "1", "1", "ok");
const ADD: Call = ("add", "1", "1", "ok");
const ENQUEUE: Call = ("enqueue", "1", "1", "ok");
const ACQUIRE: Call = ("acquire", "null", "5", "ok");
const RELEASE: Call = ("release", "null", "null", "ok");
const SEND: Call = ("send", r#"[["send","a",7]]"#, r#"[["send","a",[0,7]]]"#, "ok");
const POLL: Call = ("poll", r#"[["poll"]]"#, r#"[["poll",{"a":[[0,7]]}]]"#, "ok");
const APPEND: Call = ("txn", r#"[["append",1,2]]"#, r#"[["append",1,2]]"#, "ok");
const READ_LIST: Call = ("txn", r#"[["r",1,null]]"#, r#"[["r",1,[2]]]"#, "ok");

const fn get(result: &'static str) -> Call {
    ("get", "null", result, "ok")
}

/// Valid histories: the model, the operations of one client, and the position of the one that is changed.
const CASES: [(&str, &[Call], usize); 30] = [
    ("auto", &[PUT, get("1")], 0),
    ("auto", &[PUT, get("1")], 1),
    ("auto", &[PUT, ("del", "null", "null", "ok"), get("null")], 1),
    ("auto", &[PUT, ("cas", "[1,2]", "[1,2]", "ok"), get("2")], 1),
    ("auto", &[PUT, ("cas", "[3,2]", "[3,2]", "fail"), get("1")], 1),
    ("auto", &[PUT, ("cas", "[1,2]", "[1,2]", "info"), get("2")], 1),
    ("auto", &[PUT, ("put", "2", "2", "fail"), get("1")], 1),
    ("auto", &[PUT, ("put", "2", "2", "info"), get("2")], 1),
    ("auto", &[PUT, ("get", "null", "null", "fail"), get("1")], 1),
    ("auto", &[PUT, ("get", "null", "null", "info"), get("1")], 1),
    ("auto", &[("append", r#""a""#, r#""a""#, "ok"), get(r#""a""#)], 0),
    ("auto", &[("append", r#""a""#, r#""a""#, "ok"), get(r#""a""#)], 1),
    ("counter", &[ADD, ADD, get("2")], 1),
    ("counter", &[ADD, get("1")], 1),
    ("set", &[ADD, get("[1]")], 0),
    ("set", &[ADD, ("remove", "1", "1", "ok"), get("[]")], 1),
    ("set", &[ADD, get("[1]")], 1),
    ("set-full", &[ADD, get("[1]"), get("[1]")], 1),
    ("queue", &[ENQUEUE, ("dequeue", "null", "1", "ok")], 0),
    ("queue", &[ENQUEUE, ("dequeue", "null", "1", "ok"), ("dequeue", "null", "null", "ok")], 1),
    ("queue", &[ENQUEUE, ("dequeue", "null", "null", "fail"), ("dequeue", "null", "1", "ok")], 1),
    ("total-queue", &[ENQUEUE, ("drain", "null", "[1]", "ok")], 1),
    ("fenced-lock", &[ACQUIRE, RELEASE, ("acquire", "null", "6", "ok")], 0),
    ("fenced-lock", &[ACQUIRE, RELEASE, ("acquire", "null", "6", "ok")], 1),
    ("mutex", &[("acquire", "null", "null", "ok"), RELEASE], 0),
    ("unique-ids", &[("generate", "null", "99", "ok"), ("generate", "null", "1", "ok")], 1),
    ("kafka", &[SEND, POLL], 0),
    ("kafka", &[SEND, POLL], 1),
    ("auto", &[APPEND, READ_LIST], 0),
    ("auto", &[APPEND, READ_LIST], 1),
];

/// Each field, with the values that replace or add it.
const CHANGES: [(&str, &[&str]); 14] = [
    ("p", &["9"]),
    ("f", &[r#""remove""#, r#""enqueue""#]),
    ("k", &[r#""other""#]),
    ("r", &[r#""ok""#, r#""fail""#]),
    ("ret", &["-1"]),
    ("v", &["99", "false"]),
    ("from", &["99"]),
    ("seen", &["99"]),
    ("version", &["99"]),
    ("level", &[r#""one""#, r#""high""#]),
    ("final", &["true", "99"]),
    ("error", &[r#""denied""#, r#""key does not exist""#]),
    ("output", &["99", "false"]),
    ("applied", &["false", "true"]),
];

/// One changed field of one completion.
#[derive(Debug)]
struct Change {
    model: &'static str,
    format: Format,
    field: &'static str,
    value: &'static str,
    function: &'static str,
    outcome: &'static str,
}

impl Change {
    fn has_own_result(&self) -> bool {
        matches!(self.function, "get" | "dequeue" | "drain" | "acquire" | "generate" | "send" | "poll" | "txn")
    }
}

/// A line of the manual, and whether it covers a change.
type Declaration = (&'static str, fn(&Change) -> bool);

const IRRELEVANT: [Declaration; 11] = [
    (
        "The values in the completion of an operation that failed or has an unknown outcome. Only a failed `cas` has one \
      that counts: `seen`.",
        |change| {
            let is_seen_by_cas = (change.field, change.function, change.outcome) == ("seen", "cas", "fail");
            change.outcome != "ok" && matches!(change.field, "v" | "from" | "seen" | "output") && !is_seen_by_cas
        },
    ),
    (
        "The return time of an operation with an unknown outcome, and whether it is said to have taken effect.",
        |change| change.outcome == "info" && matches!(change.field, "ret" | "applied"),
    ),
    ("What a `del` returns, and the token of a `release`.", |change| {
        change.function == "del" && matches!(change.field, "v" | "output" | "applied")
            || (change.function, change.field, change.value) == ("release", "v", "99")
    }),
    (
        "`error`, except that a `get` or `cas` that failed because the key does not exist has seen absent, and that a \
      failed `cas` may name a mismatch. A `dequeue` that failed with the error `empty` has seen an empty queue. \
      Any other failed `dequeue` or `acquire` says nothing about its object.",
        |change| {
            let is_miss = change.value.contains("not exist") && (change.function, change.outcome) == ("get", "fail");
            change.field == "error" && !is_miss
        },
    ),
    (
        "`version`, unless it identifies the write of a register, is the offset of a `send`, or `--versions-grow` is given.",
        |change| change.field == "version",
    ),
    ("`level`, except that it marks a [weak read](checker.md#what-a-verdict-covers).", |change| {
        (change.field, change.value) == ("level", r#""one""#)
    }),
    ("`final`, except on a read at the level `eventual`.", |change| (change.field, change.value) == ("final", "true")),
    ("An unknown field that agrees with the outcome, or lies beside the value that an operation returned.", |change| {
        let agrees = matches!((change.value, change.outcome), ("true", "ok") | ("false", "fail"));
        change.field == "applied" && agrees || change.field == "output" && change.has_own_result()
    }),
    ("The client, except for locks, polls, transactions and the levels below `linearizable`.", |change| {
        change.field == "p" && change.format.has_whole_operations() && !matches!(change.function, "acquire" | "release")
    }),
    ("The key of a transaction. Its micro-operations have their own.", |change| {
        change.field == "k" && change.function == "txn"
    }),
    ("The value that the `acquire` of a mutex returns, unless it is `false`.", |change| {
        change.model == "mutex" && matches!(change.field, "v" | "output") && change.value != "false"
    }),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    JsonlOperations,
    JsonlEvents,
    Edn,
    Json,
    HistoryTxt,
    CsvOperations,
    CsvEvents,
}

impl Format {
    const ALL: [Format; 7] = [
        Format::JsonlOperations,
        Format::JsonlEvents,
        Format::Edn,
        Format::Json,
        Format::HistoryTxt,
        Format::CsvOperations,
        Format::CsvEvents,
    ];

    fn has_whole_operations(self) -> bool {
        matches!(self, Format::JsonlOperations | Format::CsvOperations)
    }

    fn has_field(self, field: &str) -> bool {
        match self {
            Format::HistoryTxt => matches!(field, "p" | "r" | "f" | "v" | "from" | "error"),
            _ => true,
        }
    }
}

/// Returns the fields of the invocation and of the completion.
fn events((function, argument, result, outcome): Call, at: usize) -> [Fields; 2] {
    [(argument, "invoke", 10 * at), (result, outcome, 10 * at + 5)].map(|(value, phase, time)| {
        let texts = [("f", function), ("k", "x"), ("r", phase)].map(|(name, text)| (name, format!("{text:?}")));
        let mut fields = Fields::from(texts);
        fields.extend([("p", "0".to_string()), ("ret", time.to_string()), ("v", value.to_string())]);
        if let Some((from, to)) = value.trim_matches(['[', ']']).split_once(',').filter(|_| function == "cas") {
            fields.extend([("from", from.to_string()), ("v", to.to_string())]);
        }
        fields
    })
}

fn object(fields: &Fields, format: Format) -> String {
    let entry = |(name, value): (&&str, &String)| match format {
        Format::Edn => format!(":{name} {}", edn(value)),
        _ => format!("\"{name}\":{value}"),
    };
    format!("{{{}}}\n", fields.iter().map(entry).collect::<Vec<_>>().join(","))
}

fn edn(json: &str) -> String {
    json.replace("null", "nil").replace(':', " ")
}

/// Renames the fields of an event as Jepsen has them. The value of a `cas` is a pair, unless it is a boolean.
fn jepsen_fields(mut fields: Fields, format: Format) -> Fields {
    if let Some(from) = fields.get("from").filter(|_| fields["f"] == r#""cas""#).cloned() {
        fields.remove("from");
        if fields["v"] != "false" {
            fields.insert("v", format!("[{from},{}]", fields["v"]));
        }
    }
    let is_final = if format == Format::Edn { "final?" } else { "final" };
    let names = [("p", "process"), ("r", "type"), ("k", "key"), ("v", "value"), ("ret", "time"), ("final", is_final)];
    let rename = |name| names.iter().find(|(native, _)| *native == name).map_or(name, |(_, jepsen)| *jepsen);
    fields.into_iter().map(|(name, value)| (rename(name), value)).collect()
}

/// Returns the file, or `None` if the format cannot express it.
fn render(format: Format, operations: &[[Fields; 2]]) -> Option<String> {
    let has_output = operations.iter().any(|[_, completion]| completion.contains_key("output"));
    let columns = ["p", "f", "k", "r", "ret", "v", "from", "seen", "version", "level", "final", "error", "applied"];
    let last_columns = if has_output { "applied,output" } else { "applied" };
    let row = |fields: &Fields| {
        let cell = |name: &str| fields.get(name).map_or("", |value| value.trim_matches('"')).replace("null", "");
        let mut cells = columns.map(cell).to_vec();
        if has_output {
            // Such a table has the results of reads in the same column.
            let is_read = ["get", "dequeue", "acquire", "generate"].contains(&cell("f").as_str());
            let result = if is_read { std::mem::take(&mut cells[5]) } else { String::new() };
            cells.push(if fields.contains_key("output") { cell("output") } else { result });
        }
        cells.iter().all(|cell| !cell.contains('[')).then(|| cells.join(",") + "\n")
    };
    let mut text = match format {
        Format::CsvOperations => format!("inv,p,f,k,r,ret,v,from,seen,version,level,final,error,{last_columns}\n"),
        Format::CsvEvents => format!("p,f,k,type,time,v,from,seen,version,level,final,error,{last_columns}\n"),
        _ => String::new(),
    };
    for [invocation, completion] in operations {
        let start = ("inv", invocation["ret"].clone());
        text += &match format {
            Format::JsonlOperations => object(&completion.clone().into_iter().chain([start]).collect(), format),
            Format::JsonlEvents => {
                let arguments = invocation.clone().into_iter().filter(|(name, _)| !matches!(*name, "r" | "ret"));
                object(&arguments.chain([start]).collect(), format) + &object(completion, format)
            }
            Format::Edn | Format::Json => {
                [invocation, completion].map(|event| object(&jepsen_fields(event.clone(), format), format)).concat()
            }
            Format::HistoryTxt => [invocation, completion]
                .map(|event| {
                    let event = jepsen_fields(event.clone(), format);
                    let word = |name: &str| event.get(name).map_or("", |text| text.trim_matches('"'));
                    let value = edn(&event["value"]);
                    format!("{}\t:{}\t:{}\t{value}\t{}\n", word("process"), word("type"), word("f"), word("error"))
                })
                .concat(),
            Format::CsvOperations => format!("{},{}", start.1, row(completion)?),
            Format::CsvEvents => row(invocation)? + &row(completion)?,
        };
    }
    Some(text)
}

/// Returns whether the file passes, and whether the report names `field` as not checked.
fn passes(text: &str, model: &str, format: Format, field: &str) -> (bool, bool) {
    let order = if format.has_whole_operations() || format == Format::HistoryTxt { "" } else { "--order times" };
    let flags = format!("--model {model} --nil absent --init-edn nil --failed-cas mismatch {order}");
    let report = check(text.as_bytes(), &options(&flags));
    if let Err(error) = &report.files[0].outcome {
        assert_matches!(error, RunError::Read(ReadError::Line { line: 1.., .. }), "{error}\n{text}");
    }
    (report.exit_code() == 0, report.text().contains(&format!("\"{field}\"")))
}

#[test]
fn every_field_of_a_completion_is_checked_refused_or_declared_irrelevant() {
    let (mut used, mut failures) = (BTreeSet::new(), Vec::new());
    let formats = scaled(&[Format::JsonlOperations, Format::Edn, Format::CsvEvents][..], &Format::ALL);
    for ((model, calls, at), &format) in
        CASES.into_iter().flat_map(|case| formats.iter().map(move |format| (case, format)))
    {
        let valid: Vec<[Fields; 2]> = calls.iter().enumerate().map(|(at, call)| events(*call, at)).collect();
        let Some(original) = render(format, &valid) else { continue };
        assert!(passes(&original, model, format, "").0, "{original}");

        let (function, _, _, outcome) = calls[at];
        for (field, values) in CHANGES.into_iter().filter(|(field, _)| format.has_field(field)) {
            for &value in values {
                let mut changed = valid.clone();
                changed[at][1].insert(field, value.to_string());
                let text = render(format, &changed).expect("no change adds a list");
                if text == original {
                    continue;
                }
                let (is_ok, is_named) = passes(&text, model, format, field);
                let change = Change { model, format, field, value, function, outcome };
                if !is_ok || is_another_valid_history(&change) {
                    continue;
                }
                let is_unknown_field = field == "applied" || field == "output" && !text.contains(",output\n");
                match IRRELEVANT.iter().position(|(_, covers)| covers(&change)) {
                    Some(declaration) if is_named || !is_unknown_field => _ = used.insert(declaration),
                    // Jepsen's formats have no `from`.
                    _ if field == "from" && is_named => {}
                    _ => failures.push(format!("{change:?}")),
                }
            }
        }
    }
    assert!(failures.is_empty(), "{} changes went unnoticed:\n{}", failures.len(), failures.join("\n"));
    assert_eq!(used.len(), IRRELEVANT.len(), "a declaration is not needed: {used:?}");
}

/// Returns whether the field is checked, but the history is also valid with the new value.
fn is_another_valid_history(change: &Change) -> bool {
    // One line has no invocation that a changed operation could contradict.
    let is_whole = change.format.has_whole_operations();
    match (change.field, change.function, change.outcome) {
        ("r", _, "info") => true,
        ("r", "get" | "generate" | "poll" | "txn", "ok") => true,
        ("v" | "output", "generate", "ok") => change.value == "false",
        ("f", "get", "ok") => is_whole && change.model == "set",
        ("k", "generate", _) | ("k" | "f", _, "fail") | ("k", "get", "info") => is_whole,
        _ => false,
    }
}

#[test]
fn support_page_lists_the_irrelevant_fields() {
    let lines = IRRELEVANT.map(|(line, _)| format!("- {line}\n")).concat();
    let introduction = "\
Every other field of a completion is checked, or [rejected](history-formats.md#ambiguous-input) with its line.
`checker/tests/fields.rs` changes each field in each format to show that.
";
    support_page::assert_section("Irrelevant fields", &format!("{introduction}\n{lines}"));
}
