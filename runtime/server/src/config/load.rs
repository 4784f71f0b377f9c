//! From file, environment and flags to one set of values, each with its origin.
//!
//! Later wins: default, file, environment (`QUORATE_SECTION_KEY`), flag (`--set section.key=value`). A key that is not
//! known is a problem, never passed over: a setting that somebody believes in must not be without effect.
//!
//! A relative path in a file begins at that file's folder: the two can be moved together, and started from anywhere.

use super::keys::{KEYSPACE_KEYS, LATER, MEMBER_KEYS, Raw, Sections};
use super::value::{Setting, nearest};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// Where a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Nobody said otherwise.
    Default,
    /// The file of this name.
    File(String),
    /// The environment variable of this name.
    Environment(String),
    /// A `--set` flag.
    Flag,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(name) => f.write_str(name),
            Self::Environment(name) => write!(f, "${name}"),
            Self::Flag => f.write_str("--set"),
        }
    }
}

/// What is wrong with a configuration: one line each, all that were found. Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems(pub Vec<String>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}
impl std::error::Error for Problems {}

/// One `[[member]]` as it stands in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberEntry {
    /// Its number; 0 when it is missing.
    pub id: u32,
    /// Its name; `n3` for number 3 unless given.
    pub name: String,
    /// Where peers reach it.
    pub peer: String,
    /// Where clients reach it.
    pub client: String,
    /// Where its health can be asked for; for tools.
    pub admin: String,
    /// Where in the world it is.
    pub region: String,
    /// Failure domain around racks.
    pub zone: String,
    /// Failure domain.
    pub rack: String,
}

/// One `[[keyspace]]` as it stands in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceEntry {
    /// Keys that begin with this.
    pub prefix: String,
    /// `lww`, `register` or `siblings`.
    pub mode: String,
    /// Copies; the cluster's `rf` when left out.
    pub n: Option<u8>,
    /// Homes that a read waits for; a majority when left out.
    pub r: Option<u8>,
    /// Homes that a write waits for; a majority when left out.
    pub w: Option<u8>,
    /// Whether others stand in for homes that cannot be reached; no when left out.
    pub sloppy: Option<bool>,
    /// Copies in each region; spread over all when left out.
    pub regions: BTreeMap<String, u8>,
    /// A level by regions, in place of `r` and `w`.
    pub level: Option<String>,
}

impl KeyspaceEntry {
    /// The keyspaces of a new cluster whose file names none: those that `quorate demo` shows.
    pub fn defaults() -> [Self; 4] {
        let entry =
            |prefix: &str, mode: &str| Self { prefix: prefix.to_owned(), mode: mode.to_owned(), ..Self::default() };
        [entry("", "lww"), entry("lin:", "register"), entry("sib:", "siblings"), entry("cas:", "chain")]
    }
}

/// All values, with their origins. [`Config::check`] makes them fit to run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// Settings that stand once.
    pub sections: Sections,
    /// The members, in the order of the file.
    pub members: Vec<MemberEntry>,
    /// The keyspaces, in the order of the file.
    pub keyspaces: Vec<KeyspaceEntry>,
    /// What is no error and yet not what somebody meant.
    pub(super) doubts: Vec<String>,
    pub(super) origins: BTreeMap<(String, String), Origin>,
    /// `node.data_dir` as the file has it, if it was resolved from the file's folder.
    unanchored_data_dir: Option<String>,
}

impl Config {
    /// Merges a file (its name and text), environment variables and the arguments of `--set`.
    ///
    /// # Errors
    /// [`Problems`]: everything that is no key, or no value of its key.
    pub fn load(
        file: Option<(&str, &str)>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: &[String],
    ) -> Result<Self, Problems> {
        let mut config = Self::default();
        let mut problems = Vec::new();
        if let Some((name, text)) = file {
            match text.parse::<toml::Table>() {
                Ok(table) => config.take_file(name, &table, &mut problems),
                Err(error) => problems.push(format!("{name}: {}", error.to_string().trim_end())),
            }
        }
        for (name, value) in environment {
            config.take_variable(&name, &value, &mut problems);
        }
        for flag in flags {
            config.take_flag(flag, &mut problems);
        }
        if problems.is_empty() { Ok(config) } else { Err(Problems(problems)) }
    }

    /// Where the value of a key comes from.
    pub fn origin(&self, section: &str, key: &str) -> &Origin {
        self.origins.get(&(section.to_owned(), key.to_owned())).unwrap_or(&Origin::Default)
    }

    /// The same configuration with absolute paths, which mean the same in a file in any folder.
    #[must_use]
    pub fn with_absolute_paths(mut self) -> Self {
        for (_, _, path) in paths(&mut self.sections) {
            // A path stays relative if the working directory is gone or its name is not UTF-8.
            if is_relative_path(path)
                && let Ok(absolute) = std::path::absolute(&*path)
                && let Some(absolute) = absolute.to_str()
            {
                absolute.clone_into(path);
            }
        }
        self
    }

    /// What `node.data_dir` meant to release 303aaef, if that was a path relative to the working directory and is now
    /// relative to the file's folder.
    pub(crate) fn unanchored_data_dir(&self) -> Option<&str> {
        self.unanchored_data_dir.as_deref().filter(|_| matches!(self.origin("node", "data_dir"), Origin::File(_)))
    }

    /// Adds a warning to those that [`Config::check`] returns.
    pub(crate) fn warn(&mut self, warning: String) {
        self.doubts.push(warning);
    }

    fn take_file(&mut self, name: &str, table: &toml::Table, problems: &mut Vec<String>) {
        for (section, value) in table {
            match (section.as_str(), value) {
                ("member", toml::Value::Array(entries)) => {
                    self.members =
                        entries.iter().enumerate().map(|(at, entry)| member(name, at, entry, problems)).collect();
                }
                ("keyspace", toml::Value::Array(entries)) => {
                    let entries = entries.iter().enumerate();
                    self.keyspaces = entries.map(|(at, entry)| keyspace(name, at, entry, problems)).collect();
                }
                ("member" | "keyspace", _) => {
                    problems.push(format!("{name}: write [[{section}]] with double brackets, once for each"));
                }
                (section, toml::Value::Table(keys)) if is_section(section) => {
                    for (key, value) in keys {
                        let problem = self.assign(section, key, &Raw::Toml(value), Origin::File(name.to_owned()));
                        problems.extend(problem.map(|problem| format!("{name}: {problem}")));
                    }
                }
                (section, _) if is_section(section) => {
                    problems.push(format!("{name}: {section} is a section: write [{section}] on a line of its own"));
                }
                (section, _) => problems.push(format!("{name}: {}", unknown_section(section))),
            }
        }
        self.anchor_paths(name);
    }

    /// Lets the relative paths of a file begin at its folder.
    fn anchor_paths(&mut self, file: &str) {
        let Some(folder) = Path::new(file).parent().filter(|folder| !folder.as_os_str().is_empty()) else { return };
        for (section, key, path) in paths(&mut self.sections) {
            let is_of_file = self.origins.contains_key(&(section.to_owned(), key.to_owned()));
            if !is_of_file || !is_relative_path(path) {
                continue;
            }
            let anchored = folder.join(&*path).display().to_string();
            // Release 303aaef had these two keys, and resolved them from the working directory.
            match (section, key) {
                ("node", "data_dir") => self.unanchored_data_dir = Some(path.clone()),
                ("auth", "password_file") if !Path::new(&anchored).exists() && Path::new(path).is_file() => {
                    self.doubts.push(format!(
                        "auth.password_file {anchored} does not exist, so {path} in the working directory is used, as \
                         in release 303aaef; set auth.password_file to an absolute path"
                    ));
                    continue;
                }
                _ => {}
            }
            *path = anchored;
        }
    }

    fn take_variable(&mut self, name: &str, value: &str, problems: &mut Vec<String>) {
        let Some(path) = name.strip_prefix("QUORATE_") else { return };
        let path = path.to_ascii_lowercase();
        // Variables of other commands share the prefix, so only a known section makes it ours.
        let Some((section, key)) = path.split_once('_').filter(|(section, _)| is_section(section)) else {
            if !OTHERS.iter().any(|other| path == *other || path.starts_with(&format!("{other}_"))) {
                let hint =
                    Sections::KEYS.iter().map(|(section, key, _)| format!("{section}_{key}")).collect::<Vec<_>>();
                let near = nearest(&path, hint.iter().map(String::as_str)).map(str::to_ascii_uppercase);
                let near = near.map(|near| format!("; did you mean QUORATE_{near}?")).unwrap_or_default();
                self.doubts.push(format!("${name} names no key and has no effect{near}"));
            }
            return;
        };
        let problem = self.assign(section, key, &Raw::Text(value), Origin::Environment(name.to_owned()));
        problems.extend(problem.map(|problem| format!("${name}: {problem}")));
    }

    fn take_flag(&mut self, flag: &str, problems: &mut Vec<String>) {
        let Some((path, value)) = flag.split_once('=') else {
            return problems.push(format!("--set {flag}: write section.key=value"));
        };
        let Some((section, key)) = path.split_once('.') else {
            return problems.push(format!("--set {flag}: write section.key=value"));
        };
        let problem = match section {
            "member" | "keyspace" => Some(format!("[[{section}]] can be set in the file only")),
            section if !is_section(section) => Some(unknown_section(section)),
            section => self.assign(section, key, &Raw::Text(value), Origin::Flag),
        };
        problems.extend(problem.map(|problem| format!("--set {path}: {problem}")));
    }

    /// Sets one key; returns what is wrong with it.
    fn assign(&mut self, section: &str, key: &str, raw: &Raw<'_>, origin: Origin) -> Option<String> {
        match self.sections.set(section, key, raw) {
            Some(Ok(())) => {
                self.origins.insert((section.to_owned(), key.to_owned()), origin);
                None
            }
            Some(Err(looks)) => Some(format!("{section}.{key} takes {looks}")),
            None => {
                let known = Sections::KEYS.iter().filter(|(of, ..)| *of == section).map(|(_, key, _)| *key);
                Some(unknown_key(section, key, known))
            }
        }
    }
}

/// Variables of other commands and of our tests, by how they go on behind `QUORATE_`.
const OTHERS: [&str; 10] =
    ["seed", "seeds", "shards", "commit", "test", "checker", "core", "snapshot", "determinism", "write"];

fn is_section(name: &str) -> bool {
    Sections::KEYS.iter().any(|(section, ..)| *section == name)
}

fn unknown_section(section: &str) -> String {
    if let Some(reason) = later(section, "") {
        return format!("[{section}] is not in this version: {reason}; remove it");
    }
    let known = Sections::KEYS.iter().map(|(section, ..)| *section).chain(["member", "keyspace"]);
    match nearest(section, known) {
        Some(near) => format!("[{section}] is no section; did you mean [{near}]?"),
        None => format!("[{section}] is no section"),
    }
}

/// The settings that are paths, with their sections and keys.
fn paths(sections: &mut Sections) -> [(&'static str, &'static str, &mut String); 5] {
    let Sections { node, auth, cluster, record, .. } = sections;
    [
        ("node", "data_dir", &mut node.data_dir),
        ("auth", "password_file", &mut auth.password_file),
        ("auth", "admin_token_file", &mut auth.admin_token_file),
        ("cluster", "secret_file", &mut cluster.secret_file),
        ("record", "node", &mut record.node),
    ]
}

fn is_relative_path(path: &str) -> bool {
    // What is empty or begins with `~` is no path, and is told so as it was written.
    !path.is_empty() && !path.starts_with('~') && Path::new(path).is_relative()
}

fn unknown_key<'a>(section: &str, key: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    if let Some(reason) = later(section, key) {
        return format!("{section}.{key} is not in this version: {reason}; remove it");
    }
    match nearest(key, known) {
        Some(near) => format!("{section}.{key} is no key; did you mean {section}.{near}?"),
        None => format!("{section}.{key} is no key"),
    }
}

/// Why a key of a later version is not taken, and what to do.
fn later(section: &str, key: &str) -> Option<&'static str> {
    let path = format!("{section}.{key}");
    LATER.iter().find(|(later, _)| *later == path).map(|(_, reason)| *reason)
}

/// One entry of an array of tables.
struct Entry<'a> {
    /// File, kind and place, for messages.
    place: String,
    kind: &'static str,
    table: &'a toml::Table,
    problems: &'a mut Vec<String>,
}

impl Entry<'_> {
    fn get<T: Setting>(&mut self, key: &str) -> Option<T> {
        let value = T::from_toml(self.table.get(key)?);
        if value.is_none() {
            self.problems.push(format!("{}: {}.{key} takes {}", self.place, self.kind, T::LOOKS));
        }
        value
    }

    fn check_keys(&mut self, known: &[&str]) {
        for key in self.table.keys().filter(|key| !known.contains(&key.as_str())) {
            let problem = unknown_key(self.kind, key, known.iter().copied());
            self.problems.push(format!("{}: {problem}", self.place));
        }
    }
}

fn member(file: &str, at: usize, entry: &toml::Value, problems: &mut Vec<String>) -> MemberEntry {
    let place = format!("{file}: [[member]] {}", at + 1);
    let Some(table) = entry.as_table() else {
        problems.push(format!("{place} is no table"));
        return MemberEntry::default();
    };
    let mut entry = Entry { place, kind: "member", table, problems };
    entry.check_keys(MEMBER_KEYS);
    let id: u32 = entry.get("id").unwrap_or_default();
    let mut text = |key: &str| entry.get(key).unwrap_or_default();
    let (name, peer, client, admin): (String, _, _, _) = (text("name"), text("peer"), text("client"), text("admin"));
    let name = if name.is_empty() { format!("n{id}") } else { name };
    MemberEntry { id, name, peer, client, admin, region: text("region"), zone: text("zone"), rack: text("rack") }
}

fn keyspace(file: &str, at: usize, entry: &toml::Value, problems: &mut Vec<String>) -> KeyspaceEntry {
    let place = format!("{file}: [[keyspace]] {}", at + 1);
    let Some(table) = entry.as_table() else {
        problems.push(format!("{place} is no table"));
        return KeyspaceEntry::default();
    };
    let mut entry = Entry { place, kind: "keyspace", table, problems };
    entry.check_keys(KEYSPACE_KEYS);
    KeyspaceEntry {
        prefix: entry.get("prefix").unwrap_or_default(),
        mode: entry.get("mode").unwrap_or_else(|| "lww".to_owned()),
        n: entry.get("n"),
        r: entry.get("r"),
        w: entry.get("w"),
        sloppy: entry.get("sloppy"),
        regions: entry.get("regions").unwrap_or_default(),
        level: entry.get("level"),
    }
}
