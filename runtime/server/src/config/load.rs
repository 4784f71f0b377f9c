//! Configuration loading: merges the file, environment variables and flags, and records the origin of each value.
//!
//! Precedence, from lowest to highest: default, file, environment (`QUORATE_SECTION_KEY`), flag
//! (`--set section.key=value`). Unknown keys are errors, so that a setting the operator relies on is never silently
//! ignored.
//!
//! A relative path in a file is relative to that file's directory, so the file and its data can be moved together and
//! the node can be started from any working directory.

use super::keys::{KEYSPACE_KEYS, MEMBER_KEYS, RESERVED_KEYS, RawValue, Sections};
use super::link_variables::is_link_variable;
use super::value::{Setting, nearest};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// The source of a configuration value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The built-in default.
    Default,
    /// The configuration file with this name.
    File(String),
    /// The environment variable with this name.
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

/// All errors found in a configuration, one line each. Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems(pub Vec<String>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}
impl std::error::Error for Problems {}

/// A `[[member]]` entry as written in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberEntry {
    /// The node id; 0 if missing.
    pub id: u32,
    /// The name. Defaults to `n` followed by the id, such as `n3`.
    pub name: String,
    /// The address advertised to peers.
    pub peer: String,
    /// The address advertised to clients.
    pub client: String,
    /// The HTTP address at which tools query the member's health.
    pub admin: String,
    /// The geographic region.
    pub region: String,
    /// The zone: a failure domain that contains racks.
    pub zone: String,
    /// The rack: the smallest failure domain.
    pub rack: String,
}

/// A `[[keyspace]]` entry as written in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceEntry {
    /// The key prefix that selects this keyspace.
    pub prefix: String,
    /// `lww`, `register`, `siblings` or `chain`.
    pub mode: String,
    /// Number of replicas. Defaults to the cluster's `rf`.
    pub n: Option<u8>,
    /// Read quorum size. Defaults to a majority.
    pub r: Option<u8>,
    /// Write quorum size. Defaults to a majority.
    pub w: Option<u8>,
    /// Whether to use sloppy quorums, in which fallback replicas substitute for unreachable ones. Off by default.
    pub sloppy: Option<bool>,
    /// Number of replicas in each region. By default, replicas are spread across all regions.
    pub regions: BTreeMap<String, u8>,
    /// A region-aware consistency level, used instead of `r` and `w`.
    pub level: Option<String>,
}

impl KeyspaceEntry {
    /// Returns the keyspaces of a new cluster whose file lists none. `quorate demo` uses the same ones.
    pub fn defaults() -> [Self; 4] {
        let entry =
            |prefix: &str, mode: &str| Self { prefix: prefix.to_owned(), mode: mode.to_owned(), ..Self::default() };
        [entry("", "lww"), entry("lin:", "register"), entry("sib:", "siblings"), entry("cas:", "chain")]
    }
}

/// All configuration values with their origins, before validation by [`Config::check`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The single-valued settings.
    pub sections: Sections,
    /// The members, in file order.
    pub members: Vec<MemberEntry>,
    /// The keyspaces, in file order.
    pub keyspaces: Vec<KeyspaceEntry>,
    /// Warnings about settings that are valid but probably unintended.
    pub(super) warnings: Vec<String>,
    pub(super) origins: BTreeMap<(String, String), Origin>,
    /// `node.data_dir` as written in the file, if it was resolved against the file's directory.
    unanchored_data_dir: Option<String>,
}

impl Config {
    /// Returns whether the configuration file sets no key, member or keyspace.
    pub fn is_file_empty(&self) -> bool {
        self.members.is_empty()
            && self.keyspaces.is_empty()
            && !self.origins.values().any(|origin| matches!(origin, Origin::File(_)))
    }

    /// Merges a file (its name and text), environment variables and the arguments of `--set`.
    ///
    /// # Errors
    /// Returns [`Problems`] with every unknown key and every value that does not parse.
    pub fn load(
        file: Option<(&str, &str)>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: &[String],
    ) -> Result<Self, Problems> {
        let mut config = Self::default();
        let mut problems = Vec::new();
        if let Some((name, text)) = file {
            match text.parse::<toml::Table>() {
                Ok(table) => config.apply_file(name, &table, &mut problems),
                Err(error) => problems.push(format!("{name}: {}", error.to_string().trim_end())),
            }
        }
        let mut host_name = None;
        for (name, value) in environment {
            config.apply_variable(&name, &value, &mut problems);
            if name == "HOSTNAME" {
                host_name = Some(value);
            }
        }
        for flag in flags {
            config.apply_flag(flag, &mut problems);
        }
        if let Some(host_name) = host_name {
            config.name_after_host(&host_name);
        }
        if problems.is_empty() { Ok(config) } else { Err(Problems(problems)) }
    }

    /// Returns the source of a key's value.
    pub fn origin(&self, section: &str, key: &str) -> &Origin {
        self.origins.get(&(section.to_owned(), key.to_owned())).unwrap_or(&Origin::Default)
    }

    /// Makes all paths absolute, so that the configuration can be written to a file in any directory.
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

    /// Returns `node.data_dir` as written, if it was resolved against the file's directory. Release 303aaef resolved it
    /// against the working directory instead.
    pub(crate) fn unanchored_data_dir(&self) -> Option<&str> {
        self.unanchored_data_dir.as_deref().filter(|_| matches!(self.origin("node", "data_dir"), Origin::File(_)))
    }

    /// Adds a warning to those that [`Config::check`] returns.
    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    fn apply_file(&mut self, name: &str, table: &toml::Table, problems: &mut Vec<String>) {
        for (section, value) in table {
            match (section.as_str(), value) {
                ("member", toml::Value::Array(entries)) => {
                    self.members =
                        entries.iter().enumerate().map(|(at, entry)| parse_member(name, at, entry, problems)).collect();
                }
                ("keyspace", toml::Value::Array(entries)) => {
                    let entries = entries.iter().enumerate();
                    self.keyspaces = entries.map(|(at, entry)| parse_keyspace(name, at, entry, problems)).collect();
                }
                ("member" | "keyspace", _) => {
                    problems.push(format!("{name}: write each entry as [[{section}]], with double brackets"));
                }
                (section, toml::Value::Table(keys)) if is_section(section) => {
                    for (key, value) in keys {
                        let problem = self.assign(section, key, &RawValue::Toml(value), Origin::File(name.to_owned()));
                        problems.extend(problem.map(|problem| format!("{name}: {problem}")));
                    }
                }
                (section, _) if is_section(section) => {
                    problems
                        .push(format!("{name}: {section} is a section, not a key; write [{section}] on its own line"));
                }
                (section, _) => problems.push(format!("{name}: {}", unknown_section(section))),
            }
        }
        self.anchor_paths(name);
    }

    /// Resolves the file's relative paths against the file's directory.
    fn anchor_paths(&mut self, file: &str) {
        let Some(folder) = Path::new(file).parent().filter(|folder| !folder.as_os_str().is_empty()) else { return };
        for (section, key, path) in paths(&mut self.sections) {
            let is_from_file = self.origins.contains_key(&(section.to_owned(), key.to_owned()));
            if !is_from_file || !is_relative_path(path) {
                continue;
            }
            let anchored = folder.join(&*path).display().to_string();
            // Release 303aaef had these two keys, and resolved them from the working directory.
            match (section, key) {
                ("node", "data_dir") => self.unanchored_data_dir = Some(path.clone()),
                ("auth", "password_file") if !Path::new(&anchored).exists() && Path::new(path).is_file() => {
                    self.warnings.push(format!(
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

    fn apply_variable(&mut self, name: &str, value: &str, problems: &mut Vec<String>) {
        let Some(path) = name.strip_prefix("QUORATE_") else { return };
        let path = path.to_ascii_lowercase();
        let is_key = path.split_once('_').is_some_and(|(section, key)| self.sections.show(section, key).is_some());
        if !is_key && is_link_variable(&path, value) {
            return;
        }
        // Other commands use the same prefix, so a variable is treated as a key only if it names a known section.
        let Some((section, key)) = path.split_once('_').filter(|(section, _)| is_section(section)) else {
            if !UNRELATED_VARIABLES.iter().any(|other| path == *other || path.starts_with(&format!("{other}_"))) {
                let known_names =
                    Sections::KEYS.iter().map(|(section, key, _)| format!("{section}_{key}")).collect::<Vec<_>>();
                let near = nearest(&path, known_names.iter().map(String::as_str)).map(str::to_ascii_uppercase);
                let near = near.map_or_default(|near| format!("; did you mean QUORATE_{near}?"));
                self.warnings.push(format!("${name} does not match any configuration key and is ignored{near}"));
            }
            return;
        };
        let problem = self.assign(section, key, &RawValue::Text(value), Origin::Environment(name.to_owned()));
        problems.extend(problem.map(|problem| format!("${name}: {problem}")));
    }

    fn apply_flag(&mut self, flag: &str, problems: &mut Vec<String>) {
        let Some((path, value)) = flag.split_once('=') else {
            return problems.push(format!("--set {flag}: expected section.key=value"));
        };
        let Some((section, key)) = path.split_once('.') else {
            return problems.push(format!("--set {flag}: expected section.key=value"));
        };
        let problem = match section {
            "member" | "keyspace" => Some(format!("[[{section}]] can be set only in the configuration file")),
            section if !is_section(section) => Some(unknown_section(section)),
            section => self.assign(section, key, &RawValue::Text(value), Origin::Flag),
        };
        problems.extend(problem.map(|problem| format!("--set {path}: {problem}")));
    }

    /// Sets one key. Returns an error message if the key is unknown or the value does not parse.
    fn assign(&mut self, section: &str, key: &str, raw: &RawValue<'_>, origin: Origin) -> Option<String> {
        match self.sections.set(section, key, raw) {
            Some(Ok(())) => {
                self.sections.mark_explicit(section, key);
                self.origins.insert((section.to_owned(), key.to_owned()), origin);
                None
            }
            Some(Err(expected)) => Some(format!("invalid value for {section}.{key}; expected {expected}")),
            None => {
                let known = Sections::KEYS.iter().filter(|(of, ..)| *of == section).map(|(_, key, _)| *key);
                Some(unknown_key(section, key, known))
            }
        }
    }
}

/// Environment variables used by other commands and by the tests, identified by the word after `QUORATE_`.
const UNRELATED_VARIABLES: [&str; 10] =
    ["seed", "seeds", "shards", "commit", "test", "checker", "core", "snapshot", "determinism", "write"];

fn is_section(name: &str) -> bool {
    Sections::KEYS.iter().any(|(section, ..)| *section == name)
}

fn unknown_section(section: &str) -> String {
    if let Some(reason) = reserved_key_reason(section, "") {
        return format!("[{section}] is not supported in this version: {reason}; remove it");
    }
    let known = Sections::KEYS.iter().map(|(section, ..)| *section).chain(["member", "keyspace"]);
    match nearest(section, known) {
        Some(near) => format!("unknown section [{section}]; did you mean [{near}]?"),
        None => format!("unknown section [{section}]"),
    }
}

/// Returns the settings that hold paths, each with its section and key.
pub(super) fn paths(sections: &mut Sections) -> [(&'static str, &'static str, &mut String); 10] {
    let Sections { node, auth, cluster, record, tls, .. } = sections;
    [
        ("node", "data_dir", &mut node.data_dir),
        ("auth", "password_file", &mut auth.password_file),
        ("auth", "admin_token_file", &mut auth.admin_token_file),
        ("cluster", "secret_file", &mut cluster.secret_file),
        ("record", "node", &mut record.node),
        ("auth", "users_file", &mut auth.users_file),
        ("tls", "cert_file", &mut tls.cert_file),
        ("tls", "key_file", &mut tls.key_file),
        ("tls", "ca_file", &mut tls.ca_file),
        ("tls", "deny_file", &mut tls.deny_file),
    ]
}

fn is_relative_path(path: &str) -> bool {
    // Leave empty paths and those starting with `~` unchanged, so that validation reports them as written.
    !path.is_empty() && !path.starts_with('~') && Path::new(path).is_relative()
}

fn unknown_key<'a>(section: &str, key: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    if let Some(reason) = reserved_key_reason(section, key) {
        return format!("{section}.{key} is not supported in this version: {reason}; remove it");
    }
    match nearest(key, known) {
        Some(near) => format!("unknown key {section}.{key}; did you mean {section}.{near}?"),
        None => format!("unknown key {section}.{key}"),
    }
}

/// Returns the explanation for rejecting a key that is reserved for a later version.
fn reserved_key_reason(section: &str, key: &str) -> Option<&'static str> {
    let path = format!("{section}.{key}");
    RESERVED_KEYS.iter().find(|(reserved, _)| *reserved == path).map(|(_, reason)| *reason)
}

/// Parser for one entry of a TOML array of tables.
struct EntryParser<'a> {
    /// File name, entry kind and position, used as the prefix of error messages.
    location: String,
    kind: &'static str,
    table: &'a toml::Table,
    problems: &'a mut Vec<String>,
}

impl EntryParser<'_> {
    fn get<T: Setting>(&mut self, key: &str) -> Option<T> {
        let value = T::from_toml(self.table.get(key)?);
        if value.is_none() {
            self.problems.push(format!(
                "{}: invalid value for {}.{key}; expected {}",
                self.location,
                self.kind,
                T::EXPECTED_FORMAT
            ));
        }
        value
    }

    fn check_keys(&mut self, known: &[&str]) {
        for key in self.table.keys().filter(|key| !known.contains(&key.as_str())) {
            let problem = unknown_key(self.kind, key, known.iter().copied());
            self.problems.push(format!("{}: {problem}", self.location));
        }
    }
}

fn parse_member(file: &str, at: usize, entry: &toml::Value, problems: &mut Vec<String>) -> MemberEntry {
    let location = format!("{file}: [[member]] {}", at + 1);
    let Some(table) = entry.as_table() else {
        problems.push(format!("{location} is not a table"));
        return MemberEntry::default();
    };
    let mut entry = EntryParser { location, kind: "member", table, problems };
    entry.check_keys(MEMBER_KEYS);
    let id: u32 = entry.get("id").unwrap_or_default();
    let mut text = |key: &str| entry.get(key).unwrap_or_default();
    let (name, peer, client, admin): (String, _, _, _) = (text("name"), text("peer"), text("client"), text("admin"));
    let name = if name.is_empty() { format!("n{id}") } else { name };
    MemberEntry { id, name, peer, client, admin, region: text("region"), zone: text("zone"), rack: text("rack") }
}

fn parse_keyspace(file: &str, at: usize, entry: &toml::Value, problems: &mut Vec<String>) -> KeyspaceEntry {
    let location = format!("{file}: [[keyspace]] {}", at + 1);
    let Some(table) = entry.as_table() else {
        problems.push(format!("{location} is not a table"));
        return KeyspaceEntry::default();
    };
    let mut entry = EntryParser { location, kind: "keyspace", table, problems };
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
