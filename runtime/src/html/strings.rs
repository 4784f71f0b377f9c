//! Texts, each written down once and known by its place.

use std::collections::HashMap;

/// A table of texts; the first is empty.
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

    /// Where a text stands.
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
