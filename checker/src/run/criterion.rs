//! The consistency level that a history is checked against.

use crate::levels::Level;
use crate::txn;

/// The consistency level to check a history against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RequestedLevel {
    /// Linearizability of every key.
    #[default]
    Linearizable,
    /// A consistency level weaker than linearizability.
    Weaker(Level),
    /// A transaction isolation level.
    Isolation(txn::Level),
    /// Reports which levels hold. The verdict is still that for linearizability.
    Strongest,
}

impl RequestedLevel {
    /// Parses the argument of `--level`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "linearizable" => Some(RequestedLevel::Linearizable),
            "strongest" => Some(RequestedLevel::Strongest),
            other => {
                let isolation = || txn::Level::from_name(other).map(RequestedLevel::Isolation);
                Level::from_name(other).map(RequestedLevel::Weaker).or_else(isolation)
            }
        }
    }
}
