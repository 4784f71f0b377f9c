//! Interning of client and key names.

use crate::history::value::{FastMap, Short};

/// An interning table: names are numbered in order of first appearance.
#[derive(Clone, Debug, Default)]
pub struct Names {
    names: Vec<Box<str>>,
    /// Most names fit inline, so they are compared without following a pointer.
    short: FastMap<Short, u32>,
    long: FastMap<Box<str>, u32>,
    /// Cache of the last lookup. Names tend to repeat, and many histories have only one key.
    last: Option<(Short, u32)>,
    /// Approximate memory use.
    bytes: usize,
}

impl Names {
    /// Returns the number of `name`, assigning the next one if it is new.
    pub fn number(&mut self, name: &str) -> u32 {
        if let Some(number) = self.find_bytes(name.as_bytes()) {
            return number;
        }
        let number = u32::try_from(self.names.len()).expect("fewer than 2^32 names");
        self.names.push(name.into());
        // One list entry, one table entry with its spare capacity, and two small allocations.
        const NAME_BYTES: usize = 160;
        self.bytes += NAME_BYTES + name.len() * 2;
        match Short::new(name.as_bytes()) {
            Some(short) => self.short.insert(short, number),
            None => self.long.insert(name.into(), number),
        };
        number
    }

    /// Returns the number of a known name. It takes bytes, so that a short name needs no repeated UTF-8 validation.
    #[inline]
    pub(crate) fn find_bytes(&mut self, name: &[u8]) -> Option<u32> {
        let Some(short) = Short::new(name) else { return self.find(std::str::from_utf8(name).ok()?) };
        match self.last {
            Some((last, number)) if last == short => Some(number),
            _ => {
                let number = *self.short.get(&short)?;
                self.last = Some((short, number));
                Some(number)
            }
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of `name` if it is known.
    pub fn find(&self, name: &str) -> Option<u32> {
        match Short::new(name.as_bytes()) {
            Some(short) => self.short.get(&short).copied(),
            None => self.long.get(name).copied(),
        }
    }

    /// Returns the name with this number, or `?` if there is none.
    pub fn name(&self, number: u32) -> &str {
        self.names.get(number as usize).map_or("?", |name| name)
    }

    /// Returns the number of names.
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Returns whether there are no names.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }
}
