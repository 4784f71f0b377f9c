//! Table-driven tests on small history files in every supported format, each with its expected exit code and report
//! text.
//!
//! `cases/EXPECTED.tsv` has one row per case: file, options (`-` for none), exit code, a substring of the report, and
//! the reason. A new file needs only a new row. Every history that has a verdict is also exported in both output
//! formats and read back.

use std::path::{Path, PathBuf};

use crate::options::options;
use quorate_checker::txn::is_transactional;
use quorate_checker::{
    FileVerdict, ReadOptions, RunOptions, Source, Verdict, check_history, read_with, run, write_jepsen_edn, write_jsonl,
};

fn cases_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases")
}

struct Row {
    file: String,
    options: String,
    exit: u8,
    expected_text: String,
}

fn rows() -> Vec<Row> {
    let table = std::fs::read_to_string(cases_dir().join("EXPECTED.tsv")).expect("EXPECTED.tsv should be readable");
    let row = |line: &str| {
        let fields: Vec<&str> = line.split('\t').collect();
        let [file, options, exit, expected_text, _why] = fields.as_slice() else {
            panic!("expected five fields: {line}")
        };
        let exit = exit.parse().expect("the third field should be an exit code");
        Row { file: file.to_string(), options: options.to_string(), exit, expected_text: expected_text.to_string() }
    };
    table.lines().skip(1).map(row).collect()
}

#[test]
fn every_case_has_expected_exit_code_and_message() {
    let mut failures = Vec::new();
    for Row { file, options: flags, exit, expected_text } in rows() {
        let report = run(&[Source::File(cases_dir().join(&file))], &options(&flags), &|_| {});
        let text = report.text();
        if report.exit_code() != exit || !text.contains(&expected_text) {
            failures.push(format!(
                "{file} {flags}: exit code {}, expected {exit} and \"{expected_text}\"\n{text}",
                report.exit_code()
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn run_case(file: &str, flags: &str) -> FileVerdict {
    let options = RunOptions { keep: true, ..options(flags) };
    let mut report = run(&[Source::File(cases_dir().join(file))], &options, &|_| {});
    report.files.remove(0).outcome.expect("the case has a verdict")
}

#[test]
fn json_names_the_check_and_counts_what_it_left_out() {
    for (file, flags, expected) in [
        ("weak-read-stale.jsonl", "-", r#""left_out":{"weak_reads":1,"levels":["local_quorum"],"stale":1,"#),
        ("weak-read-stale.jsonl", "--level causal", r#""left_out":{"weak_reads":0,"#),
        ("weak-read-stale.jsonl", "--level causal", r#""checks":["causal"]"#),
        ("only-weak-reads.jsonl", "--stream", r#""left_out":{"weak_reads":1,"levels":["one"],"stale":null,"#),
        ("no-final-read.edn", "-", r#""reads_without_result":1,"#),
        ("broadcast-stale.edn", "--model broadcast", r#""checks":["broadcast"]"#),
    ] {
        let json = run_case(file, flags).json;
        assert!(json.contains(expected), "{file} {flags}: {json}");
    }
}

#[test]
fn finding_for_an_early_swap_has_only_the_swap() {
    let checked = run_case("early-cas.edn", "-").judged.expect("the history is kept");
    assert_eq!(checked.findings[0].operations, [0]);
}

#[test]
fn every_case_file_has_a_row() {
    let rows = rows();
    for entry in std::fs::read_dir(cases_dir()).expect("the cases directory should be readable") {
        let name = entry
            .expect("the directory entry should be readable")
            .file_name()
            .into_string()
            .expect("the file name should be UTF-8");
        assert!(name == "EXPECTED.tsv" || rows.iter().any(|row| row.file == name), "{name} has no row in EXPECTED.tsv");
    }
}

/// An export in either format must get the same verdict when checked again, unless the export is rejected.
#[test]
fn export_round_trip_preserves_verdict() {
    for Row { file, options: flags, exit, .. } in rows().into_iter().filter(|row| row.exit < 2 || row.exit == 3) {
        let options = options(&flags);
        if cases_dir().join(&file).is_dir() {
            continue;
        }
        let bytes = std::fs::read(cases_dir().join(&file)).expect("the case file should be readable");
        let recorded = read_with(bytes.as_slice(), &options.reading).expect("a case with a verdict should parse");
        let verdict = check_history(&recorded.history, &recorded.options()).verdict;
        let (mut edn, mut jsonl) = (Vec::new(), Vec::new());
        write_jsonl(&recorded.history, &mut jsonl).expect("writing to a Vec cannot fail");
        let mut exports = vec![jsonl];
        match write_jepsen_edn(&recorded.history, &mut edn) {
            Ok(()) => exports.push(edn),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput, "{file}: {error}"),
        }
        for export in exports {
            let exported = String::from_utf8_lossy(&export).into_owned();
            let again = read_with(export.as_slice(), &ReadOptions::default()).unwrap_or_else(|error| {
                panic!("{file} {flags} (exit {exit}): {error}\n{exported}");
            });
            let rechecked = check_history(&again.history, &again.options()).verdict;
            assert_eq!(rechecked, verdict, "{file} {flags}\n{exported}");
            assert_eq!(again.history.len(), recorded.history.len(), "{file} {flags}\n{exported}");
        }
        let has_other_check =
            flags.contains("--level") || flags.contains("--model") || is_transactional(&recorded.history);
        assert!(exit != 0 || verdict != Verdict::Violation || has_other_check, "{file} {flags}");
    }
}
