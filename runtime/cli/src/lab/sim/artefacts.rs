//! The report files of a sweep: `report.json` for `sim merge`, `junit.xml`, an HTML page, and Markdown for GitHub.

use std::io::Write;
use std::path::Path;

use clap::ValueEnum;
use quorate_sim::runner::SweepReport;

use crate::html::sweep::SweepPage;
use crate::shared::escape::{escape, escape_markdown};
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::shared::files::Files;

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
pub(crate) enum ReportFormat {
    /// report.json, which `quorate sim merge` can combine
    Json,
    /// junit.xml, with one test case per property
    Junit,
    /// report.html, plus a page for each of the first failing seeds
    Html,
    /// summary.md, appended to $GITHUB_STEP_SUMMARY, and an annotation for each kind of failure
    Github,
}

impl ReportFormat {
    fn file_name(self) -> &'static str {
        match self {
            ReportFormat::Json => REPORT,
            ReportFormat::Junit => "junit.xml",
            ReportFormat::Html => PAGE,
            ReportFormat::Github => "summary.md",
        }
    }
}

/// All report formats.
pub(super) const ALL_FORMATS: [ReportFormat; 4] =
    [ReportFormat::Json, ReportFormat::Junit, ReportFormat::Html, ReportFormat::Github];

/// Returns whether the process is running in GitHub Actions.
pub(super) fn is_github() -> bool {
    std::env::var("GITHUB_ACTIONS").is_ok_and(|set| set == "true")
}

/// Returns the files that [`write_reports`] writes, plus the list of failing seeds.
pub(super) fn report_files(flag: &'static str, folder: &Path, formats: &[ReportFormat]) -> Files {
    let names = ALL_FORMATS
        .into_iter()
        .filter(|format| formats.contains(format))
        .map(ReportFormat::file_name)
        .chain([FAILURE_LIST]);
    let step_summary = std::env::var_os(STEP_SUMMARY).filter(|_| formats.contains(&ReportFormat::Github));
    Files::default().writes(flag, names.map(|name| folder.join(name))).writes(STEP_SUMMARY, step_summary)
}

/// Writes the reports in the given formats to a directory, and removes those of an earlier sweep in other formats.
pub(super) fn write_reports(
    page: &SweepPage<'_>,
    uncovered: &[&str],
    folder: &Path,
    formats: &[ReportFormat],
) -> Result<(), Failure> {
    let report = page.report;
    for format in ALL_FORMATS.into_iter().filter(|format| !formats.contains(format)) {
        remove_stale(&folder.join(format.file_name()))?;
    }
    if formats.is_empty() {
        return Ok(());
    }
    std::fs::create_dir_all(folder).or_exit(Exit::Io)?;
    let write = |name: &str, text: String| {
        let file = folder.join(name);
        let with_path = |error: std::io::Error| anyhow::anyhow!("{}: {error}", file.display());
        std::fs::write(&file, text).map_err(with_path).or_exit(Exit::Io)
    };
    for format in formats {
        let name = format.file_name();
        match format {
            ReportFormat::Json => write(name, report.write())?,
            ReportFormat::Junit => write(name, with_escaped_text(report, escape).junit(uncovered))?,
            ReportFormat::Html => write(name, page.html())?,
            ReportFormat::Github => {
                let markdown = with_escaped_text(report, escape_markdown).markdown();
                write(name, markdown.clone())?;
                if let Some(summary) = std::env::var_os(STEP_SUMMARY) {
                    let mut file =
                        std::fs::OpenOptions::new().create(true).append(true).open(summary).or_exit(Exit::Io)?;
                    file.write_all(markdown.as_bytes()).or_exit(Exit::Io)?;
                }
            }
        }
    }
    Ok(())
}

/// Removes a report of an earlier sweep. A file of that name that Quorate has not written stays.
pub(super) fn remove_stale(file: &Path) -> Result<(), Failure> {
    let is_report = |text: String| ["quorate sim", "quorate.sim", "\"swept\""].iter().any(|mark| text.contains(mark));
    if file.is_file() && std::fs::read_to_string(file).is_ok_and(is_report) {
        std::fs::remove_file(file).map_err(|error| anyhow::anyhow!("{}: {error}", file.display())).or_exit(Exit::Io)?;
    }
    Ok(())
}

/// Escapes the free text of a report. It quotes keys and values, and in a merge all of it comes from files.
fn with_escaped_text(report: &SweepReport, escape_text: fn(&str) -> String) -> SweepReport {
    let mut report = report.clone();
    let results = report.bad.iter_mut().flat_map(|result| result.signature.iter_mut().chain(&mut result.words));
    for text in results.chain([&mut report.swept.scenario, &mut report.swept.commit]) {
        *text = escape_text(text);
    }
    // Markdown has the flags in a code span, where only a backtick is special.
    report.swept.flags = escape(&report.swept.flags).replace('`', "'");
    report
}

/// Formats a GitHub Actions annotation as a workflow command: `::error file=…,title=…::…`.
pub(super) fn annotation(file: Option<&str>, title: &str, message: &str) -> String {
    let value = |text: &str| text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
    let property = |text: &str| value(text).replace(':', "%3A").replace(',', "%2C");
    let file = file.map_or_default(|file| format!("file={},", property(file)));
    format!("::error {file}title={}::{}", property(title), value(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotation_escapes_newlines_and_separators() {
        let line =
            annotation(Some("a,b.trace.jsonl"), "linearizable: seed 0x1", "100% wrong\nreplay: quorate replay x");
        assert_eq!(
            line,
            "::error file=a%2Cb.trace.jsonl,title=linearizable%3A seed 0x1::100%25 wrong%0Areplay: quorate replay x"
        );
    }
}
