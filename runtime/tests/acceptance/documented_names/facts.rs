//! Turns the product's output into facts: single words that a list can expect.
//!
//! | output  | facts                                                                                      |
//! |---------|--------------------------------------------------------------------------------------------|
//! | text    | each word                                                                                  |
//! | JSON    | `.a[].b` for each field, `.a[].b:string` for its type, `.a[].b="word"` for a one-word value |
//! | metrics | `name:type` for each family, `sample{label}` and `sample{label="value"}` for each label    |
//! | log     | the JSON facts of each line, `event` for its `ev`, and `event:field` for its other fields  |

use std::collections::BTreeSet;

use serde_json::Value;

pub(crate) type Facts = BTreeSet<String>;

/// Returns the facts of a sequence of JSON documents, or the words of any other text.
pub(crate) fn of_output(text: &str) -> Facts {
    let documents: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    let Ok(documents) = documents else { return words(text) };
    let mut facts = Facts::new();
    documents.iter().for_each(|document| add_json(&mut facts, "", document));
    facts
}

pub(crate) fn words(text: &str) -> Facts {
    text.split(|character| !is_in_word(character)).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

pub(crate) fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_-./".contains(character)
}

pub(crate) fn of_metrics(text: &str) -> Facts {
    let mut facts = Facts::new();
    for line in text.lines() {
        if let Some(family) = line.strip_prefix("# TYPE ") {
            facts.insert(family.replace(' ', ":"));
        } else if let Some((sample, rest)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let labels = rest.rsplit_once('}').map_or("", |(labels, _)| labels);
            for (label, value) in labels.split(',').filter_map(|label| label.split_once('=')) {
                facts.extend([format!("{sample}{{{label}}}"), format!("{sample}{{{label}={value}}}")]);
            }
        }
    }
    facts
}

pub(crate) fn of_log(text: &str) -> Facts {
    let mut facts = Facts::new();
    // The last line of a log may be incomplete.
    for line in text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        add_json(&mut facts, "", &line);
        if let (Some(event), Some(fields)) = (line["fields"]["ev"].as_str(), line["fields"].as_object()) {
            facts.insert(event.to_owned());
            facts.extend(fields.keys().map(|field| format!("{event}:{field}")));
        }
    }
    facts
}

fn add_json(facts: &mut Facts, path: &str, value: &Value) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(text) => {
            if text.chars().all(is_in_word) {
                facts.insert(format!("{path}={value}"));
            }
            "string"
        }
        Value::Array(items) => {
            items.iter().for_each(|item| add_json(facts, &format!("{path}[]"), item));
            "array"
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, field)| add_json(facts, &format!("{path}.{name}"), field));
            "object"
        }
    };
    facts.extend([path.to_owned(), format!("{path}:{kind}")]);
}
