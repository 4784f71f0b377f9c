//! Reads an experiment file into flat settings that remember their lines, and expands its cases and sweeps.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use toml::de::{DeTable, DeValue};

/// The largest number of cases, after the sweeps are expanded.
const CASES_MAX: usize = 200;
const FILE_BYTES_MAX: usize = 64 << 10;

/// One key with its value.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) path: Vec<String>,
    /// The items of a list, or the only value.
    values: Vec<String>,
    is_list: bool,
    /// The file and line, or the flag.
    pub(super) origin: String,
}

/// The settings of one case. A later entry replaces an earlier one.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) name: String,
    entries: Vec<Entry>,
    /// The keys that have been asked for. Any other is unknown.
    known: RefCell<BTreeSet<Vec<String>>>,
    /// The keys that change nothing in this case, each with the reason.
    ignored: RefCell<BTreeMap<Vec<String>, String>>,
}

/// Parses a file.
pub(super) fn parse(name: &str, text: &str) -> Result<Vec<Entry>, String> {
    if text.len() > FILE_BYTES_MAX {
        return Err(format!("{name} has {} bytes; an experiment file has at most {FILE_BYTES_MAX}", text.len()));
    }
    let origin = |offset: usize| format!("{name}:{}", 1 + text.bytes().take(offset).filter(|it| *it == b'\n').count());
    let table = DeTable::parse(text)
        .map_err(|error| format!("{}: {}", origin(error.span().map_or(0, |span| span.start)), error.message()))?;
    let mut entries = Vec::new();
    flatten(table.get_ref(), &[], (text, &origin), &mut entries)?;
    entries.sort_by_key(|(offset, _)| *offset);
    Ok(entries.into_iter().map(|(_, entry)| entry).collect())
}

/// Parses `KEY=VALUE`. A string needs no quotes.
pub(super) fn parse_flag(flag: &str, setting: &str) -> Result<Vec<Entry>, String> {
    let quoted = || {
        let (key, value) = setting.split_once('=')?;
        parse(flag, &format!("{key}={}", serde_json::Value::from(value))).ok()
    };
    let entries = parse(flag, setting).ok().or_else(quoted).filter(|entries| !entries.is_empty());
    let entries = entries.ok_or_else(|| format!("{flag} {setting}: expected KEY=VALUE, such as workload.rate=500"))?;
    Ok(entries.into_iter().map(|entry| Entry { origin: flag.to_owned(), ..entry }).collect())
}

fn flatten(
    table: &DeTable<'_>,
    parent: &[String],
    (text, origin): (&str, &dyn Fn(usize) -> String),
    entries: &mut Vec<(usize, Entry)>,
) -> Result<(), String> {
    for (key, value) in table {
        let (path, offset) = ([parent, &[key.get_ref().to_string()]].concat(), key.span().start);
        let scalar = |value: &toml::Spanned<DeValue<'_>>| match value.get_ref() {
            DeValue::String(string) => Ok(string.to_string()),
            DeValue::Array(_) | DeValue::Table(_) => Err(format!(
                "{}: {} is a list of tables or lists; give each table a name, such as [event.loss] or [keyspace.\"cart:\"]",
                origin(offset),
                show(&path)
            )),
            _ => Ok(text[value.span()].to_owned()),
        };
        let values = match value.get_ref() {
            DeValue::Table(table) => {
                flatten(table, &path, (text, origin), entries)?;
                continue;
            }
            DeValue::Array(items) => items.iter().map(scalar).collect::<Result<_, _>>()?,
            _ => vec![scalar(value)?],
        };
        entries.push((offset, Entry { path, values, is_list: value.get_ref().is_array(), origin: origin(offset) }));
    }
    Ok(())
}

/// Returns the settings of each `[case.NAME]` with each combination of the lists in `[sweep]`. `overrides` come last.
pub(super) fn expand(file: &[Entry], overrides: &[Entry]) -> Result<Vec<Settings>, String> {
    let all: Vec<&Entry> = file.iter().chain(overrides).collect();
    let under = |table: &'static str| all.iter().filter(move |it| it.path.len() > 1 && it.path[0] == table);
    let is_plain = |entry: &&Entry| entry.path.len() == 1 || !["case", "sweep"].contains(&entry.path[0].as_str());
    let base: Vec<Entry> = file.iter().filter(is_plain).cloned().collect();
    let mut cases: Vec<(String, Vec<Entry>)> = Vec::new();
    for entry in under("case") {
        if entry.path.len() == 2 {
            return Err(entry.problem("must be a table of settings, such as [case.small]"));
        }
        let known = cases.iter().position(|(name, _)| *name == entry.path[1]).unwrap_or(cases.len());
        cases.extend((known == cases.len()).then(|| (entry.path[1].clone(), base.clone())));
        cases[known].1.push(entry.without(2));
        if cases.len() > CASES_MAX {
            return Err(entry.problem(format!("begins one case too many; the limit is {CASES_MAX}")));
        }
    }
    cases.extend(cases.is_empty().then(|| (String::new(), base)));
    let is_replaced = |sweep: &Entry| {
        let is_same = |it: &Entry| it.path == sweep.path[1..] || it.path == sweep.path && !std::ptr::eq(it, sweep);
        overrides.iter().any(is_same) && !overrides.iter().any(|it| std::ptr::eq(it, sweep))
    };
    for sweep in under("sweep").filter(|sweep| !is_replaced(sweep)) {
        let count = cases.len() * sweep.values.len();
        if !(1..=CASES_MAX).contains(&count) {
            return Err(sweep.problem(format!("makes {count} cases; an experiment has 1 to {CASES_MAX}")));
        }
        let with = |(name, entries): &(String, Vec<Entry>), value: &String| {
            let entry = Entry { values: vec![value.clone()], is_list: false, ..sweep.without(1) };
            let name = format!("{name} {}={value}", entry.path[entry.path.len() - 1]).trim_start().to_owned();
            (name, [&entries[..], &[entry]].concat())
        };
        cases = cases.iter().flat_map(|case| sweep.values.iter().map(move |value| with(case, value))).collect();
    }
    let settings = |(name, mut entries): (String, Vec<Entry>)| {
        entries.extend(overrides.iter().filter(is_plain).cloned());
        Settings { name, entries, ..Settings::default() }
    };
    Ok(cases.into_iter().map(settings).collect())
}

/// Returns a warning for each entry that changes none of the cases that have it.
pub(super) fn unused_entries(cases: &[Settings]) -> BTreeSet<String> {
    let mut reasons: BTreeMap<String, Option<String>> = BTreeMap::new();
    for case in cases {
        for entry in &case.entries {
            let reason = case.ignored.borrow().get(&entry.path).cloned();
            let common = reasons.entry(entry.problem("has no effect")).or_insert(reason.clone());
            *common = common.take().and(reason);
        }
    }
    reasons.into_iter().filter_map(|(warning, reason)| Some(format!("{warning}: {}", reason?))).collect()
}

impl Entry {
    fn without(&self, leading: usize) -> Self {
        Self { path: self.path[leading..].to_vec(), ..self.clone() }
    }

    /// Returns an error message that starts with this entry's line and key.
    pub(super) fn problem(&self, text: impl std::fmt::Display) -> String {
        format!("{}: {} {text}", self.origin, show(&self.path))
    }
}

impl Settings {
    pub(super) fn entry(&self, path: &[&str]) -> Option<&Entry> {
        self.known.borrow_mut().insert(path.iter().map(|&part| part.to_owned()).collect());
        self.entries.iter().rev().find(|entry| entry.path == path)
    }

    pub(super) fn get<T>(&self, path: &[&str], parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, String> {
        if let Some(entry) = self.entry(path).filter(|entry| entry.is_list) {
            return Err(entry.problem("takes one value; to try several, put the list under [sweep]"));
        }
        Ok(self.list(path, parse)?.and_then(|mut values| values.pop()))
    }

    pub(super) fn list<T>(
        &self,
        path: &[&str],
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<Vec<T>>, String> {
        let Some(entry) = self.entry(path) else { return Ok(None) };
        if entry.values.is_empty() {
            return Err(entry.problem("is an empty list"));
        }
        let value = |text: &String| parse(text).map_err(|problem| entry.problem(format!("is invalid: {problem}")));
        entry.values.iter().map(value).collect::<Result<_, _>>().map(Some)
    }

    /// Records that a key changes nothing in this case.
    pub(super) fn ignore(&self, path: &[impl AsRef<str>], reason: &str) {
        let path = path.iter().map(|part| part.as_ref().to_owned()).collect();
        self.ignored.borrow_mut().insert(path, reason.to_owned());
    }

    /// Returns the entries inside a table.
    pub(super) fn under<'a>(&'a self, table: &'a [&str]) -> impl Iterator<Item = &'a Entry> {
        self.entries.iter().filter(move |entry| entry.path.len() > table.len() && entry.path[..table.len()] == *table)
    }

    /// Returns the keys of a table, in the order of the file.
    pub(super) fn names<'a>(&'a self, table: &'a [&str]) -> Vec<&'a str> {
        let mut seen = BTreeSet::new();
        self.under(table).map(|entry| entry.path[table.len()].as_str()).filter(|name| seen.insert(*name)).collect()
    }

    /// Fails if an entry has a key that nothing has asked for.
    pub(super) fn check_all_known(&self) -> Result<(), String> {
        let known = self.known.borrow();
        let Some(entry) = self.entries.iter().find(|entry| !known.contains(&entry.path)) else { return Ok(()) };
        let key = show(&entry.path);
        let nearest = known.iter().map(|path| show(path)).map(|it| (strsim::levenshtein(&key, &it), it)).min();
        let advice = match nearest.filter(|(distance, _)| *distance <= 3) {
            Some((_, nearest)) => format!("did you mean {nearest}?"),
            None => "docs/experiments.md lists the keys".to_owned(),
        };
        Err(format!("{}: unknown key {key}; {advice}", entry.origin))
    }
}

/// Spells a key as in TOML.
fn show(path: &[String]) -> String {
    let part =
        |part: &String| match !part.is_empty() && part.chars().all(|it| it.is_alphanumeric() || "-_".contains(it)) {
            true => part.clone(),
            false => format!("{part:?}"),
        };
    path.iter().map(part).collect::<Vec<_>>().join(".")
}
