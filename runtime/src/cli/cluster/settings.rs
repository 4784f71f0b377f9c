//! Reports settings that differ between members, for `quorate cluster status`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::replica_status::str_field;

/// Returns one line for each setting that should be equal on all members but is not.
pub(super) fn differences(members: &[Value]) -> Vec<String> {
    let mut settings: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for member in members {
        for (key, value) in member["node"]["settings"].as_object().into_iter().flatten() {
            let values = settings.entry(key).or_default();
            values.entry(value.as_str().unwrap_or_default()).or_default().push(str_field(member, "name"));
        }
    }
    let line = |(key, values): (&str, BTreeMap<&str, Vec<&str>>)| {
        let values: Vec<String> =
            values.iter().map(|(value, names)| format!("{value} on {}", names.join(", "))).collect();
        let effect = match key {
            "timeouts.lease" | "timeouts.election" => {
                "reads of chain keys take an extra round trip until it is equal on all members"
            }
            _ => "use the same value on all members, or the behaviour depends on which node makes the decision",
        };
        format!("{key} differs ({}): {effect}", values.join("; "))
    };
    settings.into_iter().filter(|(_, values)| values.len() > 1).map(line).collect()
}
