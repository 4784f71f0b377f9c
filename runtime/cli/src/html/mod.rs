//! Self-contained HTML reports for a run, a history, a sweep or an experiment. Each is one file that needs no network access.
//!
//! A page consists of a shared shell (shell.html, shell.css, shell.js), its own script, and data. The header is plain
//! HTML that is readable without JavaScript: the verdict, the text report, the command and a note on omitted content.
//! The script draws everything else from the data. The data contains the descriptions produced by the simulator and the
//! checker, so a new message, fault or state needs no change here. The current view is stored in the URL fragment, so
//! that it can be linked to.
//!
//! | file | contents |
//! |---|---|
//! | mod.rs | the shell, which escapes all untrusted text |
//! | strings.rs | the table of interned strings |
//! | recording.rs | the recording of a run for its page |
//! | run.rs, run.js | the space-time diagram of a run |
//! | application/ | the sequence diagram of an application test, above that of its run |
//! | plots.rs | latency and throughput over time |
//! | history.rs, history.js | a checked history |
//! | sweep.rs, sweep.js | the results of a sweep |
//! | experiment.rs, experiment.js | the metrics of an experiment |

mod application;
#[cfg(feature = "store")]
pub(crate) mod experiment;
pub(crate) mod history;
mod plots;
mod recording;
pub(crate) mod run;
mod strings;
pub(crate) mod sweep;

use quorate_traces::words;
use serde_json::Value;

use crate::build_info;

/// A page's static header, and the script and data that draw the rest.
pub(crate) struct Page<'a> {
    /// The window title.
    pub(crate) title: &'a str,
    /// A one-word verdict, such as `ok`, `violation` or `unknown`.
    pub(crate) verdict: &'a str,
    /// The text next to the verdict.
    pub(crate) headline: &'a str,
    /// The report as the command line prints it.
    pub(crate) report_text: &'a str,
    /// A note on the content omitted from this file, with the command that includes it.
    pub(crate) omission_note: Option<String>,
    /// The HTML elements that the script fills in.
    pub(crate) body: &'a str,
    pub(crate) script: &'static str,
    pub(crate) data: &'a Value,
}

impl Page<'_> {
    /// Renders the complete HTML file.
    pub(crate) fn html(&self) -> String {
        let left_out = self.omission_note.as_ref().map(|note| format!("<p id=\"left-out\">{}</p>", escape(note)));
        format!(
            include_str!("shell.html"),
            title = escape(self.title),
            style = include_str!("shell.css"),
            verdict = escape(self.verdict),
            headline = escape(self.headline),
            words = escape(self.report_text.trim_end()),
            left_out = left_out.unwrap_or_default(),
            body = self.body,
            version = escape(&format!("quorate {} ({})", env!("CARGO_PKG_VERSION"), build_info::short_commit())),
            data = embed_json(self.data),
            shell = include_str!("shell.js"),
            script = self.script,
        )
    }
}

/// Escapes text for an element or an attribute.
fn escape(text: &str) -> String {
    words::escape(&reveal_controls(text, "\\"))
}

/// Serializes JSON for embedding in a script element. Only `<` can close the element or start a comment in it, so that
/// character is escaped.
fn embed_json(data: &Value) -> String {
    reveal_controls(&data.to_string(), "\\\\").replace('<', "\\u003c")
}

/// Spells out the controls beyond ASCII as a terminal report does. A browser would obey the bidirectional ones, and
/// reorder the text after a key. `backslash` is the spelling of a backslash in `text`.
fn reveal_controls(text: &str, backslash: &str) -> String {
    let mut revealed = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_ascii() {
            revealed.push(character);
        } else {
            revealed += &quorate_checker::escape(&character.to_string()).replace('\\', backslash);
        }
    }
    revealed
}

/// Renders the page with as many of `all` parts as fit in `bytes_max`, and returns that count and the HTML. Each
/// attempt estimates the count from the size of the previous one.
fn fit_to_budget(bytes_max: u64, all: usize, page: impl Fn(usize) -> String) -> (usize, String) {
    let mut parts = all;
    loop {
        let html = page(parts);
        let bytes = html.len() as u64;
        if bytes <= bytes_max || parts == 0 {
            return (parts, html);
        }
        // Aim slightly below the proportional count, because the rest of the page also takes space.
        let fits = parts as u64 * bytes_max / bytes * 19 / 20;
        parts = usize::try_from(fits).unwrap_or(parts).min(parts - 1);
    }
}

/// Delta-encodes a sequence. The differences of increasing numbers are shorter than the numbers.
fn delta_encode(numbers: impl IntoIterator<Item = i64>) -> Vec<i64> {
    let mut last = 0;
    numbers.into_iter().map(|number| number - std::mem::replace(&mut last, number)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const HOSTILE: &str = "</script><script>alert(1)</script><!--<img src=x onerror=alert(2)>\" & '→";

    #[test]
    fn untrusted_text_is_escaped() {
        let page = Page {
            title: HOSTILE,
            verdict: HOSTILE,
            headline: HOSTILE,
            report_text: HOSTILE,
            omission_note: Some(HOSTILE.to_owned()),
            body: "",
            script: "",
            data: &json!({ HOSTILE: HOSTILE }),
        };
        let html = page.html();
        let empty_page = Page {
            title: "",
            verdict: "",
            headline: "",
            report_text: "",
            omission_note: Some(String::new()),
            data: &json!({}),
            ..page
        };
        let tags = |html: &str| html.matches('<').count();
        assert_eq!(tags(&html), tags(&empty_page.html()), "{html}");
        let data = html.split("id=\"data\">").nth(1).unwrap().split("</script>").next().unwrap();
        assert_eq!(
            serde_json::from_str::<Value>(data).unwrap(),
            json!({ HOSTILE: HOSTILE }),
            "the data survives escaping"
        );
    }

    #[test]
    fn bidirectional_controls_are_spelled_out() {
        assert_eq!(escape("é\u{202e}"), r"é\u{202e}");
        assert_eq!(embed_json(&json!("é\u{202e}")), json!(r"é\u{202e}").to_string());
    }

    #[test]
    fn page_includes_as_many_parts_as_fit() {
        let page = |parts: usize| "x".repeat(100 + parts * 10);
        assert_eq!(fit_to_budget(10_000, 50, page).0, 50);
        let (parts, html) = fit_to_budget(1_000, 5_000, page);
        assert!((60..=90).contains(&parts) && html.len() <= 1_000, "{parts}");
        assert_eq!(
            fit_to_budget(10, 5_000, page).0,
            0,
            "the fixed part of the page is kept even if it exceeds the budget"
        );
    }

    /// Returns the contrast ratio of two colours, from 1 to 21, as defined by the Web Content Accessibility Guidelines.
    fn contrast(one: &str, other: &str) -> f64 {
        let luminance = |hex: &str| {
            let digits = hex.trim_start_matches('#');
            let six_digits = if digits.len() == 3 {
                digits.chars().flat_map(|digit| [digit; 2]).collect()
            } else {
                digits.to_owned()
            };
            let channel = |at: usize| {
                let channel =
                    f64::from(u8::from_str_radix(&six_digits[at..at + 2], 16).expect("the colour is hexadecimal"))
                        / 255.0;
                if channel <= 0.04045 { channel / 12.92 } else { ((channel + 0.055) / 1.055).powf(2.4) }
            };
            0.2126 * channel(0) + 0.7152 * channel(2) + 0.0722 * channel(4) + 0.05
        };
        let (one, other) = (luminance(one), luminance(other));
        one.max(other) / one.min(other)
    }

    #[test]
    fn text_contrast_is_sufficient_in_light_and_dark_themes() {
        let schemes: Vec<&str> = include_str!("shell.css").split(":root {").skip(1).collect();
        assert_eq!(schemes.len(), 2);
        for scheme in schemes {
            let color = |name: &str| {
                let rest = scheme.split(&format!("--{name}: ")).nth(1).expect("the CSS variable is defined");
                rest.split(';').next().expect("the CSS variable has a value")
            };
            for name in ["ink", "soft", "ok", "bad", "unknown", "need"] {
                for background in ["bg", "panel"] {
                    let contrast = contrast(color(name), color(background));
                    assert!(contrast >= 4.5, "{name} on {background}: {contrast:.1}");
                }
            }
            for background in ["okfill", "badfill"] {
                assert!(contrast(color("ink"), color(background)) >= 7.0, "labels inside bars need high contrast");
            }
        }
    }

    #[test]
    fn scripts_and_styles_are_small_and_self_contained() {
        let shell = include_str!("shell.js").len() + include_str!("shell.css").len();
        let scripts = [
            ("run", run::SCRIPT),
            ("history", history::SCRIPT),
            ("sweep", sweep::SCRIPT),
            #[cfg(feature = "store")]
            ("experiment", experiment::SCRIPT),
        ];
        for (name, script) in scripts {
            assert!(shell + script.len() <= 40_000, "{name}: {} bytes", shell + script.len());
        }
        for text in [include_str!("shell.html"), include_str!("shell.css"), include_str!("shell.js")]
            .into_iter()
            .chain(scripts.map(|(_, script)| script))
        {
            for forbidden in ["http:", "https:", "innerHTML", "document.write", "eval(", "url("] {
                assert!(!text.contains(forbidden), "{forbidden}");
            }
        }
    }
}
