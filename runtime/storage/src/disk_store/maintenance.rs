//! The store's periodic maintenance, and its handling of a full disk.

use quorate_core::types::id::LogPosition;
use std::time::{Duration, Instant};

use quorate_console::warn;
use quorate_core::storage::wal::{Disk, SegmentId};

use super::DiskStore;
use crate::alarms::TroubleKind;
use crate::compactor::TreeJob;
use crate::reserve::Space;
use crate::segments::{ReserveState, Upkeep};

const INTERVAL: Duration = Duration::from_secs(1);

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Runs once per second: checks free space and the directories, continues the scrub, and retries writes that found
    /// the disk full.
    pub(super) fn go_round(&mut self) {
        self.next_round = Instant::now() + INTERVAL;
        if !self.looking {
            self.looking = true;
            // A pending flush gets any freed space before the reserve is refilled.
            let segments = self.store.segments().collect();
            self.preparer.send(Upkeep::Look { refill: !self.flush_again, segments });
        }
        if !self.is_remembered && !self.is_stopped && self.applied > LogPosition::ZERO {
            self.is_remembered = true;
            self.tender.send(TreeJob::Remember { cut: self.applied, own: self.store.tree().own() });
        }
        if !self.scrubbing {
            self.scrubbing = true;
            self.tender.send(TreeJob::Scrub);
        }
        if let Some(batch) = self.unwritten.take() {
            self.hand_over(batch);
        }
        if self.flush_again
            && let Some(cut) = self.flushing
        {
            self.flush_again = false;
            self.send_flush(cut);
        }
    }

    pub(super) fn looked(&mut self, space: Option<Space>, reserve: ReserveState) {
        self.looking = false;
        self.figures.space = space.unwrap_or_default();
        let reserve_bytes = self.options.memtable_bytes + u64::from(self.options.log.segment_bytes);
        let percent = self.options.full_percent;
        let is_beyond = self.figures.space.is_used_beyond(percent);
        if is_beyond && !self.store.is_full() {
            self.store.set_full(true);
            let reason = format!("disk usage is above {percent}%, the limit set by storage.disk_full_stop");
            self.troubles.begin(TroubleKind::DiskFull, &self.folder, None, reason);
        }
        if self.store.is_full() && !is_beyond && reserve == ReserveState::Whole && !self.look_is_old {
            self.store.set_full(false);
            self.troubles.end(TroubleKind::DiskFull);
        }
        self.look_is_old = false;
        let is_low = space.is_some_and(|space| space.is_low(percent, reserve_bytes));
        if is_low || reserve == ReserveState::Refused {
            let free = self.figures.space.free_bytes >> 20;
            self.troubles.begin(
                TroubleKind::SpaceLow,
                &self.folder,
                None,
                format!("only {free} MiB of disk space are left"),
            );
        } else {
            self.troubles.end(TroubleKind::SpaceLow);
        }
    }

    /// Handles log segments that were deleted externally but that a restart would read. Flushing their records to the
    /// tree makes them unnecessary.
    pub(super) fn make_up_for(&mut self, mut missing: Vec<SegmentId>) {
        // The store may have released a segment since the check.
        missing.retain(|segment| self.store.segments().any(|held| held == *segment));
        let Some(first) = missing.first() else { return };
        if self.flushing.is_none() && self.store.tree_mut().exchange_memtable() {
            let what = "is missing; flushing its records to the tree";
            warn!(ev = "disk.corrupt", segments = missing.len(), "log segment {first} {what}");
            self.send_flush(self.applied);
        }
    }

    /// Handles a full disk: releases the space reserve, and rejects client writes until the reserve is restored.
    pub(super) fn run_full(&mut self, reason: &str) {
        if !self.store.is_full() {
            self.store.set_full(true);
            self.troubles.begin(TroubleKind::DiskFull, &self.folder, None, reason);
        }
        self.look_is_old = self.looking;
        self.preparer.send(Upkeep::GiveUpReserve);
        // A flush lets the log release its segments.
        if self.flushing.is_none() && self.store.tree_mut().exchange_memtable() {
            self.send_flush(self.applied);
        }
    }
}
