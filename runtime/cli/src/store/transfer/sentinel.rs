//! A sentinel: a temporary key that shows whether the target has lost its keys, for example to `FLUSHDB`.
//!
//! It is written before the first key of an attempt, and never again during it. So if it is missing later, copied keys
//! may be missing too. It does not detect the deletion of single keys.

use crate::shared::exit::Failure;

/// The replicas that a read waits for. Keys with siblings are always read from all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replicas {
    Usual,
    All,
}

/// Single keys of the target, through a command's own connections.
pub(crate) trait Keys {
    /// Returns all values of a key.
    fn read(&mut self, key: &[u8], replicas: Replicas) -> Result<Vec<Vec<u8>>, Failure>;

    /// Replaces all values of a key. `None` deletes it.
    fn write(&mut self, key: &[u8], value: Option<&str>) -> Result<(), Failure>;
}

#[derive(Clone, Debug)]
pub(crate) struct Sentinel {
    pub(crate) key: Vec<u8>,
    /// Tells it from the sentinel of another run with the same key.
    pub(crate) value: String,
}

impl Sentinel {
    pub(crate) fn place(&self, target: &mut impl Keys) -> Result<(), Failure> {
        target.write(&self.key, Some(&self.value))
    }

    pub(crate) fn is_present(&self, target: &mut impl Keys) -> Result<bool, Failure> {
        // With a weak level, the first read can miss a key that exists.
        for replicas in [Replicas::Usual, Replicas::All] {
            if target.read(&self.key, replicas)?.iter().any(|value| value == self.value.as_bytes()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) fn remove(&self, target: &mut impl Keys) -> Result<(), Failure> {
        target.write(&self.key, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One key, which only a read of all replicas finds.
    struct LaggingKey(Option<String>);

    impl Keys for LaggingKey {
        fn read(&mut self, _: &[u8], replicas: Replicas) -> Result<Vec<Vec<u8>>, Failure> {
            Ok(self.0.iter().filter(|_| replicas == Replicas::All).map(|value| value.clone().into_bytes()).collect())
        }

        fn write(&mut self, _: &[u8], value: Option<&str>) -> Result<(), Failure> {
            self.0 = value.map(str::to_owned);
            Ok(())
        }
    }

    #[test]
    fn sentinel_is_present_until_it_is_removed_or_replaced() {
        let [ours, theirs] = ["a", "b"].map(|value| Sentinel { key: b"k".to_vec(), value: value.to_owned() });
        let target = &mut LaggingKey(None);
        ours.place(target).unwrap();
        assert!(ours.is_present(target).unwrap());
        ours.remove(target).unwrap();
        assert!(!ours.is_present(target).unwrap());
        theirs.place(target).unwrap();
        assert!(!ours.is_present(target).unwrap());
    }
}
