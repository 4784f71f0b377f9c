//! `/ui/`: how the cluster fares, as one page that needs nothing from elsewhere.
//!
//! It arrives as plain tables, made here from the report that `/v1/status` gives: that is all there is without script.
//! The script asks for that report each second and shows it better. Both put texts in as texts: whatever a cluster, a
//! keyspace or a line of the log is called, it is never markup; and the page's policy lets no other script run.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use quorate_console::format::{grouped, show, size};
use quorate_traces::words::escape;
use serde_json::Value;
use std::fmt::Write;
use std::time::Duration;

const FRAME: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");

/// The page for a report.
pub(super) fn page(report: &Value) -> Response {
    // Only what bears this number may run; the next page has another.
    let Ok(nonce) = getrandom::u64() else {
        return (axum::http::StatusCode::INTERNAL_SERVER_ERROR, "the system gives no random numbers\n").into_response();
    };
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce:x}'; style-src 'nonce-{nonce:x}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, policy.as_str()),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, html(report, nonce)).into_response()
}

fn html(report: &Value, nonce: u64) -> String {
    let mut text = String::new();
    let mut rest = FRAME;
    // From left to right, so that nothing that is put in is taken for a place again.
    while let Some((before, after)) = rest.split_once("{{") {
        let (place, after) = after.split_once("}}").expect("every place of the frame is closed");
        text += before;
        match place {
            "nonce" => write!(text, "{nonce:x}").expect(STRING),
            "style" => text += STYLE,
            "script" => text += SCRIPT,
            "title" => put(&mut text, report["summary"].as_str().unwrap_or_default()),
            "plain" => plain(&mut text, report),
            other => unreachable!("the frame has no place called {other}"),
        }
        rest = after;
    }
    text + rest
}

const STRING: &str = "a String takes all that is written to it";

/// The report as tables: the members, then everything else that it holds.
fn plain(text: &mut String, report: &Value) {
    text.push_str("<h1>");
    put(text, &report["verdict"].as_str().unwrap_or_default().to_uppercase());
    text.push_str(": ");
    put(text, report["summary"].as_str().unwrap_or_default());
    text.push_str("</h1>\n");
    let Value::Object(report) = report else { return };
    let (mut members, mut own) = (report["members"].clone(), Value::Null);
    for member in members.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Some(node) = member.remove("node").filter(Value::is_object) {
            own = node;
        }
    }
    section(text, "members", &members);
    if let Value::Object(own) = &mut own {
        // Sixty figures in a row are nothing to read.
        own.remove("minute");
    }
    section(text, "this node", &own);
    let is_told = |name: &&String| !["schema", "verdict", "summary", "members"].contains(&name.as_str());
    for name in report.keys().filter(is_told) {
        section(text, name, &report[name]);
    }
}

fn section(text: &mut String, name: &str, value: &Value) {
    text.push_str("<h2>");
    put(text, name);
    text.push_str("</h2>\n");
    show_value(text, name, value);
    text.push('\n');
}

/// What one looks for first in a row; the other columns follow by their names.
const FIRST_COLUMNS: [&str; 8] = ["name", "state", "for_us", "prefix", "mode", "time", "level", "event"];

/// Any value: a list of objects as a table with a column for each of their keys, an object as a table of two columns.
fn show_value(text: &mut String, name: &str, value: &Value) {
    match value {
        Value::Array(rows) if rows.iter().any(Value::is_object) => {
            let fullest = rows.iter().filter_map(Value::as_object).max_by_key(|row| row.len());
            let mut columns: Vec<&String> = fullest.into_iter().flat_map(|row| row.keys()).collect();
            let place = |column: &&String| FIRST_COLUMNS.iter().position(|first| first == column);
            columns.sort_by_key(|column| place(column).unwrap_or(FIRST_COLUMNS.len()));
            text.push_str("<table><tr>");
            columns.iter().for_each(|column| cell(text, "th", |text| put(text, &heading(column))));
            for row in rows {
                text.push_str("</tr>\n<tr>");
                columns
                    .iter()
                    .for_each(|column| cell(text, "td", |text| show_value(text, column, &row[column.as_str()])));
            }
            text.push_str("</tr></table>");
        }
        Value::Array(items) if items.is_empty() => text.push_str("none"),
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                text.push_str(if at > 0 { ", " } else { "" });
                show_value(text, name, item);
            }
        }
        Value::Object(fields) => {
            text.push_str("<table>");
            for (name, value) in fields {
                text.push_str("<tr>");
                cell(text, "th", |text| put(text, &heading(name)));
                cell(text, "td", |text| show_value(text, name, value));
                text.push_str("</tr>\n");
            }
            text.push_str("</table>");
        }
        Value::Null => text.push('-'),
        Value::String(words) => put(text, words),
        Value::Bool(_) | Value::Number(_) => put(text, &figure(name, value)),
    }
}

fn put(text: &mut String, words: &str) {
    text.push_str(&escape(words));
}

fn cell(text: &mut String, tag: &str, content: impl FnOnce(&mut String)) {
    write!(text, "<{tag}>").expect(STRING);
    content(text);
    write!(text, "</{tag}>").expect(STRING);
}

/// `disk_free_bytes` as `disk free`: units stand with the figures.
fn heading(name: &str) -> String {
    let name = name.strip_suffix("_us").or_else(|| name.strip_suffix("_bytes")).unwrap_or(name);
    name.replace('_', " ")
}

/// A number with the unit that its name ends with.
fn figure(name: &str, value: &Value) -> String {
    match value.as_u64() {
        Some(micros) if name.ends_with("_us") => show(Duration::from_micros(micros)),
        Some(bytes) if name.ends_with("_bytes") => size(bytes),
        Some(count) => grouped(count),
        None => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn texts_never_become_markup_and_figures_have_units() {
        let evil = "<img src=x onerror=alert(1)>{{script}}";
        let report = json!({
            "schema": "quorate.status/1", "verdict": "ok", "summary": evil, "cluster": evil,
            "members": [
                { "name": evil, "round_trip_us": 1_500, "node": { "disk_free_bytes": 3_u64 << 30, "keys": 1_234, "minute": [1] } },
                { "name": "n2", "round_trip_us": null, "node": null },
            ],
            "keyspaces": [{ "prefix": evil }],
            "log": [{ "text": evil }],
        });
        let html = html(&report, 0xabc);
        assert!(!html.contains("<img"), "{html}");
        assert_eq!(html.matches("&lt;img src=x onerror=alert(1)&gt;{{script}}").count(), 6, "{html}");
        assert!(html.contains("<td>1.50 ms</td>") && html.contains("<th>disk free</th><td>3.0 GiB</td>"), "{html}");
        assert_eq!(html.matches("nonce=\"abc\"").count(), 2, "style and script");
    }

    #[test]
    fn the_page_asks_nobody_else_and_the_script_writes_texts_only() {
        for (name, text) in [("page.html", FRAME), ("page.css", STYLE), ("page.js", SCRIPT)] {
            let outside =
                ["https:", "//cdn", "@import", "innerHTML", "outerHTML", "insertAdjacent", "document.write", "eval("];
            for word in outside {
                assert!(!text.contains(word), "{name} has {word}");
            }
        }
        assert!(STYLE.len() + SCRIPT.len() < 40_000);
    }
}
