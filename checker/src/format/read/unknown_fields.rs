//! Fields that no format defines.
//!
//! Such a field is rejected if it contradicts the outcome of its operation, or seems to hold a result that would not be
//! checked. The report names the others, except those that are known to be irrelevant.

use super::result_fields::is_null_word;
use crate::history::{Kind, Outcome};

/// Names of fields that say whether an update took effect. Like all names here, they are in lower case and without
/// punctuation.
const EFFECT_NAMES: [&str; 9] =
    ["swapped", "applied", "wasapplied", "committed", "acquired", "released", "written", "stored", "succeeded"];
/// Names of fields that say whether a request succeeded or found its key.
const STATUS_NAMES: [&str; 9] =
    ["ok", "success", "status", "statuscode", "outcome", "result", "res", "found", "exists"];
/// Names of fields that hold what an operation returned.
const OUTPUT_NAMES: [&str; 13] = [
    "output",
    "out",
    "returned",
    "response",
    "reply",
    "result",
    "res",
    "total",
    "old",
    "oldvalue",
    "prev",
    "previous",
    "prevvalue",
];
/// Maximum number of names that the report lists.
const LISTED_NAMES_MAX: usize = 32;

/// What an unknown field seems to say about its operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    Nothing,
    TookEffect,
    /// It had no effect, or found no key.
    Denial,
    /// The field is false. For a conditional update that may be the result, whatever the field's name.
    False,
    Output,
}

/// The unknown fields of one record, each with its claim.
#[derive(Debug, Default)]
pub(crate) struct Claims(Vec<(String, Claim)>);

/// The names of the unknown fields of a history, for the report.
#[derive(Debug, Default)]
pub(crate) struct IgnoredFields(Vec<String>);

/// Returns whether a field is known to say nothing about the result: it names a server, or is an extension.
pub(super) fn is_irrelevant(name: &[u8]) -> bool {
    matches!(name, b"via" | b"node") || name.starts_with(b"x-")
}

impl Claims {
    /// Adds a field with the text of its value.
    pub(super) fn add(&mut self, name: &[u8], text: &str) {
        if !is_irrelevant(name) {
            let name = String::from_utf8_lossy(name).into_owned();
            let claim = Claim::of(&name, text);
            self.0.push((name, claim));
        }
    }

    /// Fails if ignoring a field could hide a violation. `is_nil` says that the operation has no value.
    pub(super) fn check(&self, kind: Kind, outcome: Outcome, is_nil: bool) -> Result<(), String> {
        // A read, a dequeue or a delete of a key that does not exist is ok.
        let is_miss = is_nil && matches!(kind, Kind::Read | Kind::Dequeue | Kind::Write);
        let is_conditional = matches!(kind, Kind::Cas | Kind::Acquire);
        for (name, claim) in &self.0 {
            let problem = match (outcome, claim) {
                (Outcome::Ok, Claim::Denial) if !is_miss => "is ok, but the unknown field NAME denies it",
                (Outcome::Ok, Claim::False) if is_conditional => "is ok, but the unknown field NAME is false",
                (Outcome::Ok, Claim::Output) if !is_miss && !kind.value_comes_from_result() => {
                    "has a result in the unknown field NAME, which cannot be checked"
                }
                (Outcome::Fail, Claim::TookEffect) => "failed, but the unknown field NAME says that it took effect",
                _ => continue,
            };
            let problem = problem.replace("NAME", &format!("\"{name}\""));
            return Err(format!("the {} {problem}; if the field is irrelevant, name it \"x-{name}\"", kind.name()));
        }
        Ok(())
    }
}

impl Claim {
    fn of(name: &str, text: &str) -> Self {
        let name: String = name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
        let text = text.trim_matches(['"', ':']).to_ascii_lowercase();
        let is_failure = ["false", "fail", "err", "abort", "reject", "conflict", "timeout"]
            .iter()
            .any(|word| text.starts_with(word))
            || text.parse().is_ok_and(|http_status: u16| (400..600).contains(&http_status));
        let is_success = matches!(text.as_str(), "true" | "ok" | "success" | "succeeded");

        match name.as_str() {
            _ if text.is_empty() || is_null_word(&text) => Claim::Nothing,
            name if EFFECT_NAMES.contains(&name) && matches!(text.as_str(), "false" | "no" | "0") => Claim::Denial,
            name if EFFECT_NAMES.contains(&name) && matches!(text.as_str(), "true" | "yes" | "1") => Claim::TookEffect,
            name if STATUS_NAMES.contains(&name) && is_failure => Claim::Denial,
            name if OUTPUT_NAMES.contains(&name) && !is_success => Claim::Output,
            _ if text == "false" => Claim::False,
            _ => Claim::Nothing,
        }
    }
}

impl IgnoredFields {
    pub(super) fn add(&mut self, claims: &Claims) {
        claims.0.iter().for_each(|(name, _)| self.add_name(name));
    }

    /// Moves the names of `other` here.
    pub(super) fn append(&mut self, other: &mut IgnoredFields) {
        other.0.drain(..).for_each(|name| self.add_name(&name));
    }

    fn add_name(&mut self, name: &str) {
        // One more name than is listed shows that there are others.
        if self.0.len() <= LISTED_NAMES_MAX && !self.0.iter().any(|known| known == name) {
            self.0.push(name.to_string());
        }
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.0
    }

    pub(crate) fn note(&self) -> Option<String> {
        let listed = self.0.iter().take(LISTED_NAMES_MAX).map(|name| format!("\"{name}\""));
        let ellipsis = if self.0.len() > LISTED_NAMES_MAX { ", …" } else { "" };
        (!self.0.is_empty())
            .then(|| format!("unknown fields are not checked: {}{ellipsis}", listed.collect::<Vec<_>>().join(", ")))
    }
}
