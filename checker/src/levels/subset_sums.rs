//! The sums that some of many amounts can have.

use crate::history::value::FastSet;

/// As many sums are told apart at most: amounts are mostly small numbers, and then there are few.
const SUMS_MAX: usize = 1 << 18;

/// Every sum of a base and some of the amounts.
pub(crate) struct Sums {
    least: i128,
    most: i128,
    /// All of them, unless they are too many.
    all: Option<FastSet<i128>>,
}

impl Sums {
    pub(crate) fn of(base: i128, amounts: impl Iterator<Item = i128>) -> Self {
        let mut sums = Sums { least: base, most: base, all: Some([base].into_iter().collect()) };
        for amount in amounts {
            sums.least = sums.least.saturating_add(amount.min(0));
            sums.most = sums.most.saturating_add(amount.max(0));
            let Some(all) = &mut sums.all else { continue };
            let more: Vec<i128> = all.iter().filter_map(|sum| sum.checked_add(amount)).collect();
            all.extend(more);
            if all.len() > SUMS_MAX {
                sums.all = None;
            }
        }
        sums
    }

    /// Is this one of them? `None` if that cannot be told.
    pub(crate) fn can_be(&self, sum: i128) -> Option<bool> {
        match &self.all {
            _ if sum < self.least || sum > self.most => Some(false),
            Some(all) => Some(all.contains(&sum)),
            None => None,
        }
    }
}
