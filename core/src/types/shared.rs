//! A copy-on-write pointer.

use alloc::sync::Arc;
use core::fmt;
use core::ops::Deref;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A copy-on-write value that is cheap to clone. It serializes exactly like the inner value.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Shared<T>(Arc<T>);

impl<T> Shared<T> {
    /// Wraps a value.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T: Clone> Shared<T> {
    /// Returns a mutable reference, first copying the value if it is shared, so that clones never see the change.
    pub fn make_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }

    /// Returns the inner value, copying it if it is shared.
    pub fn into_inner(self) -> T {
        Arc::unwrap_or_clone(self.0)
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl<T: Serialize> Serialize for Shared<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clone_is_unaffected_by_mutation_and_serialization_is_transparent() {
        let mut numbers = Shared::new([1u8, 2]);
        let before = numbers.clone();
        numbers.make_mut()[0] = 9;
        assert_eq!((*before, *numbers), ([1, 2], [9, 2]));
        let bytes = postcard::to_vec(&numbers).unwrap();
        assert_eq!(bytes, postcard::to_vec(&[9u8, 2]).unwrap());
        assert_eq!(postcard::from_bytes::<Shared<[u8; 2]>>(&bytes).unwrap(), numbers);
    }
}
