//! One partition of which a home has missed something, while it is gone through: what comes next, and what is settled.

use super::{Note, Stands};
use crate::io::storage_op::{Kept, Lacking};
use crate::types::id::{Key, NodeId, StoreToken};
use crate::types::version::Record;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What a partition is gone through for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Pass {
    /// All records of one kind.
    Everything(Stands),
    /// The keys that were noted.
    Notes,
}

/// What a home is brought next.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Next {
    pub(super) note: Note,
    /// Who of the same region has missed it as well.
    pub(super) beside: Vec<NodeId>,
    /// Once it was read.
    pub(super) record: Option<Record>,
}

/// One partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Leg {
    pub(super) of: Lacking,
    pub(super) pass: Pass,
    /// The home keeps the partition no more.
    pub(super) is_void: bool,
    /// Up to where rows were read; nothing is left once `is_read`.
    pub(super) after: Option<Bytes>,
    pub(super) is_read: bool,
    /// Leaves of which the home holds the same, a bit for each: they are left out. Absent until it has said so.
    pub(super) same: Option<[u64; 4]>,
    /// What storage does for it. Another handoff to this home may have been given up while storage was at work: what ends
    /// for that one says nothing here.
    pub(super) waits: Option<StoreToken>,
    pub(super) next: VecDeque<Next>,
    /// What homes beside this one have missed since the partition was begun: they are brought it themselves.
    pub(super) apart: BTreeSet<(NodeId, Key)>,
    /// Notes that have done their work.
    pub(super) settled: Vec<Note>,
    /// Something was noted meanwhile.
    pub(super) once_more: bool,
    /// Something was missed meanwhile that had no room to be noted.
    pub(super) passed_over: bool,
    /// The home may lack more than was noted, which comparing will find.
    pub(super) is_compared: bool,
    /// What was kept in the place of homes is taken away, up to here.
    pub(super) clears: Option<Option<Bytes>>,
}

impl Leg {
    pub(super) fn of(of: Lacking, kept: Kept, is_void: bool, is_compared: bool) -> Self {
        // Whoever stood in for homes may be one of them by now: what it holds stands among the data as well.
        let is_all = kept.everything && !is_void && !is_compared;
        let pass = if is_all { Pass::Everything(Stands::AmongData) } else { Pass::Notes };
        Self {
            of,
            pass,
            is_void,
            after: None,
            is_read: false,
            same: Some([0; 4]),
            waits: None,
            next: VecDeque::new(),
            apart: BTreeSet::new(),
            settled: Vec::new(),
            once_more: false,
            passed_over: false,
            is_compared,
            clears: None,
        }
    }

    pub(super) fn begin(&mut self, pass: Pass) {
        (self.pass, self.after, self.is_read) = (pass, None, false);
    }
}
