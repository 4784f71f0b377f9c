//! The replicas for which a fallback holds a write.

use crate::types::id::NodeId;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Deref;
use serde::{Deserialize, Serialize};

/// A list of replicas that takes one word, because every write carries it and almost none has any.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<NodeId>", into = "Vec<NodeId>")]
pub struct HintTargets(Option<Box<Box<[NodeId]>>>);

impl HintTargets {
    /// The list of a write that goes to a replica.
    pub const NONE: Self = Self(None);
}

impl Deref for HintTargets {
    type Target = [NodeId];

    #[inline]
    fn deref(&self) -> &[NodeId] {
        self.0.as_deref().map_or(&[], |replicas| replicas)
    }
}

impl From<Vec<NodeId>> for HintTargets {
    fn from(replicas: Vec<NodeId>) -> Self {
        Self((!replicas.is_empty()).then(|| Box::new(replicas.into_boxed_slice())))
    }
}

impl From<HintTargets> for Vec<NodeId> {
    fn from(targets: HintTargets) -> Self {
        targets.to_vec()
    }
}

impl FromIterator<NodeId> for HintTargets {
    fn from_iter<I: IntoIterator<Item = NodeId>>(replicas: I) -> Self {
        Vec::from_iter(replicas).into()
    }
}

impl fmt::Debug for HintTargets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn targets_are_stored_and_compared_like_a_plain_list() {
        for replicas in [vec![], vec![NodeId(3)], vec![NodeId(300), NodeId(2)]] {
            let targets = HintTargets::from(replicas.clone());
            let encoded = postcard::to_vec(&replicas).unwrap();

            assert_eq!(*targets, replicas);
            assert_eq!(targets == HintTargets::NONE, replicas.is_empty());
            assert_eq!(postcard::to_vec(&targets).unwrap(), encoded);
            assert_eq!(postcard::from_bytes::<HintTargets>(&encoded).unwrap(), targets);
        }
    }
}
