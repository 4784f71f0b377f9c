//! The property `command-order`, for a key whose states have rising numbers.

use quorate_sim::Property::CommandOrder;

use super::connection::Answer;
use super::context::{CheckResult, Context};

/// A command with the states of its key before and after it.
pub(super) struct Step<'a> {
    pub(super) answer: &'a Answer,
    pub(super) before: u64,
    pub(super) after: u64,
}

/// Checks that no command starts from a state before the result of one that precedes it.
pub(super) fn check(cx: &Context, steps: &[Step<'_>]) -> CheckResult {
    for later in steps {
        let predecessors = steps.iter().filter(|earlier| precedes(earlier.answer, later.answer));
        if let Some(earlier) = predecessors.max_by_key(|earlier| earlier.after) {
            cx.require(CommandOrder, earlier.after <= later.before, || {
                format!("{} took effect before the earlier {}", later.answer, earlier.answer)
            })?;
        }
    }
    Ok(())
}

/// An indeterminate command precedes nothing, because it can take effect at any time.
fn precedes(earlier: &Answer, later: &Answer) -> bool {
    let shares_connection = earlier.connection.is_some() && earlier.connection == later.connection;
    earlier.reply().is_some() && (earlier.received <= later.sent || shares_connection && earlier.number < later.number)
}
