//! The names of consistency levels.

use quorate_core::types::keyspace::{Consistency, Regional};

use super::error::{ErrorKind, ServiceError};

/// The level name that selects the keyspace's default.
pub(crate) const KEYSPACE: &str = "keyspace";

const LEVELS: [(&str, Consistency); 8] = [
    ("one", Consistency::One),
    ("two", Consistency::Two),
    ("quorum", Consistency::Quorum),
    ("all", Consistency::All),
    ("linearizable", Consistency::Linearizable),
    (Regional::LocalOne.name(), Consistency::Regional(Regional::LocalOne)),
    (Regional::LocalQuorum.name(), Consistency::Regional(Regional::LocalQuorum)),
    (Regional::EachQuorum.name(), Consistency::Regional(Regional::EachQuorum)),
];

/// Parses a level given by name or as a number of replicas.
pub(crate) fn parse(word: &[u8]) -> Result<Consistency, ServiceError> {
    if word.iter().all(u8::is_ascii_digit)
        && let Ok(count) = String::from_utf8_lossy(word).parse()
    {
        return replica_count(count);
    }
    let named = LEVELS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
    named.map(|(_, level)| *level).ok_or_else(|| {
        let (shown, known) = (word.escape_ascii(), LEVELS.map(|(name, _)| name).join(", "));
        ServiceError::new(ErrorKind::Invalid, "LEVEL", format!("'{shown}' is unknown; expected one of {known}"))
    })
}

/// Returns the level that waits for `count` replicas.
pub(crate) fn replica_count(count: u64) -> Result<Consistency, ServiceError> {
    let invalid =
        || ServiceError::new(ErrorKind::Invalid, "LEVEL", "R and W must be a number of replicas from 1 to 255");
    u8::try_from(count).ok().filter(|&count| count > 0).map(Consistency::Replicas).ok_or_else(invalid)
}

/// Formats a level in the form in which a client can specify it.
pub(crate) fn name(level: Consistency) -> String {
    let named = LEVELS.iter().find(|(_, known)| *known == level).map(|(name, _)| *name);
    match level {
        Consistency::Replicas(count) | Consistency::Nodes(count) => count.to_string(),
        _ => named.unwrap_or(KEYSPACE).to_owned(),
    }
}
