//! The list of all coverage points in this crate, collected from the tables that the modules declare with `marks!`.

use crate::protocol::{
    anti_entropy, chain, cleanup, config_apply, coordinator, data_loss, hints, identity, raft, rebuild, region_relay,
    replica, swim, ttl,
};
use crate::state::clocks;
use crate::storage::{store, wal};
use crate::types::coverage::{Marks, Reached};

/// All coverage tables. A new module with coverage points needs a line here or in the `TABLES` of its parent module.
const TABLES: &[&[&Marks]] = &[
    &[
        &clocks::MARKS,
        &config_apply::MARKS,
        &ttl::MARKS,
        &data_loss::MARKS,
        &rebuild::MARKS,
        &cleanup::MARKS,
        &region_relay::MARKS,
        &replica::MARKS,
    ],
    chain::TABLES,
    coordinator::TABLES,
    raft::TABLES,
    hints::TABLES,
    identity::TABLES,
    swim::TABLES,
    anti_entropy::TABLES,
    wal::TABLES,
    &[&store::MARKS],
];

const COUNT: usize = {
    let mut count = 0;
    let mut folder = 0;
    while folder < TABLES.len() {
        let mut file = 0;
        while file < TABLES[folder].len() {
            let marks = TABLES[folder][file];
            assert!(
                marks.first.is_none() || Reached::has_room_for(marks),
                "more coverage points than `Reached` has bits"
            );
            count += marks.words.len();
            file += 1;
        }
        folder += 1;
    }
    count
};

/// The names of all coverage points, grouped by module.
pub const MARKS: [&str; COUNT] = {
    let mut all = [""; COUNT];
    let mut at = 0;
    let mut folder = 0;
    while folder < TABLES.len() {
        let mut file = 0;
        while file < TABLES[folder].len() {
            let words = TABLES[folder][file].words;
            let mut of_file = 0;
            while of_file < words.len() {
                all[at] = words[of_file];
                at += 1;
                of_file += 1;
            }
            file += 1;
        }
        folder += 1;
    }
    all
};

impl Reached {
    /// Returns the name of each coverage point reached.
    pub fn words(self) -> impl Iterator<Item = &'static str> {
        self.bits().map(|bit| {
            let of = |marks: &&&Marks| marks.first.is_some_and(|first| (first..marks.end()).contains(&bit));
            let marks = TABLES.iter().copied().flatten().find(of).expect("every reached bit belongs to a table");
            marks.words[bit - marks.first.expect("the table was selected for having bits")]
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::vec::Vec;

    #[test]
    fn each_mark_has_words_of_its_own() {
        let distinct: BTreeSet<&str> = MARKS.iter().copied().collect();
        assert_eq!(distinct.len(), MARKS.len());
        assert!(MARKS.len() >= 100, "{}", MARKS.len());
    }

    #[test]
    fn each_bit_is_one_mark() {
        let with_bits = TABLES.iter().copied().flatten().filter(|marks| marks.first.is_some());
        let mut bits: Vec<_> = with_bits.flat_map(|marks| marks.first.unwrap()..marks.end()).collect();
        bits.sort_unstable();
        assert_eq!(bits, (0..bits.len()).collect::<Vec<_>>());
    }

    #[test]
    fn what_was_passed_is_handed_over_once() {
        let mut reached = Reached::default();
        let (first, last) = (wal::TABLES[0].words[0], store::MARKS.words[store::MARKS.words.len() - 1]);
        reached.sometimes(store::MARKS.named(last));
        reached.sometimes(wal::TABLES[0].named(first));
        assert_eq!(reached.take().words().collect::<Vec<_>>(), [first, last]);
        assert!(reached.is_empty());
    }
}
