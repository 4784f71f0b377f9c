//! Runs the examples in WHICH.md, and checks each one's exit code and report text.

mod options;

use options::options;
use quorate_checker::{Source, run};

const PAGE: &str = include_str!("../WHICH.md");

/// One example: the attributes after its code fence, and the file contents.
struct Example {
    line: usize,
    name: String,
    flags: String,
    exit: u8,
    expected_text: String,
    text: String,
}

/// Returns the quoted value of the attribute `name`.
fn quoted<'a>(attributes: &'a str, name: &str) -> Option<&'a str> {
    attributes.split_once(&format!("{name}=\""))?.1.split('"').next()
}

fn examples() -> Vec<Example> {
    let (mut found, mut lines) = (Vec::new(), PAGE.lines().enumerate());
    while let Some((at, line)) = lines.next() {
        let Some(command) = line.strip_prefix("```").and_then(|flags| quoted(flags, "check")) else { continue };
        let (name, flags) = command.split_once(' ').unwrap_or((command, ""));
        let text = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "```");
        found.push(Example {
            line: at + 1,
            name: name.to_string(),
            flags: flags.to_string(),
            exit: quoted(line, "exit")
                .and_then(|exit| exit.parse().ok())
                .expect("the example should have a numeric `exit` attribute"),
            expected_text: quoted(line, "says").expect("the example should have a `says` attribute").to_string(),
            text: text.map(|line| format!("{line}\n")).collect(),
        });
    }
    found
}

#[test]
fn every_documented_example_gives_its_documented_result() {
    let dir = std::env::temp_dir().join(format!("quorate-which-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("the temporary directory should be created");
    let (mut failures, all) = (Vec::new(), examples());
    for example in &all {
        let path = dir.join(&example.name);
        std::fs::write(&path, &example.text).expect("the file should be writable");
        let report = run(&[Source::File(path)], &options(&example.flags), &|_| {});
        if report.exit_code() != example.exit || !report.text().contains(&example.expected_text) {
            failures.push(format!(
                "example on line {}: exit code {}\n{}",
                example.line,
                report.exit_code(),
                report.text()
            ));
        }
    }
    std::fs::remove_dir_all(&dir).expect("the temporary directory should be removable");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // Every section should have an example.
    let sections = PAGE.lines().filter(|line| line.starts_with("## ")).count();
    assert!(all.len() >= sections, "{} examples in {sections} sections", all.len());
}
