//! Table-driven tests on small history files in every supported format, each with its expected exit code and report
//! text.
//!
//! `cases/EXPECTED.tsv` has one row per case: file, options (`-` for none), exit code, a substring of the report, and
//! the reason. A new file needs only a new row. Every history that has a verdict is also exported in both output
//! formats and read back.

mod options;

use std::path::{Path, PathBuf};

use options::options;
use quorate_checker::{ReadOptions, Source, Verdict, check_history, read_with, run, write_jepsen_edn, write_jsonl};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases")
}

struct Row {
    file: String,
    options: String,
    exit: u8,
    says: String,
}

fn rows() -> Vec<Row> {
    let table = std::fs::read_to_string(folder().join("EXPECTED.tsv")).expect("EXPECTED.tsv should be readable");
    let row = |line: &str| {
        let fields: Vec<&str> = line.split('\t').collect();
        let [file, options, exit, says, _why] = fields.as_slice() else { panic!("expected five fields: {line}") };
        let exit = exit.parse().expect("the third field should be an exit code");
        Row { file: file.to_string(), options: options.to_string(), exit, says: says.to_string() }
    };
    table.lines().skip(1).map(row).collect()
}

#[test]
fn every_case_ends_with_its_code_and_says_why() {
    let mut wrong = Vec::new();
    for Row { file, options: words, exit, says } in rows() {
        let report = run(&[Source::File(folder().join(&file))], &options(&words), &|_| {});
        let text = report.text();
        if report.exit_code() != exit || !text.contains(&says) {
            wrong.push(format!(
                "{file} {words}: exit code {}, expected {exit} and \"{says}\"\n{text}",
                report.exit_code()
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_file_of_the_folder_has_its_row() {
    let rows = rows();
    for entry in std::fs::read_dir(folder()).expect("the cases directory should be readable") {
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
fn every_export_has_the_same_verdict_when_it_is_judged_again() {
    for Row { file, options: words, exit, .. } in rows().into_iter().filter(|row| row.exit < 2 || row.exit == 3) {
        let options = options(&words);
        if folder().join(&file).is_dir() {
            continue;
        }
        let bytes = std::fs::read(folder().join(&file)).expect("the case file should be readable");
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
            let shown = String::from_utf8_lossy(&export).into_owned();
            let again = read_with(export.as_slice(), &ReadOptions::default()).unwrap_or_else(|error| {
                panic!("{file} {words} (exit {exit}): {error}\n{shown}");
            });
            let judged = check_history(&again.history, &again.options()).verdict;
            assert_eq!(judged, verdict, "{file} {words}\n{shown}");
            assert_eq!(again.history.len(), recorded.history.len(), "{file} {words}\n{shown}");
        }
        assert!(
            exit != 0 || verdict != Verdict::Violation || words.contains("--level") || words.contains("--model"),
            "{file} {words}"
        );
    }
}
