//! String interning for page data: each distinct string is stored once and referenced by index.

use std::collections::HashMap;

/// A table of interned strings. Index 0 is the empty string.
pub(super) struct Strings {
    places: HashMap<String, usize>,
    texts: Vec<String>,
}

impl Strings {
    pub(super) fn new() -> Self {
        let mut strings = Strings { places: HashMap::new(), texts: Vec::new() };
        strings.place("");
        strings
    }

    /// Returns the index of `text`, adding it if necessary.
    pub(super) fn place(&mut self, text: &str) -> usize {
        if let Some(place) = self.places.get(text) {
            return *place;
        }
        self.places.insert(text.to_owned(), self.texts.len());
        self.texts.push(text.to_owned());
        self.texts.len() - 1
    }

    pub(super) fn into_texts(self) -> Vec<String> {
        self.texts
    }
}
