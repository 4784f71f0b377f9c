//! Reference model of the write-ahead log, run in lockstep with the real log on any disk implementation.
//!
//! The model tracks which record may be at each position, and the highest position that the log has acknowledged as
//! durable. After every recovery, the recovered records must equal the model's records from the applied position up to
//! some position at or above the acknowledged one. Records that were rejected, truncated or never sealed must never
//! reappear.

#![allow(
    dead_code,
    unreachable_pub,
    reason = "shared with the tests of quorate-storage, each crate of which uses a part"
)]

use quorate_core::types::id::LogPosition;
use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::storage::wal::{
    Batch, Committed, Disk, DiskError, Log, OpenError, Options, Prepare, Prepared, Recovered, SegmentId,
};

/// A disk that supports the faults the model injects.
pub trait TestDisk: Disk {
    /// Simulates a process restart. Unsynced writes remain in the page cache.
    fn kill(&mut self);
    /// Simulates a power failure.
    fn crash(&mut self, seed: u64);
    /// Makes segment creation fail for lack of space, or restores the original capacity.
    fn set_full(&mut self, full: bool);
    /// Makes the next operation of some kind fail. `choice` selects the kind and the failure mode.
    fn arm(&mut self, choice: u64);
}

/// One step of a test script.
#[derive(Clone, Debug)]
pub enum Step {
    Append {
        label: u32,
        letter: u8,
        bytes: usize,
    },
    Seal,
    Mark,
    Write,
    Sync,
    Prepare,
    Prepared,
    Release {
        back: u64,
    },
    Full(bool),
    Fault(u64),
    Kill,
    Crash {
        seed: u64,
    },
    /// A power failure, followed by a second one after recovery has made `changes` modifications to the disk.
    CrashTwice {
        seed: u64,
        changes: u32,
    },
}

/// Generates test scripts, with step weights chosen to reach every state often.
pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        12 => (0..9_u32, 0..4_u8, 0..900_usize).prop_map(|(label, letter, bytes)| Step::Append { label, letter, bytes }),
        8 => Just(Step::Seal),
        2 => Just(Step::Mark),
        8 => Just(Step::Write),
        8 => Just(Step::Sync),
        2 => Just(Step::Prepare),
        2 => Just(Step::Prepared),
        2 => (0..6_u64).prop_map(|back| Step::Release { back }),
        1 => any::<bool>().prop_map(Step::Full),
        2 => any::<u64>().prop_map(Step::Fault),
        1 => Just(Step::Kill),
        1 => any::<u64>().prop_map(|seed| Step::Crash { seed }),
        1 => (any::<u64>(), 0..4_u32).prop_map(|(seed, changes)| Step::CrashTwice { seed, changes }),
    ];
    proptest::collection::vec(step, 0..120)
}

/// Returns options for segments of a few batches and batches of a few sectors.
pub fn small_options(salt: u64) -> Options {
    Options {
        segment_bytes: 4_096,
        batch_bytes_max: 2_048,
        record_bytes_max: 900,
        batch_records_max: 3,
        block_bytes: 512,
        spare_segments_max: 2,
        salt,
        counts_from: 0,
    }
}

/// The label and bytes of an appended record.
type RecordContent = (u32, Bytes);

/// The log under test, its disk, and the model's expected state.
#[derive(Clone)]
pub struct World<D> {
    pub disk: D,
    options: Options,
    log: Log,
    batch: Option<Batch>,
    batch_written: bool,
    preparing: Option<Prepare>,
    records: BTreeMap<u64, RecordContent>,
    acknowledged: LogPosition,
    /// Records above this position exist only in the log's memory.
    sealed: LogPosition,
    applied: LogPosition,
    recoveries: u64,
}

impl<D: TestDisk> World<D> {
    pub fn new(mut disk: D) -> Self {
        let options = small_options(1);
        let (log, recovered) = Log::open(&mut disk, options.clone(), LogPosition::ZERO, &mut |_| {
            panic!("an empty disk has no record to replay")
        })
        .expect("an empty disk opens as an empty log");
        assert_eq!((recovered.last, recovered.cut), (LogPosition::ZERO, None));
        Self {
            disk,
            options,
            log,
            batch: None,
            batch_written: false,
            preparing: None,
            records: BTreeMap::new(),
            acknowledged: LogPosition::ZERO,
            sealed: LogPosition::ZERO,
            applied: LogPosition::ZERO,
            recoveries: 0,
        }
    }

    pub fn run(&mut self, steps: &[Step]) {
        for step in steps {
            self.step(step);
            self.log.check_invariants();
        }
        self.disk.crash(0);
        let _ = self.reopen();
        self.check_still_writable();
    }

    pub fn step(&mut self, step: &Step) {
        match step {
            Step::Append { label, letter, bytes } => self.append(*label, *letter, *bytes),
            Step::Seal => self.seal(Log::seal),
            Step::Mark => self.seal(Log::seal_commit_marker),
            Step::Write => self.write(),
            Step::Sync => self.sync(),
            Step::Prepare => self.preparing = self.preparing.take().or_else(|| self.log.prepare()),
            Step::Prepared => self.finish_prepare(),
            Step::Release { back } => self.release(*back),
            Step::Full(full) => self.disk.set_full(*full),
            Step::Fault(choice) => self.disk.arm(*choice),
            Step::Kill => {
                self.disk.kill();
                let _ = self.reopen();
            }
            Step::Crash { seed } => {
                self.disk.crash(*seed);
                let _ = self.reopen();
            }
            Step::CrashTwice { seed, changes } => {
                self.disk.crash(*seed);
                self.recover_with_failure(*changes);
                self.disk.crash(seed.rotate_left(32));
                let _ = self.reopen();
            }
        }
    }

    fn append(&mut self, label: u32, letter: u8, bytes: usize) {
        if self.log.is_stopped() {
            return;
        }
        // Use few distinct fill bytes, so that stale data from before a restart often equals the new data.
        let content = Bytes::from(vec![b'a' + letter; bytes]);
        let position = self.log.append(label, &[content.slice(..bytes / 3), content.slice(bytes / 3..)]);
        self.records.insert(position.0, (label, content));
    }

    fn seal(&mut self, seal: impl Fn(&mut Log) -> Option<Batch>) {
        if let Some(batch) = seal(&mut self.log) {
            assert!(self.batch.is_none(), "at most one batch is in flight");
            assert!(batch.bytes() <= self.options.batch_bytes_max && batch.records() <= self.options.batch_records_max);
            self.sealed = batch.last();
            self.batch = Some(batch);
            self.batch_written = false;
        }
    }

    fn write(&mut self) {
        let Some(batch) = self.batch.as_ref().filter(|_| !self.batch_written) else { return };
        match batch.write(&mut self.disk) {
            Ok(()) => self.batch_written = true,
            // A later step retries the same write at the same offset.
            Err(DiskError::Full) if !batch.allocates_segment() => {}
            Err(error) => self.finish_batch(Err(error)),
        }
    }

    fn sync(&mut self) {
        let Some(batch) = self.batch.as_ref().filter(|_| self.batch_written) else { return };
        let result = batch.sync(&mut self.disk);
        self.finish_batch(result);
    }

    fn finish_batch(&mut self, result: Result<(), DiskError>) {
        let batch = self.batch.take().expect("a sealed batch is in flight");
        match self.log.committed(batch.id(), result) {
            Committed::Synced(position) => {
                assert_eq!(position, batch.last());
                self.acknowledged = position;
            }
            Committed::Refused(position) => {
                assert_eq!((result, position), (Err(DiskError::Full), self.acknowledged));
                self.sealed = position;
                self.discard_above(position);
            }
            Committed::Stopped(position) => {
                assert_eq!(position, self.acknowledged);
                assert!(self.log.seal().is_none() && self.log.seal_commit_marker().is_none());
                self.discard_above(self.sealed);
            }
        }
    }

    fn discard_above(&mut self, position: LogPosition) {
        self.records.split_off(&(position.0 + 1));
    }

    fn finish_prepare(&mut self) {
        let Some(prepare) = self.preparing.take() else { return };
        let result = prepare.execute(&mut self.disk);
        match self.log.prepared(result) {
            Prepared::Ready => assert_eq!(result, Ok(())),
            Prepared::Full => assert_eq!(result, Err(DiskError::Full)),
            Prepared::Stopped => {
                self.batch = None;
                self.discard_above(self.sealed);
            }
        }
    }

    fn release(&mut self, back: u64) {
        let up_to = LogPosition(self.acknowledged.0.saturating_sub(back)).max(self.applied);
        if self.log.is_stopped() {
            return;
        }
        self.applied = up_to;
        for segment in self.log.release(up_to) {
            self.disk.delete(segment).expect("a released segment exists");
        }
    }

    /// Runs a recovery that is interrupted by a disk failure after `changes` modifications.
    pub fn recover_with_failure(&mut self, changes: u32) {
        let mut failing_disk = FailingDisk { disk: &mut self.disk, changes_left: changes };
        let mut options = self.options.clone();
        options.salt = self.recoveries + 1_000;
        match Log::open(&mut failing_disk, options, self.applied, &mut |_| ()) {
            Ok(_) | Err(OpenError::Disk(_)) => {}
            Err(error @ (OpenError::Format { .. } | OpenError::Mixed { .. } | OpenError::Options(_))) => {
                panic!("{error}")
            }
        }
    }

    pub fn reopen(&mut self) -> Recovered {
        self.recoveries += 1;
        self.options.salt = self.recoveries + 1;
        self.batch = None;
        self.preparing = None;
        let (log, recovered, found) = loop {
            let mut found = BTreeMap::new();
            let opened = Log::open(&mut self.disk, self.options.clone(), self.applied, &mut |record| {
                assert!(found.insert(record.position.0, (record.label, record.bytes)).is_none());
            });
            match opened {
                Ok((log, recovered)) => break (log, recovered, found),
                // An armed fault hit one of recovery's operations. Restart and retry, as a node would.
                Err(OpenError::Disk(_)) => self.disk.kill(),
                Err(error @ (OpenError::Format { .. } | OpenError::Mixed { .. } | OpenError::Options(_))) => {
                    panic!("{error}")
                }
            }
        };
        log.check_invariants();
        assert_eq!(recovered.lost, [], "no corruption was injected, so no loss may be reported");
        assert_eq!(recovered.records, found.len() as u64);
        assert!(
            recovered.last >= self.acknowledged,
            "{recovered:?} ends before the acknowledged position {}",
            self.acknowledged
        );
        assert!(recovered.last <= self.sealed, "{recovered:?} contains records that were never sealed");
        self.discard_above(recovered.last);
        let expected = self.records.split_off(&(self.applied.0 + 1));
        assert_eq!(found, expected);
        self.records.extend(expected);
        self.acknowledged = log.synced();
        self.sealed = self.acknowledged;
        assert_eq!(self.acknowledged, recovered.last.max(self.applied));
        self.log = log;
        recovered
    }

    /// Checks that the log still accepts a record and keeps it across a crash.
    fn check_still_writable(&mut self) {
        self.disk.set_full(false);
        for segment in self.log.release(self.acknowledged) {
            self.disk.delete(segment).expect("a released segment exists");
        }
        self.applied = self.acknowledged;
        while self.acknowledged == self.applied {
            if self.log.is_stopped() {
                self.disk.kill();
                let _ = self.reopen();
            }
            self.append(7, 0, 10);
            self.seal(Log::seal);
            self.write();
            self.sync();
        }
        self.disk.crash(1);
        let _ = self.reopen();
    }
}

/// A disk wrapper whose modifications all fail after the first `changes`.
struct FailingDisk<'disk, D> {
    disk: &'disk mut D,
    changes_left: u32,
}

impl<D: Disk> FailingDisk<'_, D> {
    fn count_change(&mut self) -> Result<&mut D, DiskError> {
        self.changes_left = self.changes_left.checked_sub(1).ok_or(DiskError::Io)?;
        Ok(self.disk)
    }
}

impl<D: Disk> Disk for FailingDisk<'_, D> {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        self.disk.list()
    }
    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.count_change()?.create(segment)
    }
    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError> {
        self.count_change()?.recycle(from, to)
    }
    fn delete(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.count_change()?.delete(segment)
    }
    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError> {
        self.disk.len(segment)
    }
    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError> {
        self.disk.read(segment, offset, bytes)
    }
    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError> {
        self.count_change()?.write(segment, offset, chunks)
    }
    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.count_change()?.sync(segment)
    }
}
