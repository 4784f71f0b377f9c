//! Subset sums of counter increments.

use crate::history::value::FastSet;

/// Maximum number of distinct sums tracked. Increments are usually small, so there are usually few.
const SUMS_MAX: usize = 1 << 18;

/// All values of a base plus any subset of the increments.
pub(crate) struct SubsetSums {
    min: i128,
    max: i128,
    /// Every possible sum, or `None` if there are too many.
    all: Option<FastSet<i128>>,
}

impl SubsetSums {
    pub(crate) fn of(base: i128, amounts: impl Iterator<Item = i128>) -> Self {
        let mut sums = SubsetSums { min: base, max: base, all: Some([base].into_iter().collect()) };
        for amount in amounts {
            sums.min = sums.min.saturating_add(amount.min(0));
            sums.max = sums.max.saturating_add(amount.max(0));
            let Some(all) = &mut sums.all else { continue };
            let more: Vec<i128> = all.iter().filter_map(|sum| sum.checked_add(amount)).collect();
            all.extend(more);
            if all.len() > SUMS_MAX {
                sums.all = None;
            }
        }
        sums
    }

    /// Returns whether `sum` is possible, or `None` if that cannot be decided.
    pub(crate) fn is_possible(&self, sum: i128) -> Option<bool> {
        match &self.all {
            _ if sum < self.min || sum > self.max => Some(false),
            Some(all) => Some(all.contains(&sum)),
            None => None,
        }
    }
}
