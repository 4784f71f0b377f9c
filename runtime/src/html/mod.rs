//! Pages: one file each that a browser opens without a network, about a run, a history or a sweep.
//!
//! A page is a shell (shell.html, shell.css, shell.js), a script of its own, and data. The head is plain HTML that is
//! readable without scripts: the verdict, the words for it, the command, and what was left out. Everything else is drawn
//! from the data, which holds the simulator's and the checker's own words: a new message, fault or state needs nothing
//! here. What is looked at stands in the URL's fragment, so that it can be linked to.
//!
//! | file | lives there |
//! |---|---|
//! | mod.rs | the shell, in which foreign text is harmless |
//! | strings.rs | texts, each written down once |
//! | film.rs | a run as it is recorded for its page |
//! | run.rs, run.js | the space-time diagram of a run |
//! | plots.rs | latency and rate over time |
//! | history.rs, history.js | a judged history |
//! | sweep.rs, sweep.js | what a sweep found |

pub(crate) mod history;
mod plots;
mod recording;
pub(crate) mod run;
mod strings;
pub(crate) mod sweep;

use quorate_traces::words::escape;
use serde_json::Value;

use crate::build_info;

/// What a page says before any script runs, and what its script draws.
pub(crate) struct Page<'a> {
    /// The name of the window.
    pub(crate) title: &'a str,
    /// `ok`, `violation`, `unknown`, or another word in one.
    pub(crate) verdict: &'a str,
    /// Beside the verdict.
    pub(crate) headline: &'a str,
    /// The report as the command line prints it.
    pub(crate) words: &'a str,
    /// What is not in this file, and the command that brings it.
    pub(crate) left_out: Option<String>,
    /// The elements that the script fills.
    pub(crate) body: &'static str,
    pub(crate) script: &'static str,
    pub(crate) data: &'a Value,
}

impl Page<'_> {
    /// The whole file.
    pub(crate) fn html(&self) -> String {
        let left_out = self.left_out.as_ref().map(|words| format!("<p id=\"left-out\">{}</p>", escape(words)));
        format!(
            include_str!("shell.html"),
            title = escape(self.title),
            style = include_str!("shell.css"),
            verdict = escape(self.verdict),
            headline = escape(self.headline),
            words = escape(self.words.trim_end()),
            left_out = left_out.unwrap_or_default(),
            body = self.body,
            version = escape(&format!("quorate {} ({})", env!("CARGO_PKG_VERSION"), build_info::short_commit())),
            data = embed(self.data),
            shell = include_str!("shell.js"),
            script = self.script,
        )
    }
}

/// JSON inside a script element. Only `<` can end such an element or begin a comment in it, and JSON has another way to
/// write it.
fn embed(data: &Value) -> String {
    data.to_string().replace('<', "\\u003c")
}

/// The first of these pages that fits, from `all` parts down; each try takes as many as the one before had room for.
fn fitted(bytes_max: u64, all: usize, page: impl Fn(usize) -> String) -> (usize, String) {
    let mut parts = all;
    loop {
        let html = page(parts);
        let bytes = html.len() as u64;
        if bytes <= bytes_max || parts == 0 {
            return (parts, html);
        }
        // A little less than what would be exact, since the rest of the page takes its share.
        let fits = parts as u64 * bytes_max / bytes * 19 / 20;
        parts = usize::try_from(fits).unwrap_or(parts).min(parts - 1);
    }
}

/// Numbers that grow, as the steps between them: those are short.
fn steps(numbers: impl IntoIterator<Item = i64>) -> Vec<i64> {
    let mut last = 0;
    numbers.into_iter().map(|number| number - std::mem::replace(&mut last, number)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const HOSTILE: &str = "</script><script>alert(1)</script><!--<img src=x onerror=alert(2)>\" & '\u{2028}";

    #[test]
    fn foreign_text_never_becomes_markup() {
        let page = Page {
            title: HOSTILE,
            verdict: HOSTILE,
            headline: HOSTILE,
            words: HOSTILE,
            left_out: Some(HOSTILE.to_owned()),
            body: "",
            script: "",
            data: &json!({ HOSTILE: HOSTILE }),
        };
        let html = page.html();
        let harmless = Page {
            title: "",
            verdict: "",
            headline: "",
            words: "",
            left_out: Some(String::new()),
            data: &json!({}),
            ..page
        };
        let tags = |html: &str| html.matches('<').count();
        assert_eq!(tags(&html), tags(&harmless.html()), "{html}");
        let data = html.split("id=\"data\">").nth(1).unwrap().split("</script>").next().unwrap();
        assert_eq!(serde_json::from_str::<Value>(data).unwrap(), json!({ HOSTILE: HOSTILE }), "and is read back whole");
    }

    #[test]
    fn a_page_takes_in_what_fits() {
        let page = |parts: usize| "x".repeat(100 + parts * 10);
        assert_eq!(fitted(10_000, 50, page).0, 50);
        let (parts, html) = fitted(1_000, 5_000, page);
        assert!((60..=90).contains(&parts) && html.len() <= 1_000, "{parts}");
        assert_eq!(fitted(10, 5_000, page).0, 0, "what cannot be left out stays");
    }

    /// How much lighter one colour is than another, from 1 to 21, by the formula of the Web Content Accessibility
    /// Guidelines.
    fn contrast(one: &str, other: &str) -> f64 {
        let light = |hex: &str| {
            let digits = hex.trim_start_matches('#');
            let wide = if digits.len() == 3 {
                digits.chars().flat_map(|digit| [digit; 2]).collect()
            } else {
                digits.to_owned()
            };
            let part = |at: usize| {
                let part = f64::from(u8::from_str_radix(&wide[at..at + 2], 16).expect("a colour")) / 255.0;
                if part <= 0.04045 { part / 12.92 } else { ((part + 0.055) / 1.055).powf(2.4) }
            };
            0.2126 * part(0) + 0.7152 * part(2) + 0.0722 * part(4) + 0.05
        };
        let (one, other) = (light(one), light(other));
        one.max(other) / one.min(other)
    }

    #[test]
    fn every_text_can_be_read_by_day_and_by_night() {
        let schemes: Vec<&str> = include_str!("shell.css").split(":root {").skip(1).collect();
        assert_eq!(schemes.len(), 2);
        for scheme in schemes {
            let of = |name: &str| {
                let rest = scheme.split(&format!("--{name}: ")).nth(1).expect("it is defined");
                rest.split(';').next().expect("a value")
            };
            for name in ["ink", "soft", "ok", "bad", "unknown", "need"] {
                for ground in ["bg", "panel"] {
                    let contrast = contrast(of(name), of(ground));
                    assert!(contrast >= 4.5, "{name} on {ground}: {contrast:.1}");
                }
            }
            for ground in ["okfill", "badfill"] {
                assert!(contrast(of("ink"), of(ground)) >= 7.0, "words in bars");
            }
        }
    }

    #[test]
    fn scripts_and_styles_are_small_and_ask_for_nothing() {
        let shell = include_str!("shell.js").len() + include_str!("shell.css").len();
        for (name, script) in [("run", run::SCRIPT), ("history", history::SCRIPT), ("sweep", sweep::SCRIPT)] {
            assert!(shell + script.len() <= 40_000, "{name}: {} bytes", shell + script.len());
        }
        for text in [include_str!("shell.html"), include_str!("shell.css"), include_str!("shell.js")]
            .into_iter()
            .chain([run::SCRIPT, history::SCRIPT, sweep::SCRIPT])
        {
            for word in ["http:", "https:", "innerHTML", "document.write", "eval(", "url("] {
                assert!(!text.contains(word), "{word}");
            }
        }
    }
}
