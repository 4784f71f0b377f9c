//! Names, numbered in order of appearance.

use crate::history::value::{FastMap, Short};

/// A list of names, numbered in order of appearance.
#[derive(Clone, Debug, Default)]
pub struct Names {
    names: Vec<Box<str>>,
    /// Most names fit in place and are compared without a look behind a pointer.
    short: FastMap<Short, u32>,
    long: FastMap<Box<str>, u32>,
    /// Names come in runs, and many histories have one key only.
    last: Option<(Short, u32)>,
    /// What all this takes, about.
    bytes: usize,
}

impl Names {
    /// The number of a name, given out at its first appearance.
    pub fn number(&mut self, name: &str) -> u32 {
        if let Some(number) = self.known(name.as_bytes()) {
            return number;
        }
        let number = u32::try_from(self.names.len()).expect("fewer than 2^32 names");
        self.names.push(name.into());
        // A list entry, a table entry and its spare room, two small allocations.
        const NAME_BYTES: usize = 160;
        self.bytes += NAME_BYTES + name.len() * 2;
        match Short::new(name.as_bytes()) {
            Some(short) => self.short.insert(short, number),
            None => self.long.insert(name.into(), number),
        };
        number
    }

    /// The number of a name that has appeared, which need not be checked for being a text again.
    #[inline]
    pub(crate) fn known(&mut self, name: &[u8]) -> Option<u32> {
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

    /// The number of a name that has appeared.
    pub fn find(&self, name: &str) -> Option<u32> {
        match Short::new(name.as_bytes()) {
            Some(short) => self.short.get(&short).copied(),
            None => self.long.get(name).copied(),
        }
    }

    /// The name of a number, or `?`.
    pub fn name(&self, number: u32) -> &str {
        self.names.get(number as usize).map_or("?", |name| name)
    }

    /// How many names there are.
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Is there no name yet?
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }
}
