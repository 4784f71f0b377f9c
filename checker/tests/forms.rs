//! Tests every input format with every data type at every level, using one valid and one invalid history each.
//!
//! The files are written here in the style of real recorders, without the library's own writers. Every format must give
//! the same verdicts as the first, at every level defined for the data type.

use std::collections::BTreeMap;
use std::fmt::Write;

use quorate_checker::levels::{Level, check_level, defined};
use quorate_checker::{Format, ModelKind, Options, Recorded, Verdict, check_history, read};

#[derive(Clone, Copy)]
enum Shown {
    Nothing,
    Number(i64),
    Text(&'static str),
    Numbers(&'static [i64]),
}

use Shown::{Nothing, Number, Numbers, Text};

impl Shown {
    fn listed(numbers: &[i64], between: &str) -> String {
        format!("[{}]", numbers.iter().map(i64::to_string).collect::<Vec<_>>().join(between))
    }

    fn json(self) -> String {
        match self {
            Nothing => "null".to_string(),
            Number(number) => number.to_string(),
            Text(text) => format!("{text:?}"),
            Numbers(all) => Self::listed(all, ","),
        }
    }

    fn edn(self) -> String {
        match self {
            Nothing => "nil".to_string(),
            Numbers(all) => Self::listed(all, " "),
            other => other.json(),
        }
    }
}

/// An operation: its process, function, argument and result.
type Call = (u8, &'static str, Shown, Shown);

/// A test case: the data type, a sequential prefix of operations, and a valid and an invalid final operation.
type Object = (&'static str, &'static [Call], Call, Call);

const OBJECTS: [Object; 10] = [
    (
        "register",
        &[(0, "write", Number(1), Number(1)), (0, "write", Number(2), Number(2))],
        (1, "read", Nothing, Number(2)),
        (1, "read", Nothing, Number(1)),
    ),
    (
        "register with swaps",
        &[(0, "write", Number(1), Number(1)), (0, "cas", Numbers(&[1, 2]), Numbers(&[1, 2]))],
        (1, "cas", Numbers(&[2, 3]), Numbers(&[2, 3])),
        (1, "cas", Numbers(&[1, 3]), Numbers(&[1, 3])),
    ),
    (
        "text with append",
        &[(0, "append", Text("a"), Text("a")), (0, "append", Text("b"), Text("b"))],
        (1, "read", Nothing, Text("ab")),
        (1, "read", Nothing, Text("ba")),
    ),
    (
        "grow-only set",
        &[(0, "add", Number(1), Number(1)), (0, "add", Number(2), Number(2))],
        (1, "read", Nothing, Numbers(&[1, 2])),
        (1, "read", Nothing, Numbers(&[1])),
    ),
    (
        "set with removals",
        &[(0, "add", Number(1), Number(1)), (0, "remove", Number(1), Number(1))],
        (1, "read", Nothing, Numbers(&[])),
        (1, "read", Nothing, Numbers(&[1])),
    ),
    (
        "counter",
        &[(0, "add", Number(1), Number(1)), (0, "add", Number(2), Number(2))],
        (1, "read", Nothing, Number(3)),
        (1, "read", Nothing, Number(2)),
    ),
    (
        "queue",
        &[(0, "enqueue", Number(1), Number(1)), (0, "enqueue", Number(2), Number(2))],
        (1, "dequeue", Nothing, Number(1)),
        (1, "dequeue", Nothing, Number(2)),
    ),
    (
        "total queue",
        &[(0, "enqueue", Number(1), Number(1)), (0, "enqueue", Number(2), Number(2))],
        (1, "drain", Nothing, Numbers(&[2, 1])),
        (1, "drain", Nothing, Numbers(&[2])),
    ),
    (
        "mutex",
        &[(0, "acquire", Nothing, Nothing), (0, "release", Nothing, Nothing), (0, "acquire", Nothing, Nothing)],
        (0, "release", Nothing, Nothing),
        (1, "acquire", Nothing, Nothing),
    ),
    (
        "fenced lock",
        &[(0, "acquire", Nothing, Number(2)), (0, "release", Nothing, Nothing)],
        (1, "acquire", Nothing, Number(3)),
        (1, "acquire", Nothing, Number(1)),
    ),
];

const FORMS: [&str; 7] =
    ["jsonl", "jepsen-edn", "jepsen-json", "history.txt", "jepsen-log", "csv of events", "csv of calls"];

/// Renders the operations in a format. Returns `None` if the format cannot express them: a CSV field cannot hold a
/// list.
fn written(form: &str, calls: &[Call]) -> Option<String> {
    let mut text = String::from(match form {
        "csv of events" => "process,type,f,from,value\n",
        "csv of calls" => "process,f,from,value,invoke,return\n",
        _ => "",
    });
    for (at, (process, f, named, answer)) in calls.iter().enumerate() {
        let (begin, end) = (at * 20, at * 20 + 10);
        let field = |shown: Shown| match shown {
            Nothing => Some(",".to_string()),
            Numbers([old, new]) if *f == "cas" => Some(format!("{old},{new}")),
            Numbers(_) => None,
            Number(number) => Some(format!(",{number}")),
            Text(text) => Some(format!(",{text}")),
        };
        let ours = |shown: Shown| match shown {
            Nothing => String::new(),
            Numbers([old, new]) if *f == "cas" => format!(r#","from":{old},"to":{new}"#),
            other => format!(r#","v":{}"#, other.json()),
        };
        let both = [("invoke", named), ("ok", answer)];
        match form {
            "jsonl" => {
                writeln!(text, r#"{{"p":"c{process}","f":"{f}","inv":{begin}{}}}"#, ours(*named)).ok()?;
                writeln!(text, r#"{{"p":"c{process}","ret":{end},"r":"ok"{}}}"#, ours(*answer)).ok()?;
            }
            "csv of calls" => {
                let shown = if matches!(answer, Nothing) { named } else { answer };
                writeln!(text, "{process},{f},{},{begin},{end}", field(*shown)?).ok()?;
            }
            _ => {
                for (phase, shown) in both {
                    match form {
                        "jepsen-edn" => {
                            writeln!(text, "{{:process {process}, :type :{phase}, :f :{f}, :value {}}}", shown.edn())
                        }
                        "jepsen-json" => {
                            let value = shown.json();
                            writeln!(text, r#"{{"process":{process},"type":"{phase}","f":"{f}","value":{value}}}"#)
                        }
                        "history.txt" => writeln!(text, "{process}\t:{phase}\t:{f}\t{}", shown.edn()),
                        "jepsen-log" => {
                            writeln!(text, "INFO  jepsen.util - {process}\t:{phase}\t:{f}\t{}", shown.edn())
                        }
                        _ => writeln!(text, "{process},{phase},{f},{}", field(*shown)?),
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
    let asked = Level::ALL.into_iter().filter(|level| defined(&recorded.history, ModelKind::Auto, *level).is_ok());
    let judged = |level| (level, check_level(&recorded.history, &report, &options, level).verdict(level));
    (report.verdict, asked.map(judged).collect())
}

/// Renders `FORMS.md`: the number of histories per format, data type and level.
fn page(counts: &BTreeMap<(usize, Level), BTreeMap<&str, usize>>) -> String {
    let mut text = String::from(HEAD);
    writeln!(text, "| object | level | {} |", FORMS.join(" | ")).expect("writing to a String cannot fail");
    writeln!(text, "|---|---|{}", "---|".repeat(FORMS.len())).expect("writing to a String cannot fail");
    for ((object, level), forms) in counts {
        let cell = |form: &&str| forms.get(form).map_or("-".to_string(), usize::to_string);
        let cells: Vec<String> = FORMS.iter().map(cell).collect();
        writeln!(text, "| {} | {} | {} |", OBJECTS[*object].0, level.name(), cells.join(" | "))
            .expect("writing to a String cannot fail");
    }
    text
}

const HEAD: &str = "# Formats, data types and levels\n\nThe number of histories that `tests/forms.rs` checks per format, data type \
     and level: one valid and one invalid. `-` means that\nthe format cannot express the history, because a CSV \
     field cannot hold a list. The test generates this page; set\n`QUORATE_CHECKER_PAGE=write` to regenerate \
     it.\n\nIn addition, `tests/cases` has real-world sample files, and `tests/levels.rs` generates 2,000 histories \
     per data type and\nlevel, independent of format ([LEVELS.md](LEVELS.md)).\n\n";

#[test]
fn every_object_is_judged_alike_in_every_form_at_every_level() {
    let (mut counts, mut wrong) = (BTreeMap::<_, BTreeMap<&str, usize>>::new(), Vec::new());
    for (number, (name, calls, right, false_one)) in OBJECTS.iter().enumerate() {
        for (last, expected) in [(right, Verdict::Ok), (false_one, Verdict::Violation)] {
            let calls = [calls, &[*last][..]].concat();
            let mut first = None;
            for form in FORMS {
                let Some(text) = written(form, &calls) else { continue };
                let recorded = read(text.as_bytes(), None, None).unwrap_or_else(|error| panic!("{error}\n{text}"));
                let is_table = recorded.format == Format::Csv;
                assert_eq!(is_table, form.starts_with("csv"), "{text}");
                let found = verdicts(&recorded);
                let first = first.get_or_insert_with(|| found.clone());
                if found != *first || found.0 != expected {
                    wrong.push(format!("{name}, {form}: got {found:?}, expected {expected:?} and {first:?}\n{text}"));
                }
                for level in found.1.keys() {
                    *counts.entry((number, *level)).or_default().entry(form).or_default() += 1;
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("FORMS.md");
    if std::env::var("QUORATE_CHECKER_PAGE").is_ok_and(|asked| asked == "write") {
        std::fs::write(&file, page(&counts)).expect("FORMS.md should be writable");
    }
    assert_eq!(std::fs::read_to_string(&file).expect("FORMS.md should be readable"), page(&counts));
}
