//! `Q.PUT ... RESTORE`: a put that may exceed the usual sibling limits.
//!
//! Each replica applies those limits to its own record, so concurrent writes can leave a key with more siblings than one
//! client could write. A restore must be able to write them all. The limits are parameters of the storage step that
//! assigns a put's dot, so the host raises them in that step, on the replica that received the put.
//!
//! State: hashes of the puts that have not reached storage yet.

use std::cell::RefCell;
use std::collections::VecDeque;

use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::version::Content;
use xxhash_rust::xxh3::xxh3_64;

use crate::sibling_limits::SiblingLimits;

/// A put that fails before it reaches storage is forgotten after this many later ones.
const PUTS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct RestoredPuts(RefCell<VecDeque<(u64, u64)>>);

impl RestoredPuts {
    pub(super) fn add(&self, key: &[u8], value: &[u8]) {
        let mut puts = self.0.borrow_mut();
        if puts.len() == PUTS_MAX {
            puts.pop_front();
        }
        puts.push_back((xxh3_64(key), xxh3_64(value)));
    }

    /// Raises the limits in `op` if it stores one of the puts.
    pub(crate) fn raise_limits(&self, op: &mut StoreOp) {
        let mut puts = self.0.borrow_mut();
        if !puts.is_empty()
            && let StoreOp::Apply { steps } = op
            && let Step::AssignDot { row, put } = &mut steps.first
            && let Content::Value(value) = &put.content
            && let key = xxh3_64(&row.key)
            // The first comparison spares other keys the hash of their values.
            && let Some(at) = puts.iter().position(|it| it.0 == key && it.1 == xxh3_64(value))
        {
            puts.remove(at);
            let raised = SiblingLimits { values_max: put.values_max, bytes_max: put.bytes_max }.for_restore();
            (put.values_max, put.bytes_max) = (raised.values_max, raised.bytes_max);
        }
    }
}
