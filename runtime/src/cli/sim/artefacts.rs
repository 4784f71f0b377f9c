//! The report files of a sweep: `report.json` for `sim merge`, `junit.xml`, an HTML page, and Markdown for GitHub.

use std::io::Write;
use std::path::Path;

use clap::ValueEnum;

use crate::cli::exit::{Exit, Failure, OrExit};
use crate::cli::files::Files;
use crate::html::sweep::Picture;

/// File name of the mergeable report.
pub(super) const REPORT: &str = "report.json";
/// File name of the HTML report.
pub(super) const PAGE: &str = "report.html";
/// File name of the list of failing seeds.
pub(super) const FAILURE_LIST: &str = "failures.txt";
/// The environment variable that names the step summary file in GitHub Actions.
const STEP_SUMMARY: &str = "GITHUB_STEP_SUMMARY";

/// A report format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Form {
    /// report.json, which `quorate sim merge` can combine
    Json,
    /// junit.xml, with one test case per property
    Junit,
    /// report.html, plus a page for each of the first failing seeds
    Html,
    /// summary.md, appended to $GITHUB_STEP_SUMMARY, and an annotation for each kind of failure
    Github,
}

impl Form {
    fn file_name(self) -> &'static str {
        match self {
            Form::Json => REPORT,
            Form::Junit => "junit.xml",
            Form::Html => PAGE,
            Form::Github => "summary.md",
        }
    }
}

/// All report formats.
pub(super) const ALL: [Form; 4] = [Form::Json, Form::Junit, Form::Html, Form::Github];

/// Returns whether the process is running in GitHub Actions.
pub(super) fn is_github() -> bool {
    std::env::var("GITHUB_ACTIONS").is_ok_and(|set| set == "true")
}

/// Returns the files that [`write_reports`] writes, plus the list of failing seeds.
pub(super) fn report_files(flag: &'static str, folder: &Path, forms: &[Form]) -> Files {
    let names = ALL.into_iter().filter(|form| forms.contains(form)).map(Form::file_name).chain([FAILURE_LIST]);
    let step_summary = std::env::var_os(STEP_SUMMARY).filter(|_| forms.contains(&Form::Github));
    Files::default().writes(flag, names.map(|name| folder.join(name))).writes(STEP_SUMMARY, step_summary)
}

/// Writes the reports in the given formats to a directory.
pub(super) fn write_reports(found: &Picture<'_>, folder: &Path, forms: &[Form]) -> Result<(), Failure> {
    let tally = found.tally;
    if forms.is_empty() {
        return Ok(());
    }
    std::fs::create_dir_all(folder).or_exit(Exit::Io)?;
    let write = |name: &str, text: String| {
        let file = folder.join(name);
        let named = |error: std::io::Error| anyhow::anyhow!("{}: {error}", file.display());
        std::fs::write(&file, text).map_err(named).or_exit(Exit::Io)
    };
    for form in forms {
        let name = form.file_name();
        match form {
            Form::Json => write(name, tally.write())?,
            Form::Junit => write(name, tally.junit())?,
            Form::Html => write(name, found.html())?,
            Form::Github => {
                write(name, tally.markdown())?;
                if let Some(summary) = std::env::var_os(STEP_SUMMARY) {
                    let mut file =
                        std::fs::OpenOptions::new().create(true).append(true).open(summary).or_exit(Exit::Io)?;
                    file.write_all(tally.markdown().as_bytes()).or_exit(Exit::Io)?;
                }
            }
        }
    }
    Ok(())
}

/// Formats a GitHub Actions annotation as a workflow command: `::error file=…,title=…::…`.
pub(super) fn annotation(file: Option<&str>, title: &str, words: &str) -> String {
    let value = |text: &str| text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
    let property = |text: &str| value(text).replace(':', "%3A").replace(',', "%2C");
    let file = file.map(|file| format!("file={},", property(file))).unwrap_or_default();
    format!("::error {file}title={}::{}", property(title), value(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_is_one_line_whatever_it_says() {
        let line =
            annotation(Some("a,b.trace.jsonl"), "linearizable: seed 0x1", "100% wrong\nreplay: quorate replay x");
        assert_eq!(
            line,
            "::error file=a%2Cb.trace.jsonl,title=linearizable%3A seed 0x1::100%25 wrong%0Areplay: quorate replay x"
        );
    }
}
