//! `/ui/`: a self-contained cluster status page.
//!
//! The server renders the `/v1/status` report as plain tables, which is all that shows without JavaScript. The script
//! polls the same report every second and renders a richer view. Both insert strings as text, so a cluster name,
//! keyspace or log line is never interpreted as markup. The content security policy allows no other script to run.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use quorate_console::format::{format_duration, grouped, size};
use quorate_traces::words::escape;
use serde_json::Value;
use std::fmt::Write;
use std::time::Duration;

const TEMPLATE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");

/// Renders the status page for a report.
pub(super) fn page(report: &Value) -> Response {
    // Only scripts and styles with this nonce may run. Each response gets a new one.
    let Ok(nonce) = getrandom::u64() else {
        return (
            axum::http::StatusCode::INTERNAL_SERVER_ERROR,
            "cannot get random numbers from the operating system\n",
        )
            .into_response();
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
    let mut rest = TEMPLATE;
    // Substitute in a single left-to-right pass, so that inserted text is never taken for a placeholder.
    while let Some((before, after)) = rest.split_once("{{") {
        let (placeholder, after) = after.split_once("}}").expect("every placeholder in the template is closed");
        text += before;
        match placeholder {
            "nonce" => write!(text, "{nonce:x}").expect(STRING_WRITE_IS_INFALLIBLE),
            "style" => text += STYLE,
            "script" => text += SCRIPT,
            "title" => push_escaped(&mut text, report["summary"].as_str().unwrap_or_default()),
            "plain" => render_tables(&mut text, report),
            other => unreachable!("unknown template placeholder {other}"),
        }
        rest = after;
    }
    text + rest
}

const STRING_WRITE_IS_INFALLIBLE: &str = "writing to a String cannot fail";

/// Renders the report as tables: first the members, then all other fields.
fn render_tables(text: &mut String, report: &Value) {
    text.push_str("<h1>");
    push_escaped(text, &report["verdict"].as_str().unwrap_or_default().to_uppercase());
    text.push_str(": ");
    push_escaped(text, report["summary"].as_str().unwrap_or_default());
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
        // Rows of sixty numbers are not readable in a table.
        own.remove("minute");
    }
    section(text, "this node", &own);
    let has_own_section = |name: &&String| !["schema", "verdict", "summary", "members"].contains(&name.as_str());
    for name in report.keys().filter(has_own_section) {
        section(text, name, &report[name]);
    }
}

fn section(text: &mut String, name: &str, value: &Value) {
    text.push_str("<h2>");
    push_escaped(text, name);
    text.push_str("</h2>\n");
    render_value(text, name, value);
    text.push('\n');
}

/// Columns that come first, in this order. The others follow, sorted by name.
const FIRST_COLUMNS: [&str; 8] = ["name", "state", "for_us", "prefix", "mode", "time", "level", "event"];

/// Renders any JSON value. An array of objects becomes a table with one column per key; an object becomes a two-column
/// table.
fn render_value(text: &mut String, name: &str, value: &Value) {
    match value {
        Value::Array(rows) if rows.iter().any(Value::is_object) => {
            let widest_row = rows.iter().filter_map(Value::as_object).max_by_key(|row| row.len());
            let mut columns: Vec<&String> = widest_row.into_iter().flat_map(|row| row.keys()).collect();
            let rank = |column: &&String| FIRST_COLUMNS.iter().position(|first| first == column);
            columns.sort_by_key(|column| rank(column).unwrap_or(FIRST_COLUMNS.len()));
            text.push_str("<table><tr>");
            columns.iter().for_each(|column| cell(text, "th", |text| push_escaped(text, &heading(column))));
            for row in rows {
                text.push_str("</tr>\n<tr>");
                columns
                    .iter()
                    .for_each(|column| cell(text, "td", |text| render_value(text, column, &row[column.as_str()])));
            }
            text.push_str("</tr></table>");
        }
        Value::Array(items) if items.is_empty() => text.push_str("none"),
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                text.push_str(if at > 0 { ", " } else { "" });
                render_value(text, name, item);
            }
        }
        Value::Object(fields) => {
            text.push_str("<table>");
            for (name, value) in fields {
                text.push_str("<tr>");
                cell(text, "th", |text| push_escaped(text, &heading(name)));
                cell(text, "td", |text| render_value(text, name, value));
                text.push_str("</tr>\n");
            }
            text.push_str("</table>");
        }
        Value::Null => text.push('-'),
        Value::String(content) => push_escaped(text, content),
        Value::Bool(_) | Value::Number(_) => push_escaped(text, &format_number(name, value)),
    }
}

fn push_escaped(text: &mut String, content: &str) {
    text.push_str(&escape(content));
}

fn cell(text: &mut String, tag: &str, content: impl FnOnce(&mut String)) {
    write!(text, "<{tag}>").expect(STRING_WRITE_IS_INFALLIBLE);
    content(text);
    write!(text, "</{tag}>").expect(STRING_WRITE_IS_INFALLIBLE);
}

/// Turns a field name into a heading, such as `disk_free_bytes` into `disk free`. The unit is shown with the value.
fn heading(name: &str) -> String {
    let name = name.strip_suffix("_us").or_else(|| name.strip_suffix("_bytes")).unwrap_or(name);
    name.replace('_', " ")
}

/// Formats a number in the unit given by the suffix of its field name.
fn format_number(name: &str, value: &Value) -> String {
    match value.as_u64() {
        Some(micros) if name.ends_with("_us") => format_duration(Duration::from_micros(micros)),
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
    fn strings_are_escaped_and_numbers_have_units() {
        let hostile = "<img src=x onerror=alert(1)>{{script}}";
        let report = json!({
            "schema": "quorate.status/1", "verdict": "ok", "summary": hostile, "cluster": hostile,
            "members": [
                { "name": hostile, "round_trip_us": 1_500, "node": { "disk_free_bytes": 3_u64 << 30, "keys": 1_234, "minute": [1] } },
                { "name": "n2", "round_trip_us": null, "node": null },
            ],
            "keyspaces": [{ "prefix": hostile }],
            "log": [{ "text": hostile }],
        });
        let html = html(&report, 0xabc);
        assert!(!html.contains("<img"), "{html}");
        assert_eq!(html.matches("&lt;img src=x onerror=alert(1)&gt;{{script}}").count(), 6, "{html}");
        assert!(html.contains("<td>1.50 ms</td>") && html.contains("<th>disk free</th><td>3.0 GiB</td>"), "{html}");
        assert_eq!(html.matches("nonce=\"abc\"").count(), 2, "the style and the script each carry the nonce");
    }

    #[test]
    fn page_loads_no_external_resources_and_script_inserts_only_text() {
        for (name, text) in [("page.html", TEMPLATE), ("page.css", STYLE), ("page.js", SCRIPT)] {
            let forbidden =
                ["https:", "//cdn", "@import", "innerHTML", "outerHTML", "insertAdjacent", "document.write", "eval("];
            for pattern in forbidden {
                assert!(!text.contains(pattern), "{name} contains {pattern}");
            }
        }
        assert!(STYLE.len() + SCRIPT.len() < 40_000);
    }
}
