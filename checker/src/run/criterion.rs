//! Which question a caller asks of a history.

use crate::levels::Level;
use crate::txn;

/// Which question to ask of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Asked {
    /// Is every key linearizable?
    #[default]
    Linearizable,
    /// Does this weaker level hold?
    Weaker(Level),
    /// Do the transactions hold at this level?
    Isolation(txn::Level),
    /// Which levels hold? The verdict stays that on linearizability.
    Strongest,
}

impl Asked {
    /// The question behind the argument of `--level`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "linearizable" => Some(Asked::Linearizable),
            "strongest" => Some(Asked::Strongest),
            other => {
                let isolation = || txn::Level::from_name(other).map(Asked::Isolation);
                Level::from_name(other).map(Asked::Weaker).or_else(isolation)
            }
        }
    }
}
