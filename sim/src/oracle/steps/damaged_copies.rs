//! Damaged copy oracle: a chain member gives up its copy only if whole rows are unreadable, and not for a damaged value.

use super::Check;
use crate::oracle::property::Guarantee::ValueRepair;
use quorate_node::io::effect::Notice;

const GIVEN_UP: &str = "chain: a member gives up its damaged copy";

pub(super) fn on_step(check: &Check<'_>) {
    if check.notices().any(|notice| matches!(notice, Notice::CoveragePoint(reached) if reached == GIVEN_UP)) {
        check.require(ValueRepair, None, check.view.has_lost_rows, || {
            "gives up its copy of a chain, although it has lost no rows".to_owned()
        });
    }
}
