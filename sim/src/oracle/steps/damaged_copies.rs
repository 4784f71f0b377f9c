//! Damaged copy oracle: a chain member gives up its copy only if whole rows are unreadable, and not for a damaged value.

use super::Check;
use crate::oracle::property::Property::ValueRepair;
use quorate_core::Input;
use quorate_core::io::storage_op::{StoreError, StoreOutcome};
use quorate_core::types::coverage::CoveragePoint;

const GIVEN_UP: CoveragePoint = CoveragePoint::named("chain: a member gives up its damaged copy");

pub(super) fn on_step(check: &Check<'_>) {
    if check.has_reached(GIVEN_UP) {
        // A joiner also gives up a transfer if its disk has stored only a part of the first page.
        let is_full = matches!(
            check.input,
            Some(Input::Stored { outcome: StoreOutcome::Failed { error: StoreError::Full }, .. })
        );
        check.require(ValueRepair, None, check.view.has_lost_rows || check.view.has_disk_failed || is_full, || {
            "gives up its copy of a chain, although it has lost no rows".to_owned()
        });
    }
}
