//! The page of an experiment: its tables as text, and plots of its metrics.

use serde_json::Value;

use super::Page;

pub(super) const SCRIPT: &str = include_str!("experiment.js");

/// Renders the page from the text report and the JSON document.
pub(crate) fn page(title: &str, report_text: &str, data: &Value) -> String {
    let body = include_str!("experiment.html");
    Page { title, verdict: "ok", headline: title, report_text, omission_note: None, body, script: SCRIPT, data }.html()
}
