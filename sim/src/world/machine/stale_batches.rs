//! Stale batch probe: checks on a copy of a node's disk that WAL batches do not return once recovery has dropped them.
//!
//! The newest sectors read as zeros during one recovery, new batches are written, and then the sectors that those did not
//! overwrite are readable again. The fault loses durable data unnoticed, after which no oracle could judge the cluster.
//! It is therefore injected into a copy.

use std::assert_matches;

use super::disk::{SECTOR_BYTES, SimDisk};
use super::host::{Host, log_options};
use crate::oracle::Observation;
use crate::rng::{Purpose, Stream};
use crate::world::context::Context;
use bytes::Bytes;
use quorate_core::storage::wal::{Committed, Disk, Log, Lost, Options, Record, SegmentId};
use quorate_core::types::id::LogPosition;

const HIDDEN_SECTORS_MAX: u64 = 12;

/// Runs the probe at a machine's first restart.
pub(super) fn check_stale_batches(cx: &mut Context, node: usize, host: &Host) {
    let Some(config) = host.config.as_ref().filter(|_| host.generation == 1 && !host.is_disk_damaged) else { return };
    // The streams below this index belong to the machines.
    let rng = &mut Stream::new(cx.plan.shape.seed, Purpose::Disk, u64::from(u16::MAX) + node as u64);
    let options = log_options(&cx.plan.shape.disk, rng.next_u64(), config.counters_from);
    let mut disk = host.disk.clone();
    disk.disarm();
    disk.set_lying(false);
    disk.set_capacity(u64::MAX);

    let mut hidden: Vec<(SegmentId, u64, Bytes)> = (disk.written())
        .filter(|location| Some(*location) <= disk.written_last())
        .map(|(segment, sector)| (segment, sector, Bytes::copy_from_slice(disk.sector(segment, sector))))
        .collect();
    hidden.drain(..hidden.len().saturating_sub(rng.between(2, HIDDEN_SECTORS_MAX) as usize));
    let zeros = Bytes::from_static(&[0; SECTOR_BYTES as usize]);
    hidden.iter().for_each(|(segment, sector, _)| overwrite(&mut disk, *segment, *sector, zeros.clone()));

    let (mut log, mut expected, lost_before) = recover(&mut disk, &options);
    if lost_before.iter().any(|lost| lost.last.is_none()) {
        // A node does not append to such a log.
        return;
    }
    let mut newest = 0;
    for _ in 0..rng.between(1, 2) {
        for _ in 0..rng.between(1, 4) {
            let length = rng.log_uniform(1, u64::from(options.record_bytes_max).min(2 * SECTOR_BYTES));
            let bytes = Bytes::from(vec![b'x'; length as usize]);
            expected.push(Record { position: log.append(0, std::slice::from_ref(&bytes)), label: 0, bytes });
        }
        while let Some(batch) = log.seal() {
            newest = batch.id().0;
            let result = batch.write(&mut disk).and_then(|()| batch.sync(&mut disk));
            assert_matches!(log.committed(batch.id(), result), Committed::Synced(_), "the copy has no faults");
        }
    }
    hidden.retain(|(segment, sector, _)| Some((*segment, *sector)) > disk.written_last());
    // A batch with the next number shows by its checksum that it is stale. A later one may look like the end of a gap.
    let is_ambiguous = hidden.iter().any(|(_, _, bytes)| batch_number(bytes) > Some(newest + 1));
    hidden.into_iter().for_each(|(segment, sector, bytes)| overwrite(&mut disk, segment, sector, bytes));

    let (_, found, lost) = recover(&mut disk, &options);
    let has_new_loss = lost.iter().any(|lost| !lost_before.contains(lost));
    cx.observe(Observation::StaleBatchesReturned {
        node,
        expected: &expected,
        found: &found,
        has_new_loss,
        is_ambiguous,
    });
}

/// Returns the number of the batch that starts at a sector. Parses the bytes directly, because the reader is under test.
fn batch_number(sector: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*sector.strip_prefix(b"QWL")?.get(21..)?.first_chunk()?))
}

fn overwrite(disk: &mut SimDisk, segment: SegmentId, sector: u64, bytes: Bytes) {
    // A segment that has been recycled meanwhile has another name, and its old batches are invalid in any case.
    if disk.write(segment, sector * SECTOR_BYTES, &[bytes]).is_ok() {
        disk.sync(segment).expect("the copy has no faults");
    }
}

fn recover(disk: &mut SimDisk, options: &Options) -> (Log, Vec<Record>, Vec<Lost>) {
    let mut records = Vec::new();
    let opened = Log::open(disk, options.clone(), LogPosition(options.counts_from), &mut |record| records.push(record));
    let (log, recovered) = opened.expect("the copy has no faults");
    (log, records, recovered.lost)
}
