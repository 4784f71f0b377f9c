//! Tests the selection of keys by prefix.

use crate::inputs::with_file;
use crate::options::options;
use quorate_checker::{RunOptions, Source, run_with_prefixes};

/// The key `cas:a` is linearizable, `lww:a` has a stale read, and `lock:a` has no level below sequential.
const OPERATIONS: [(&str, &str, &str); 6] = [
    ("lww:a", "put", "1"),
    ("cas:a", "put", "1"),
    ("lww:a", "put", "2"),
    ("lock:a", "acquire", "null"),
    ("lww:a", "get", "1"),
    ("cas:a", "get", "1"),
];

fn events(operations: &[(&str, &str, &str)]) -> String {
    let lines = |(at, (key, function, value)): (usize, &(&str, &str, &str))| {
        format!(
            "{{'p':{at},'f':'{function}','k':'{key}','v':{value},'inv':{at}1}}\n{{'p':{at},'ret':{at}5,'v':{value}}}\n"
        )
    };
    (1..).zip(operations).map(lines).collect::<String>().replace('\'', "\"")
}

#[track_caller]
fn expect(input: &str, options: &RunOptions, prefixes: &[&str], exit: u8, says: &str) {
    let prefixes: Vec<String> = prefixes.iter().map(ToString::to_string).collect();
    let report =
        with_file(input.as_bytes(), |path| run_with_prefixes(&[Source::File(path)], options, &prefixes, &|_| {}));
    assert!(report.exit_code() == exit && report.text().contains(says), "{prefixes:?}: {}", report.text());
}

#[test]
fn each_prefix_can_be_checked_at_its_own_level() {
    let input = events(&OPERATIONS);
    expect(&input, &options("--level eventual"), &[], 2, "not defined");
    expect(&input, &options("--level sequential"), &["lww:"], 0, "3 operations, 1 key, 3 clients");
    expect(&input, &options(""), &["cas:", "lock:"], 0, "left out: 3 operations on keys with other prefixes");
    expect(&input, &options(""), &["l"], 1, "1 of 2 keys not linearizable");
}

#[test]
fn stream_checks_only_the_selected_keys() {
    let input = events(&OPERATIONS);
    expect(&input, &options("--stream"), &["cas:"], 0, "left out: 4 operations on keys with other prefixes");
    expect(&input, &options("--stream"), &["lww:"], 1, "key lww:a");
}

#[test]
fn prefix_that_selects_no_key_does_not_pass() {
    for flags in ["", "--stream"] {
        expect(&events(&OPERATIONS), &options(flags), &["cas:", "LWW:"], 4, "no key begins with \"LWW:\"");
        expect(&events(&OPERATIONS), &options(flags), &["a"], 4, "no key begins with \"a\"");
    }
}

#[test]
fn transactions_cannot_be_selected() {
    expect(&events(&[("", "txn", "[['w','cas:a',1]]")]), &options(""), &["cas:"], 2, "transactions span keys");
}

#[test]
fn selection_applies_to_the_dump_and_the_export() {
    let dump = r#"{"n":"n1","k":"cas:a","v":1} {"n":"n2","k":"cas:a","v":1} {"n":"n1","k":"lww:a","v":2}"#;
    with_file(dump.as_bytes(), |path| {
        let options = RunOptions { dump: Some(path), ..options("--level eventual") };
        expect(&events(&OPERATIONS), &options, &["cas:"], 0, "replicas converged");
        expect(&events(&OPERATIONS), &options, &["lww:"], 1, "n2 holds nothing");
    });
    with_file(b"", |path| {
        expect(&events(&OPERATIONS), &RunOptions { export_edn: Some(path.clone()), ..options("") }, &["cas:"], 0, "OK");
        let export = std::fs::read_to_string(path).unwrap();
        assert!(export.contains("cas:a") && !export.contains("lww:a"), "{export}");
    });
}
