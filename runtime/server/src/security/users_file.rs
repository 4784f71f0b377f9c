//! Parses `auth.users_file`: a TOML file of `[[user]]` entries. No error quotes a password or a hash.

use super::password::StoredHash;
use super::users::{Password, User};
use crate::text::decode;

const KEYS: [&str; 7] = ["name", "password_hash", "certificate", "read", "write", "admin", "scripts"];
const NAME_BYTES_MAX: usize = 64;

/// Checks the contents of a users file, and returns the names of its users.
///
/// # Errors
/// Describes the first problem. The message continues a sentence that starts with the file's name.
pub fn check_users_file(text: &[u8]) -> Result<Vec<String>, String> {
    Ok(parse(text)?.into_iter().map(|user| user.name).collect())
}

pub(super) fn parse(text: &[u8]) -> Result<Vec<User>, String> {
    let text = decode(text)?;
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = &text.as_bytes()[..error.span().map_or(0, |span| span.start.min(text.len()))];
        format!("line {}: {}", 1 + memchr::memchr_iter(b'\n', before).count(), error.message().trim_end())
    })?;
    let entries = match table.get("user") {
        None if table.is_empty() => &[][..],
        Some(toml::Value::Array(entries)) if table.len() == 1 => entries,
        _ => return Err("must contain only [[user]] entries, with double brackets".to_owned()),
    };
    let mut names = std::collections::BTreeSet::new();
    let mut parse_entry = |entry: &toml::Value| {
        let user = parse_user(entry.as_table().ok_or("is not a table")?)?;
        if names.insert(user.name.clone()) { Ok(user) } else { Err(format!("the name {} is already used", user.name)) }
    };
    let numbered = (1..).zip(entries);
    numbered.map(|(number, entry)| parse_entry(entry).map_err(|error| format!("[[user]] {number}: {error}"))).collect()
}

fn parse_user(entry: &toml::Table) -> Result<User, String> {
    match entry.keys().find(|key| !KEYS.contains(&key.as_str())).map(String::as_str) {
        None => {}
        Some("password") => return Err("set password_hash to the output of quorate user hash, not password".to_owned()),
        Some(key) => return Err(format!("unknown key {key:?}; the keys are {}", KEYS.join(", "))),
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    let name = entry.get("name").and_then(toml::Value::as_str);
    let name = name
        .filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed))
        .ok_or("name must have 1 to 64 letters, digits, '-', '_', '.' or '@'")?;
    let password = match entry.get("password_hash") {
        None => Password::None,
        Some(hash) => Password::Hashed(
            StoredHash::parse(hash.as_str().unwrap_or_default()).map_err(|error| format!("password_hash {error}"))?,
        ),
    };
    let flag = |key: &str| match entry.get(key) {
        None => Ok(false),
        Some(value) => value.as_bool().ok_or_else(|| format!("{key} must be true or false")),
    };
    let prefixes = |key: &str| match entry.get(key) {
        None => Ok(Vec::new()),
        Some(value) => parse_prefixes(value).map_err(|error| format!("{key} {error}")),
    };
    Ok(User {
        name: name.to_owned(),
        password,
        accepts_certificate: flag("certificate")?,
        read: prefixes("read")?,
        write: prefixes("write")?,
        is_admin: flag("admin")?,
        may_run_scripts: flag("scripts")?,
        ..User::default()
    })
}

fn parse_prefixes(value: &toml::Value) -> Result<Vec<String>, &'static str> {
    const EXPECTED: &str = "must be a list of key prefixes, such as [\"app:\"], or [\"\"] for all keys";
    let prefix = |value: &toml::Value| match value.as_str() {
        None => Err(EXPECTED),
        // Redis users write `app:*`, which here would grant only keys that contain the asterisk.
        Some(prefix) if prefix.ends_with('*') => Err("holds prefixes, not patterns; remove the trailing *"),
        Some(prefix) => Ok(prefix.to_owned()),
    };
    value.as_array().ok_or(EXPECTED)?.iter().map(prefix).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf16_needs_a_byte_order_mark() {
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = "\u{feff}[[user]]\r\nname = \"a\"\r\n".encode_utf16().flat_map(to_bytes).collect();
            assert_eq!(check_users_file(&bytes), Ok(vec!["a".to_owned()]));
            for refused in [&bytes[2..], &bytes[..bytes.len() - 1]] {
                let error = check_users_file(refused).unwrap_err();
                assert!(error.contains("UTF-16 with a byte order mark"), "{error}");
            }
        }
    }

    #[test]
    fn invalid_files_are_refused_without_quoting_secrets() {
        for (entry, expected) in [
            ("name = \"a\"\npassword = \"hunter2\"", "[[user]] 1: set password_hash"),
            ("name = \"a\"\npassword_hash = \"hunter2\"", "[[user]] 1: password_hash is not an Argon2 hash"),
            ("name = \"a\"\npassword_hash = hunter2", "line 3: "),
            ("name = \"a b\"", "[[user]] 1: name must"),
            ("name = \"a\"\nreads = []", "[[user]] 1: unknown key \"reads\""),
            ("name = \"a\"\nread = \"app:\"", "[[user]] 1: read must be a list"),
            ("name = \"a\"\nwrite = [\"app:*\"]", "[[user]] 1: write holds prefixes"),
            ("name = \"a\"\nadmin = \"no\"", "[[user]] 1: admin must be true or false"),
            ("name = \"a\"\n[[user]]\nname = \"a\"", "[[user]] 2: the name a is already used"),
            ("name = \"a\"\n[[users]]", "must contain only [[user]] entries"),
        ] {
            let error = check_users_file(format!("[[user]]\n{entry}\n").as_bytes()).unwrap_err();
            assert!(error.starts_with(expected) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn file_with_byte_order_mark_and_crlf_is_read() {
        assert_eq!(check_users_file("\u{feff}[[user]]\r\nname = \"a\"\r\n".as_bytes()), Ok(vec!["a".to_owned()]));
    }
}
