//! Tests every input format with every data type at every level, using one valid and one invalid history each.
//!
//! The files are written here in the style of real recorders, without the library's own writers. Every format must give
//! the same verdicts as the first, at every level defined for the data type.

use crate::support_page;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use quorate_checker::levels::{Level, check_level, defined};
use quorate_checker::{Format, ModelKind, Options, Recorded, Verdict, check_history, read};

#[derive(Clone, Copy)]
enum Literal {
    Nil,
    Number(i64),
    Text(&'static str),
    Numbers(&'static [i64]),
}

use Literal::{Nil, Number, Numbers, Text};

impl Literal {
    fn format_list(numbers: &[i64], separator: &str) -> String {
        format!("[{}]", numbers.iter().map(i64::to_string).collect::<Vec<_>>().join(separator))
    }

    fn json(self) -> String {
        match self {
            Nil => "null".to_string(),
            Number(number) => number.to_string(),
            Text(text) => format!("{text:?}"),
            Numbers(all) => Self::format_list(all, ","),
        }
    }

    fn edn(self) -> String {
        match self {
            Nil => "nil".to_string(),
            Numbers(all) => Self::format_list(all, " "),
            other => other.json(),
        }
    }
}

/// An operation: its process, function, argument and result.
type Call = (u8, &'static str, Literal, Literal);

/// A test case: the data type, a sequential prefix of operations, and a valid and an invalid final operation.
type Case = (&'static str, &'static [Call], Call, Call);

const CASES: [Case; 10] = [
    (
        "register",
        &[(0, "write", Number(1), Number(1)), (0, "write", Number(2), Number(2))],
        (1, "read", Nil, Number(2)),
        (1, "read", Nil, Number(1)),
    ),
    (
        "register with compare-and-set",
        &[(0, "write", Number(1), Number(1)), (0, "cas", Numbers(&[1, 2]), Numbers(&[1, 2]))],
        (1, "cas", Numbers(&[2, 3]), Numbers(&[2, 3])),
        (1, "cas", Numbers(&[1, 3]), Numbers(&[1, 3])),
    ),
    (
        "text with append",
        &[(0, "append", Text("a"), Text("a")), (0, "append", Text("b"), Text("b"))],
        (1, "read", Nil, Text("ab")),
        (1, "read", Nil, Text("ba")),
    ),
    (
        "grow-only set",
        &[(0, "add", Number(1), Number(1)), (0, "add", Number(2), Number(2))],
        (1, "read", Nil, Numbers(&[1, 2])),
        (1, "read", Nil, Numbers(&[1])),
    ),
    (
        "set with removals",
        &[(0, "add", Number(1), Number(1)), (0, "remove", Number(1), Number(1))],
        (1, "read", Nil, Numbers(&[])),
        (1, "read", Nil, Numbers(&[1])),
    ),
    (
        "counter",
        &[(0, "add", Number(1), Number(1)), (0, "add", Number(2), Number(2))],
        (1, "read", Nil, Number(3)),
        (1, "read", Nil, Number(2)),
    ),
    (
        "queue",
        &[(0, "enqueue", Number(1), Number(1)), (0, "enqueue", Number(2), Number(2))],
        (1, "dequeue", Nil, Number(1)),
        (1, "dequeue", Nil, Number(2)),
    ),
    (
        "total queue",
        &[(0, "enqueue", Number(1), Number(1)), (0, "enqueue", Number(2), Number(2))],
        (1, "drain", Nil, Numbers(&[2, 1])),
        (1, "drain", Nil, Numbers(&[2])),
    ),
    (
        "mutex",
        &[(0, "acquire", Nil, Nil), (0, "release", Nil, Nil), (0, "acquire", Nil, Nil)],
        (0, "release", Nil, Nil),
        (1, "acquire", Nil, Nil),
    ),
    (
        "fenced lock",
        &[(0, "acquire", Nil, Number(2)), (0, "release", Nil, Nil)],
        (1, "acquire", Nil, Number(3)),
        (1, "acquire", Nil, Number(1)),
    ),
];

const FORMATS: [&str; 7] =
    ["jsonl", "jepsen-edn", "jepsen-json", "history.txt", "jepsen-log", "CSV, row per event", "CSV, row per operation"];

/// Renders the operations in a format. Returns `None` if the format cannot express them: a CSV field cannot hold a
/// list.
fn render(format_name: &str, calls: &[Call]) -> Option<String> {
    let mut text = String::from(match format_name {
        "CSV, row per event" => "process,type,f,from,value\n",
        "CSV, row per operation" => "process,f,from,value,invoke,return\n",
        _ => "",
    });
    for (at, (process, f, argument, result)) in calls.iter().enumerate() {
        let (begin, end) = (at * 20, at * 20 + 10);
        let field = |literal: Literal| match literal {
            Nil => Some(",".to_string()),
            Numbers([old, new]) if *f == "cas" => Some(format!("{old},{new}")),
            Numbers(_) => None,
            Number(number) => Some(format!(",{number}")),
            Text(text) => Some(format!(",{text}")),
        };
        let native_fields = |literal: Literal| match literal {
            Nil => String::new(),
            Numbers([old, new]) if *f == "cas" => format!(r#","from":{old},"to":{new}"#),
            other => format!(r#","v":{}"#, other.json()),
        };
        let both = [("invoke", argument), ("ok", result)];
        match format_name {
            "jsonl" => {
                writeln!(text, r#"{{"p":"c{process}","f":"{f}","inv":{begin}{}}}"#, native_fields(*argument)).ok()?;
                writeln!(text, r#"{{"p":"c{process}","ret":{end},"r":"ok"{}}}"#, native_fields(*result)).ok()?;
            }
            "CSV, row per operation" => {
                let literal = if matches!(result, Nil) { argument } else { result };
                writeln!(text, "{process},{f},{},{begin},{end}", field(*literal)?).ok()?;
            }
            _ => {
                for (phase, literal) in both {
                    match format_name {
                        "jepsen-edn" => {
                            writeln!(text, "{{:process {process}, :type :{phase}, :f :{f}, :value {}}}", literal.edn())
                        }
                        "jepsen-json" => {
                            let value = literal.json();
                            writeln!(text, r#"{{"process":{process},"type":"{phase}","f":"{f}","value":{value}}}"#)
                        }
                        "history.txt" => writeln!(text, "{process}\t:{phase}\t:{f}\t{}", literal.edn()),
                        "jepsen-log" => {
                            writeln!(text, "INFO  jepsen.util - {process}\t:{phase}\t:{f}\t{}", literal.edn())
                        }
                        _ => writeln!(text, "{process},{phase},{f},{}", field(*literal)?),
                    }
                    .ok()?;
                }
            }
        }
    }
    Some(text)
}

/// Returns the overall verdict, and the verdict at each level defined for the data type.
fn verdicts(recorded: &Recorded) -> (Verdict, BTreeMap<Level, Verdict>) {
    let options = Options { certificates: true, ..recorded.options() };
    let report = check_history(&recorded.history, &options);
    let levels = Level::ALL.into_iter().filter(|level| defined(&recorded.history, ModelKind::Auto, *level).is_ok());
    let verdict_at = |level| (level, check_level(&recorded.history, &report, &options, level).verdict(level));
    (report.verdict, levels.map(verdict_at).collect())
}

/// Renders the "Formats" section of the support page from the tested pairs of data type and format.
fn formats_section(tested: &BTreeSet<(&str, &str)>) -> String {
    let mut text = format!("{SECTION_HEADER}| data type | {} |\n", FORMATS.join(" | "));
    text += &format!("|---|{}\n", "---|".repeat(FORMATS.len()));
    for (name, ..) in CASES {
        let cells = FORMATS.map(|format_name| if tested.contains(&(name, format_name)) { "yes" } else { "-" });
        text += &format!("| {name} | {} |\n", cells.join(" | "));
    }
    text
}

const SECTION_HEADER: &str = "\
`yes` means that `checker/tests/forms.rs` checks a valid and an invalid history in this [format](history-formats.md) at
every level of the data type. `-` means that the format cannot express the history: a CSV field cannot hold a list.

";

#[test]
fn verdicts_agree_across_formats_for_every_type_and_level() {
    let (mut history_counts, mut failures) = (BTreeMap::<(&str, &str), usize>::new(), Vec::new());
    for (name, calls, valid, invalid) in &CASES {
        for (last, expected) in [(valid, Verdict::Ok), (invalid, Verdict::Violation)] {
            let calls = [calls, &[*last][..]].concat();
            let mut first = None;
            for format_name in FORMATS {
                let Some(text) = render(format_name, &calls) else { continue };
                let recorded = read(text.as_bytes(), None, None).unwrap_or_else(|error| panic!("{error}\n{text}"));
                let is_csv = recorded.format == Format::Csv;
                assert_eq!(is_csv, format_name.starts_with("CSV"), "{text}");
                let found = verdicts(&recorded);
                let first = first.get_or_insert_with(|| found.clone());
                if found != *first || found.0 != expected {
                    failures.push(format!(
                        "{name}, {format_name}: got {found:?}, expected {expected:?} and {first:?}\n{text}"
                    ));
                }
                assert!(!found.1.is_empty(), "{name}, {format_name}: no level is defined");
                *history_counts.entry((name, format_name)).or_default() += 1;
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(history_counts.values().all(|count| *count == 2), "a format skipped one history: {history_counts:?}");
    let tested = history_counts.into_keys().collect();
    support_page::assert_section("Formats", &formats_section(&tested));
}
