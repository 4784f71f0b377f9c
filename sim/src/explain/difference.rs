//! Field-by-field comparison of two states.
//!
//! A state's pretty-printed `Debug` output is parsed as a tree of fields. Anything printable can therefore be compared,
//! and new fields are covered automatically. If only one side has an entry, the other side is shown as empty.

use std::collections::BTreeMap;

/// A field whose value differs between two states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The path to the field: names and indexes, outermost first.
    pub path: String,
    /// The value in the left state.
    pub left: String,
    /// The value in the right state.
    pub right: String,
}

/// Returns up to `max` fields in which two pretty-printed states differ.
pub fn differences(left: &str, right: &str, max: usize) -> Vec<Difference> {
    let (left, right) = (leaves(left), leaves(right));
    let mut found = Vec::new();
    let paths = left.keys().chain(right.keys().filter(|path| !left.contains_key(*path)));
    for path in paths {
        let value_in = |leaves: &BTreeMap<String, String>| leaves.get(path).cloned().unwrap_or_default();
        let (left, right) = (value_in(&left), value_in(&right));
        if left != right && found.len() < max {
            found.push(Difference { path: path.clone(), left, right });
        }
    }
    found
}

/// Returns all leaves of a pretty-printed value, by path. Unnamed elements are identified by their index.
fn leaves(text: &str) -> BTreeMap<String, String> {
    let mut leaves = BTreeMap::new();
    let mut path: Vec<(String, usize)> = vec![(String::new(), 0)];
    for line in text.lines().map(str::trim) {
        let bare = line.trim_end_matches(',');
        let opens = bare.ends_with(['{', '[', '(']);
        if bare.starts_with(['}', ']', ')']) && path.len() > 1 {
            path.pop();
        }
        let (name, value) = match bare.split_once(": ") {
            Some((name, value)) => (name.to_owned(), value),
            None => {
                let index = path.last().map_or(0, |(_, index)| *index);
                (format!("[{index}]"), bare)
            }
        };
        if let Some((_, index)) = path.last_mut() {
            *index += 1;
        }
        if opens {
            path.push((name, 0));
        } else if !bare.starts_with(['}', ']', ')']) {
            let ancestors = path.iter().map(|(name, _)| name.as_str()).filter(|name| !name.is_empty());
            leaves.insert(ancestors.chain([name.as_str()]).collect::<Vec<_>>().join("."), value.to_owned());
        }
    }
    leaves
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap as Map;

    #[derive(Debug, Default)]
    #[expect(dead_code, reason = "read only by the Debug impl")]
    struct State {
        term: u64,
        rows: Map<&'static str, Vec<u64>>,
        peer: Option<&'static str>,
    }

    #[test]
    fn differing_fields_are_reported_by_path() {
        let left = State { term: 1, rows: Map::from([("a", vec![1, 2]), ("b", vec![3])]), peer: None };
        let right = State { term: 1, rows: Map::from([("a", vec![1, 5]), ("b", vec![3])]), peer: Some("n2") };
        let show = |state: &State| format!("{state:#?}");
        assert_eq!(differences(&show(&left), &show(&left), 9), []);
        let found = differences(&show(&left), &show(&right), 9);
        let found: Vec<_> = found.iter().map(|found| (found.path.as_str(), &*found.left, &*found.right)).collect();
        assert_eq!(found[0], ("[0].peer", "None", ""));
        assert!(found.contains(&("[0].rows.\"a\".[1]", "2", "5")), "{found:?}");
        assert_eq!(differences(&show(&left), &show(&right), 1).len(), 1);
    }
}
