//! Percentiles of a sorted sample, without interpolation.

/// Which of `n` values stands for the share `p`. The definitions differ by at most one position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rank {
    /// The nearest rank: the first value at which the share reaches `p`.
    Nearest,
    /// The first value at which the share exceeds `p`, or else the last.
    Above,
    /// The value at index `(n - 1) * p`, rounded down.
    Below,
}

/// Returns a percentile of values in ascending order, or `None` if there are none.
pub fn percentile<T: Copy>(sorted: &[T], percent: usize, rank: Rank) -> Option<T> {
    assert!(percent <= 100, "a percentile is at most the maximum");
    let last = sorted.len().checked_sub(1)?;
    let index = match rank {
        Rank::Nearest => (sorted.len() * percent).div_ceil(100).saturating_sub(1),
        Rank::Above => (sorted.len() * percent / 100).min(last),
        Rank::Below => last * percent / 100,
    };
    Some(sorted[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_agree_at_the_ends_and_differ_between_values() {
        for (rank, expected) in
            [(Rank::Nearest, [1, 2, 4, 4]), (Rank::Above, [1, 3, 4, 4]), (Rank::Below, [1, 2, 3, 4])]
        {
            let found = [0, 50, 99, 100].map(|percent| percentile(&[1, 2, 3, 4], percent, rank));
            assert_eq!(found, expected.map(Some), "{rank:?}");
            assert_eq!(percentile::<u8>(&[], 50, rank), None);
        }
    }
}
