//! String interning for page data: each distinct string is stored once and referenced by index.

use std::collections::HashMap;

/// A table of interned strings. Index 0 is the empty string.
pub(super) struct StringTable {
    indices: HashMap<String, usize>,
    texts: Vec<String>,
}

impl StringTable {
    pub(super) fn new() -> Self {
        let mut strings = StringTable { indices: HashMap::new(), texts: Vec::new() };
        strings.intern("");
        strings
    }

    /// Returns the index of `text`, adding it if necessary.
    pub(super) fn intern(&mut self, text: &str) -> usize {
        if let Some(index) = self.indices.get(text) {
            return *index;
        }
        self.indices.insert(text.to_owned(), self.texts.len());
        self.texts.push(text.to_owned());
        self.texts.len() - 1
    }

    pub(super) fn into_texts(self) -> Vec<String> {
        self.texts
    }
}
