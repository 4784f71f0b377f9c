//! The list of all coverage points in this crate, collected from the tables that the modules declare with `table!`.

mod released;

use crate::protocol::{
    anti_entropy, backfill, chain, cleanup, config_apply, coordinator, data_loss, gc, hints, identity, raft, rebuild,
    region_relay, replica, stream, swim, ttl,
};
use crate::state::clocks;
use crate::storage::{store, wal};
use crate::types::coverage::{CoverageTable, Reached};

pub use released::{COVERAGE_POINTS, RELEASED_COVERAGE_POINTS};

/// All coverage tables. A new module with coverage points needs a line here or in the `TABLES` of its parent module.
const TABLES: &[&[&CoverageTable]] = &[
    &[
        &clocks::COVERAGE_POINTS,
        &config_apply::COVERAGE_POINTS,
        &ttl::COVERAGE_POINTS,
        &data_loss::COVERAGE_POINTS,
        &rebuild::COVERAGE_POINTS,
        &cleanup::COVERAGE_POINTS,
        &region_relay::COVERAGE_POINTS,
        &replica::COVERAGE_POINTS,
    ],
    chain::TABLES,
    coordinator::TABLES,
    raft::TABLES,
    hints::TABLES,
    gc::TABLES,
    stream::TABLES,
    identity::COVERAGE_TABLES,
    swim::TABLES,
    anti_entropy::TABLES,
    &[&backfill::COVERAGE_POINTS],
    wal::COVERAGE_TABLES,
    &[&store::COVERAGE_POINTS],
];

const COUNT: usize = {
    let mut count = 0;
    let mut group = 0;
    while group < TABLES.len() {
        let mut module = 0;
        while module < TABLES[group].len() {
            let table = TABLES[group][module];
            assert!(
                table.first_bit.is_none() || Reached::can_hold(table),
                "more coverage points than `Reached` has bits"
            );
            count += table.names.len();
            module += 1;
        }
        group += 1;
    }
    count
};

const NAMES: [&str; COUNT] = {
    let mut all = [""; COUNT];
    let mut at = 0;
    let mut group = 0;
    while group < TABLES.len() {
        let mut module = 0;
        while module < TABLES[group].len() {
            let names = TABLES[group][module].names;
            let mut index = 0;
            while index < names.len() {
                all[at] = names[index];
                at += 1;
                index += 1;
            }
            module += 1;
        }
        group += 1;
    }
    all
};

/// Items for the simulator. They are not part of the API.
#[doc(hidden)]
pub mod internal {
    /// The names of this build's coverage points, grouped by module.
    pub const ALL_COVERAGE_POINTS: &[&str] = &super::NAMES;
}

impl Reached {
    /// Returns the name of each coverage point reached.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        self.bits().map(|bit| {
            let contains_bit =
                |table: &&&CoverageTable| table.first_bit.is_some_and(|first| (first..table.end_bit()).contains(&bit));
            let table =
                TABLES.iter().copied().flatten().find(contains_bit).expect("every reached bit belongs to a table");
            table.names[bit - table.first_bit.expect("the table was selected for having bits")]
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::vec::Vec;

    #[test]
    fn coverage_point_names_are_distinct() {
        assert_eq!(BTreeSet::from(NAMES).len(), NAMES.len());
        assert!(NAMES.len() >= 100, "{}", NAMES.len());
    }

    #[test]
    fn coverage_bits_are_dense_and_unique() {
        let with_bits = TABLES.iter().copied().flatten().filter(|table| table.first_bit.is_some());
        let mut bits: Vec<_> = with_bits.flat_map(|table| table.first_bit.unwrap()..table.end_bit()).collect();
        bits.sort_unstable();
        assert_eq!(bits, (0..bits.len()).collect::<Vec<_>>());
    }

    #[test]
    fn reached_points_are_reported_once() {
        let mut reached = Reached::default();
        let (first, last) =
            (wal::COVERAGE_TABLES[0].names[0], store::COVERAGE_POINTS.names[store::COVERAGE_POINTS.names.len() - 1]);
        reached.sometimes(store::COVERAGE_POINTS.point(last));
        reached.sometimes(wal::COVERAGE_TABLES[0].point(first));
        assert_eq!(reached.take().names().collect::<Vec<_>>(), [first, last]);
        assert!(reached.is_empty());
    }
}
