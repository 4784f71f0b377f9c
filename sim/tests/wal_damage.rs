//! Corruption tests for the write-ahead log: recovery reports lost records, keeps intact ones and never returns wrong
//! data.

use crate::wal_model::small_options;
use bytes::Bytes;
use quorate_core::storage::wal::{
    Batch, Committed, Disk, DiskError, Log, Lost, OpenError, Options, Record, Recovered, SegmentId,
};
use quorate_core::types::id::LogPosition;
use quorate_sim::disk::{Fault, SECTOR_BYTES, SimDisk};

const DISK_CAPACITY_BYTES: u64 = 6 * 4_096;

/// A log of several segments (one of them recycled), with its disk and its unapplied records.
struct SampleLog {
    disk: SimDisk,
    log: Log,
    records: Vec<Record>,
    applied: LogPosition,
    /// The highest position that a later batch proves durable.
    proven_durable: LogPosition,
}

fn commit(log: &mut Log, disk: &mut SimDisk, batch: Option<Batch>) {
    let batch = batch.expect("a batch was sealed");
    batch.write(disk).expect("the disk is healthy");
    batch.sync(disk).expect("the disk is healthy");
    assert_eq!(log.committed(batch.id(), Ok(())), Committed::Synced(batch.last()));
}

fn sample_log(with_commit_marker: bool) -> SampleLog {
    let mut disk = SimDisk::new(DISK_CAPACITY_BYTES);
    let (mut log, _) =
        Log::open(&mut disk, small_options(5), LogPosition::ZERO, &mut |_| ()).expect("a log opens on an empty disk");
    let mut records: Vec<Record> = Vec::new();
    let (mut applied, mut proven_durable) = (LogPosition::ZERO, LogPosition::ZERO);
    for round in 0..14_usize {
        for part in 0..=round % 3 {
            let label = (10 * round + part) as u32;
            let bytes = Bytes::from(format!("<{label}>").repeat(4 + 40 * round % 150));
            let position = log.append(label, std::slice::from_ref(&bytes));
            records.push(Record { position, label, bytes });
        }
        proven_durable = log.synced();
        let batch = log.seal();
        commit(&mut log, &mut disk, batch);
        if round == 8 {
            applied = LogPosition(log.synced().0 - 4);
            assert_eq!(log.release(applied), []);
        }
    }
    if with_commit_marker {
        assert!(log.is_commit_marker_due());
        proven_durable = log.synced();
        let batch = log.seal_commit_marker();
        commit(&mut log, &mut disk, batch);
        assert!(!log.is_commit_marker_due());
    }
    records.retain(|record| record.position > applied);
    SampleLog { disk, log, records, applied, proven_durable }
}

fn open(disk: &mut SimDisk, applied: LogPosition) -> (Log, Recovered, Vec<Record>) {
    let mut found = Vec::new();
    let (log, recovered) =
        Log::open(disk, small_options(6), applied, &mut |record| found.push(record)).expect("no fault is armed");
    (log, recovered, found)
}

fn is_lost(lost: &[Lost], position: LogPosition) -> bool {
    lost.iter().any(|lost| lost.first <= position && lost.last.is_none_or(|last| position <= last))
}

/// Recovers from a copy of a corrupted disk and checks that each record is either intact or reported lost. Records
/// above `proven_durable` may instead be truncated, but only together with all later records.
fn check_recovery(case: &str, intact: &SampleLog, disk: &SimDisk) -> Recovered {
    let mut disk = disk.clone();
    let (mut log, recovered, found) = open(&mut disk, intact.applied);
    for record in &found {
        assert!(intact.records.contains(record), "{case}: {record:?} was never written");
        assert!(
            !is_lost(&recovered.lost, record.position),
            "{case}: record {} was both recovered and reported lost",
            record.position
        );
    }
    assert!(found.is_sorted_by_key(|record| record.position), "{case}");
    for record in &intact.records {
        let survived = found.contains(record) || is_lost(&recovered.lost, record.position);
        let truncated = record.position > intact.proven_durable && record.position > recovered.last;
        assert!(
            survived || truncated,
            "{case}: record {} is missing but was not reported lost: {recovered:?}",
            record.position
        );
    }
    // After new records are appended, the next recovery reports the same losses and no others.
    let position = log.append(1, &[Bytes::from_static(b"new")]);
    assert!(position > recovered.last);
    let batch = log.seal();
    commit(&mut log, &mut disk, batch);
    let (_, recovered_again, records_again) = open(&mut disk, intact.applied);
    assert_eq!(records_again.last().map(|record| (&record.bytes[..], record.position)), Some((&b"new"[..], position)));
    assert_eq!(records_again[..found.len()], found, "{case}");
    if recovered.lost.iter().all(|lost| lost.last.is_some()) {
        assert_eq!(recovered_again.lost, recovered.lost, "{case}");
    }
    recovered
}

#[test]
#[ignore = "slow"]
fn any_bit_flip_is_reported_or_harmless() {
    for with_commit_marker in [true, false] {
        let intact = sample_log(with_commit_marker);
        assert_eq!(intact.proven_durable == intact.log.synced(), with_commit_marker);
        let (mut reported, mut harmless) = (0, 0);
        let sectors: Vec<(SegmentId, u64)> = intact.disk.written().collect();
        for (segment, sector) in sectors {
            for byte in sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES {
                let mut disk = intact.disk.clone();
                assert!(disk.flip(segment, byte * 8 + byte % 8));
                let recovered = check_recovery(&format!("byte {byte} of {segment}"), &intact, &disk);
                assert!(recovered.lost.len() <= 1, "one flipped bit corrupts at most one record or one batch");
                assert!(recovered.lost.iter().all(|lost| lost.last.is_some()));
                reported += usize::from(!recovered.lost.is_empty());
                harmless += usize::from(recovered.lost.is_empty());
            }
        }
        assert!(reported > 1_000 && harmless > 1_000, "{reported} bit flips were reported, {harmless} were harmless");
    }
}

/// Computes CRC-32C (Castagnoli) one bit at a time.
fn crc32c(bytes: &[u8]) -> u32 {
    let step = |checksum: u32, _| if checksum & 1 == 1 { checksum >> 1 ^ 0x82f6_3b78 } else { checksum >> 1 };
    !bytes.iter().fold(u32::MAX, |checksum, byte| (0..8).fold(checksum ^ u32::from(*byte), step))
}

#[test]
fn older_format_is_rejected_and_left_unmodified() {
    let mut intact = sample_log(true);
    let segments = intact.disk.list().expect("the disk is healthy");
    for segment in segments {
        // Rewrite the header and index in format 1, whose checksum does not cover the magic number.
        let fixed = intact.disk.read(segment, 0, 48).expect("the segment is intact");
        let records = u32::from_le_bytes(fixed[44..48].try_into().expect("the slice has four bytes"));
        let mut header =
            intact.disk.read(segment, 0, 48 + 12 * records as usize).expect("the segment is intact").to_vec();
        header[..4].copy_from_slice(b"QWL1");
        let checksum = crc32c(&header[8..]);
        header[4..8].copy_from_slice(&checksum.to_le_bytes());
        intact.disk.write(segment, 0, &[header.into()]).expect("the range is within the segment");
        intact.disk.sync(segment).expect("the disk is healthy");
    }
    let before = intact.disk.clone();
    let opened =
        Log::open(&mut intact.disk, small_options(6), intact.applied, &mut |_| panic!("no record must be replayed"));
    let error = opened.expect_err("an older format is rejected");
    assert_eq!(error, OpenError::Format { theirs: 1 });
    assert!(error.to_string().starts_with("the log has format 1, but this version reads format 2"), "{error}");
    assert_eq!(intact.disk.written().collect::<Vec<_>>(), before.written().collect::<Vec<_>>());
}

#[test]
fn corrupt_record_is_reported_with_label_and_others_survive() {
    let intact = sample_log(true);
    let victim = &intact.records[4];
    let (segment, bit) = locate_bytes(&intact.disk, &victim.bytes);
    let mut disk = intact.disk.clone();
    assert!(disk.flip(segment, bit));
    let recovered = check_recovery("corrupted value", &intact, &disk);
    let lost = Lost { first: victim.position, last: Some(victim.position), label: Some(victim.label) };
    assert_eq!(recovered.lost, [lost]);
    assert_eq!(recovered.records, intact.records.len() as u64 - 1);
}

/// Returns the segment that contains `wanted`, and the offset in bits.
fn locate_bytes(disk: &SimDisk, wanted: &[u8]) -> (SegmentId, u64) {
    let mut disk = disk.clone();
    for segment in disk.list().expect("no fault is armed") {
        let content = disk.read(segment, 0, segment.bytes as usize).expect("no fault is armed");
        if let Some(at) = content.windows(wanted.len()).position(|window| window == wanted) {
            return (segment, at as u64 * 8);
        }
    }
    panic!("the data was written to the disk");
}

#[test]
fn lost_sectors_segments_and_file_tails_are_reported() {
    let intact = sample_log(true);
    let sectors: Vec<(SegmentId, u64)> = intact.disk.written().collect();
    for (segment, sector) in sectors {
        let case = format!("sector {sector} of {segment}");
        let mut zeroed = intact.disk.clone();
        let zeros = Bytes::from_static(&[0; SECTOR_BYTES as usize]);
        zeroed.write(segment, sector * SECTOR_BYTES, &[zeros]).expect("the range is within the segment");
        let _ = check_recovery(&case, &intact, &zeroed);
        let mut moved = intact.disk.clone();
        let content =
            moved.read(segment, sector * SECTOR_BYTES, SECTOR_BYTES as usize).expect("the range is within the segment");
        moved.write(segment, (sector + 1) % 8 * SECTOR_BYTES, &[content]).expect("the range is within the segment");
        let _ = check_recovery(&case, &intact, &moved);
        let mut cut = intact.disk.clone();
        assert!(cut.truncate(segment, sector * SECTOR_BYTES + 100));
        let _ = check_recovery(&case, &intact, &cut);
    }
    let segments = intact.disk.clone().list().expect("no fault is armed");
    let (_, all_but_newest) = segments.split_last().expect("the log has several segments");
    for segment in all_but_newest {
        let mut gone = intact.disk.clone();
        gone.delete(*segment).expect("the segment exists");
        let _ = check_recovery("missing segment", &intact, &gone);
    }
}

#[test]
fn log_behind_applied_position_reports_loss_and_reuses_no_position() {
    let intact = sample_log(true);
    let mut empty = SimDisk::new(DISK_CAPACITY_BYTES);
    let (mut log, recovered, found) = open(&mut empty, intact.applied);
    assert_eq!(recovered.lost, [Lost { first: intact.applied.next(), last: None, label: None }]);
    assert_eq!(found, []);
    assert_eq!(log.append(0, &[]), intact.applied.next());
}

/// A record so long that a batch of one takes two sectors and a batch of two takes three.
const LONG_RECORD: &str = match std::str::from_utf8(&[b'x'; 600]) {
    Ok(text) => text,
    Err(_) => panic!("the bytes are valid UTF-8"),
};

/// Creates a single-segment log with one batch per element of `batches`. Each element lists the contents of that
/// batch's records.
fn log_of(batches: &[&[&'static str]]) -> (Log, SimDisk, SegmentId) {
    let mut disk = SimDisk::new(DISK_CAPACITY_BYTES);
    let (mut log, _) =
        Log::open(&mut disk, small_options(1), LogPosition::ZERO, &mut |_| ()).expect("a log opens on an empty disk");
    commit_batches(&mut log, &mut disk, batches);
    let segment = disk.list().expect("no fault is armed")[0];
    (log, disk, segment)
}

/// Commits one batch per element of `batches`. An empty element writes a commit marker.
fn commit_batches(log: &mut Log, disk: &mut SimDisk, batches: &[&[&'static str]]) {
    for records in batches {
        records.iter().for_each(|record| {
            log.append(3, &[Bytes::from_static(record.as_bytes())]);
        });
        let batch = if records.is_empty() { log.seal_commit_marker() } else { log.seal() };
        commit(log, disk, batch);
    }
}

fn texts(found: &[Record]) -> Vec<&str> {
    found.iter().map(|record| std::str::from_utf8(&record.bytes).expect("the record is valid UTF-8")).collect()
}

#[test]
fn misdirected_write_loses_only_its_own_batch() {
    let (mut log, mut disk, _) = log_of(&[&["one"]]);
    disk.arm(Fault::WriteMisdirected { sectors: 4 });
    commit_batches(&mut log, &mut disk, &[&["two"], &["three"]]);
    let (_, recovered, found) = open(&mut disk, LogPosition::ZERO);
    assert_eq!(recovered.lost, [Lost { first: LogPosition(2), last: Some(LogPosition(2)), label: None }]);
    assert_eq!(texts(&found), ["one", "three"]);
}

#[test]
fn misdirected_batch_does_not_hide_overlapping_batches() {
    let (mut log, mut disk, _) = log_of(&[&["one"]]);
    disk.arm(Fault::WriteMisdirected { sectors: 1 });
    commit_batches(&mut log, &mut disk, &[&[LONG_RECORD, LONG_RECORD], &["three"]]);
    let (_, recovered, found) = open(&mut disk, LogPosition::ZERO);
    assert_eq!(recovered.lost, [Lost { first: LogPosition(2), last: Some(LogPosition(3)), label: None }]);
    assert_eq!(texts(&found), ["one", "three"]);
}

#[test]
fn misdirected_read_returns_no_wrong_record() {
    for sectors in [-3, -1, 1, 3] {
        let (_, mut disk, _) = log_of(&[&["one"], &["two"], &["three"], &["four"]]);
        disk.arm(Fault::ReadMisdirected { sectors });
        let (_, _, found) = open(&mut disk, LogPosition::ZERO);
        assert!(["one", "two", "three", "four"].starts_with(&texts(&found)), "{found:?}");
    }
}

/// Temporarily unreadable batches are truncated, along with their proof that earlier batches were durable, and new
/// batches replace them. When the old batches become readable again, recovery must ignore them.
#[test]
fn truncated_batches_are_not_recovered_after_their_replacement() {
    // The first batch is in sector 0, followed by the batches that will be hidden. Recovery writes a commit marker to
    // sector 1, and the replacement batches follow it. The hidden batches then reappear directly after those, starting
    // at the given sector.
    type Batches = &'static [&'static [&'static str]];
    let table: [(&str, Batches, Batches, u64); 3] = [
        ("the stale batch has a different predecessor", &[&["old"], &[], &["later"]], &[&["new"]], 3),
        ("the stale batch's number was reused", &[&[LONG_RECORD], &["later"]], &[&["new"]], 3),
        (
            "the stale batch's position was reused",
            &[&["old"], &[], &["older"], &["later"]],
            &[&[LONG_RECORD, "a", "b"]],
            4,
        ),
    ];
    for (case, hidden, replacement, restored_from_sector) in table {
        let (mut log, mut disk, segment) = log_of(&[&["first"]]);
        commit_batches(&mut log, &mut disk, hidden);
        let intact = disk.clone().read(segment, 0, 4_096).expect("the range is within the segment");
        disk.write(segment, SECTOR_BYTES, &[Bytes::from(vec![0; 3_000])]).expect("the range is within the segment");
        let (mut log, recovered, found) = open(&mut disk, LogPosition::ZERO);
        assert_eq!((recovered.lost.len(), found.len()), (0, 1), "the loss is undetectable");
        commit_batches(&mut log, &mut disk, replacement);
        let from = (restored_from_sector * SECTOR_BYTES) as usize;
        disk.write(segment, from as u64, &[intact.slice(from..)]).expect("the range is within the segment");
        let (_, recovered, found) = open(&mut disk, LogPosition::ZERO);
        let expected: Vec<&str> = ["first"].iter().chain(replacement.iter().copied().flatten()).copied().collect();
        assert_eq!((texts(&found), recovered.lost.len()), (expected, 0), "{case}");
    }
}

/// The dropped batch has the next position and a later number, as if only commit markers before it were unreadable.
#[test]
fn truncated_batch_that_fits_by_position_is_reported_as_a_loss() {
    let (mut log, mut disk, segment) = log_of(&[&["first"]]);
    commit_batches(&mut log, &mut disk, &[&["old"], &[], &["older"], &["later"]]);
    let intact = disk.clone().read(segment, 0, 4_096).expect("the range is within the segment");
    disk.write(segment, SECTOR_BYTES, &[Bytes::from(vec![0; 3_000])]).expect("the range is within the segment");
    let (mut log, _, _) = open(&mut disk, LogPosition::ZERO);
    commit_batches(&mut log, &mut disk, &[&["a", "b"]]);
    let from = 4 * SECTOR_BYTES;
    disk.write(segment, from, &[intact.slice(from as usize..)]).expect("the range is within the segment");
    for _ in 0..2 {
        let (_, recovered, found) = open(&mut disk, LogPosition::ZERO);
        assert_eq!(recovered.lost, [Lost { first: LogPosition(4), last: None, label: None }]);
        assert_eq!(texts(&found), ["first", "a", "b"]);
    }
}

/// Builds a log like `log_of`, plus one more batch of which only the header reached the disk.
fn log_with_torn_tail(batches: &[&[&'static str]]) -> (SimDisk, SegmentId) {
    let (mut log, mut disk, segment) = log_of(batches);
    log.append(3, &[Bytes::from_static(LONG_RECORD.as_bytes())]);
    let batch = log.seal().expect("a record is pending");
    batch.write(&mut disk).expect("the disk is healthy");
    let (_, header) = disk.unsynced().next().expect("the data was written to the disk");
    disk.crash_keeping(|_, sector| sector == header);
    (disk, segment)
}

#[test]
fn torn_batch_proves_earlier_loss_even_after_truncation() {
    let batches: &[&[&str]] = &[&["one"], &["two"]];
    let value = locate_bytes(&log_with_torn_tail(batches).0, b"two").1;
    let header = SECTOR_BYTES * 8;
    for (case, bit, label) in [("corrupted record", value, Some(3)), ("corrupted header", header, None)] {
        let (mut disk, segment) = log_with_torn_tail(batches);
        assert!(disk.flip(segment, bit));
        for attempt in 0..3 {
            // Drop anything that the previous recovery did not sync.
            disk.crash_keeping(|_, _| false);
            let (mut log, recovered, found) = open(&mut disk, LogPosition::ZERO);
            let lost = [Lost { first: LogPosition(2), last: Some(LogPosition(2)), label }];
            assert_eq!((texts(&found), &recovered.lost[..]), (vec!["one"], &lost[..]), "{case}, {attempt}");
            let cut = recovered.cut.and_then(|cut| cut.records);
            assert_eq!(cut, (attempt == 0).then_some(1), "{case}: the truncation must be durable");
            assert_eq!(
                log.append(0, &[]),
                LogPosition(3),
                "{case}: the position of an acknowledged record must not be reused"
            );
        }
    }
}

#[test]
fn torn_batch_is_kept_as_proof_when_no_commit_marker_fits() {
    // The segment is full, so the torn batch is at the start of the next segment and there is no space for a commit
    // marker.
    let fill: Vec<&[&str]> = vec![&["fill"]; 7];
    let batches = [fill, vec![&["last"]]].concat();
    let (mut disk, segment) = log_with_torn_tail(&batches);
    assert!(disk.flip(segment, locate_bytes(&disk, b"last").1));
    for _ in 0..3 {
        disk.crash_keeping(|_, _| false);
        let (_, recovered, _) = open(&mut disk, LogPosition::ZERO);
        assert_eq!(recovered.lost, [Lost { first: LogPosition(8), last: Some(LogPosition(8)), label: Some(3) }]);
    }
}

#[test]
fn corruption_of_applied_records_is_not_a_loss() {
    let intact = sample_log(true);
    let mut disk = intact.disk.clone();
    let (segment, bit) = locate_bytes(&disk, &intact.records[0].bytes);
    assert!(disk.flip(segment, bit));
    let (_, recovered, _) = open(&mut disk.clone(), intact.applied);
    assert_eq!(recovered.lost.len(), 1);
    let (_, recovered, found) = open(&mut disk, intact.records[0].position);
    assert_eq!(recovered.lost, []);
    assert_eq!(found[..], intact.records[1..]);
}

#[test]
fn corruption_in_partly_applied_last_batch_is_a_loss() {
    let intact = sample_log(false);
    let mut disk = intact.disk.clone();
    let last = intact.records.last().expect("the log has records");
    let (segment, bit) = locate_bytes(&disk, &last.bytes);
    assert!(disk.flip(segment, bit));
    let (_, recovered, _) = open(&mut disk.clone(), intact.applied);
    assert_eq!(
        (recovered.lost.len(), recovered.cut.is_some()),
        (0, true),
        "the corruption is indistinguishable from a torn tail"
    );
    let (_, recovered, _) = open(&mut disk, LogPosition(last.position.0 - 1));
    assert_eq!(recovered.lost, [Lost { first: last.position, last: Some(last.position), label: Some(last.label) }]);
}

#[test]
fn foreign_batch_embedded_in_value_is_not_recovered() {
    // Build two logs with different salts. The second batch of one is embedded in a value of the other, at the same
    // offset.
    let mut other = SimDisk::new(DISK_CAPACITY_BYTES);
    let (mut log, _) =
        Log::open(&mut other, small_options(1), LogPosition::ZERO, &mut |_| ()).expect("a log opens on an empty disk");
    for _ in 0..2 {
        log.append(0, &[Bytes::from_static(b"evil")]);
        let batch = log.seal();
        commit(&mut log, &mut other, batch);
    }
    let other_segment = other.list().expect("no fault is armed")[0];
    let foreign_batch = other.read(other_segment, SECTOR_BYTES, 80).expect("the range is within the segment");

    for same_salt in [false, true] {
        let mut disk = SimDisk::new(DISK_CAPACITY_BYTES);
        let salt = if same_salt { 1 } else { 2 };
        let (mut log, _) = Log::open(&mut disk, small_options(salt), LogPosition::ZERO, &mut |_| ())
            .expect("a log opens on an empty disk");
        let header_bytes = 48 + 12;
        let value = [Bytes::from(vec![b' '; SECTOR_BYTES as usize - header_bytes]), foreign_batch.clone()];
        log.append(0, &value);
        let batch = log.seal();
        commit(&mut log, &mut disk, batch);
        let own_segment = disk.list().expect("no fault is armed")[0];
        assert!(disk.flip(own_segment, 0));
        let (_, recovered, found) = open(&mut disk, LogPosition::ZERO);
        let accepted = found.iter().any(|record| &record.bytes[..] == b"evil") || recovered.lost.len() == 1;
        assert_eq!(accepted, same_salt, "a forged batch is accepted only if it has the log's salt");
    }
}

#[test]
fn full_disk_rejects_pending_records_and_log_resumes_with_free_space() {
    let mut disk = SimDisk::new(0);
    let (mut log, _) =
        Log::open(&mut disk, small_options(1), LogPosition::ZERO, &mut |_| ()).expect("a log opens on an empty disk");
    let first = log.append(0, &[Bytes::from_static(b"one")]);
    let batch = log.seal().expect("a record is pending");
    assert_eq!(log.append(0, &[Bytes::from_static(b"two")]), first.next());
    let result = batch.write(&mut disk);
    assert_eq!(log.committed(batch.id(), result), Committed::Refused(LogPosition::ZERO));
    assert!(log.seal().is_none(), "records queued behind the rejected batch are rejected too");
    disk.set_capacity(DISK_CAPACITY_BYTES);
    assert_eq!(log.append(0, &[Bytes::from_static(b"three")]), first);
    let batch = log.seal();
    commit(&mut log, &mut disk, batch);
    let (_, recovered, found) = open(&mut disk, LogPosition::ZERO);
    assert_eq!((recovered.last, found.len(), &found[0].bytes[..]), (first, 1, &b"three"[..]));
}

/// Returns a log with two full segments, on a disk that has no space for the third segment that the commit marker
/// needs.
fn log_without_space_for_commit_marker() -> (Log, SimDisk) {
    let options = small_options(1);
    let mut disk = SimDisk::new(2 * u64::from(options.segment_bytes));
    let (mut log, _) =
        Log::open(&mut disk, options, LogPosition::ZERO, &mut |_| ()).expect("a log opens on an empty disk");
    while log.bytes_held() < disk.bytes_used() || !disk.is_full() {
        log.append(0, &[Bytes::from_static(b"one")]);
        let batch = log.seal();
        commit(&mut log, &mut disk, batch);
    }
    let mark = log.seal_commit_marker().expect("the last batch still needs a commit marker");
    assert_eq!(log.committed(mark.id(), mark.write(&mut disk)), Committed::Refused(log.synced()));
    assert!(!log.is_commit_marker_due(), "the commit marker is not retried while the disk is full");
    (log, disk)
}

#[test]
fn rejected_commit_marker_is_written_once_space_is_free() {
    let (mut log, mut disk) = log_without_space_for_commit_marker();
    disk.set_capacity(DISK_CAPACITY_BYTES);
    log.on_space_available();
    let mark = log.seal_commit_marker();
    commit(&mut log, &mut disk, mark);
}

#[test]
fn released_segment_frees_space_for_commit_marker() {
    let (mut log, mut disk) = log_without_space_for_commit_marker();
    assert_eq!(log.release(log.synced()), []);
    let mark = log.seal_commit_marker();
    commit(&mut log, &mut disk, mark);
}

#[test]
fn disk_that_ignores_sync_loses_only_the_tail() {
    let mut intact = sample_log(true);
    let durable = intact.log.synced();
    intact.disk.set_lying(true);
    for _ in 0..3 {
        intact.log.append(0, &[Bytes::from_static(b"believed")]);
        let batch = intact.log.seal();
        commit(&mut intact.log, &mut intact.disk, batch);
    }
    intact.disk.crash_keeping(|_, _| false);
    let (_, recovered, found) = open(&mut intact.disk, intact.applied);
    assert_eq!((recovered.last, found), (durable, intact.records));
}

#[test]
fn malformed_segments_are_rejected_or_ignored_without_panic_or_large_reads() {
    let id = |sequence, salt, bytes| SegmentId { sequence, salt, bytes };
    let header = |bytes: u32, records: u32| {
        let mut header = b"QWL2....".to_vec();
        header.extend(4_u64.to_le_bytes());
        header.extend(0_u32.to_le_bytes());
        header.extend(bytes.to_le_bytes());
        header.extend([1, 0, 0, 0, 0, 0, 0, 0]);
        header.extend([1, 0, 0, 0, 0, 0, 0, 0]);
        header.extend(0_u32.to_le_bytes());
        header.extend(records.to_le_bytes());
        header
    };
    let contents: [(&str, Vec<u8>); 8] = [
        ("empty file", vec![]),
        ("all bits set", vec![0xff; 4_096]),
        ("partial header", b"QWL2".to_vec()),
        ("batch length of zero", header(0, 0)),
        ("maximum batch length and record count", header(u32::MAX, u32::MAX)),
        ("batch larger than any limit", header(1 << 31, 1)),
        ("index longer than the batch", header(512, 65_536)),
        ("records that do not match the checksum", header(4_096, 300)),
    ];
    for (case, content) in contents {
        for bytes in [512, 4_096, 1 << 20] {
            let segment = id(3, 4, bytes);
            let mut disk = SimDisk::new(1 << 30);
            disk.create(segment).expect("the disk has free space");
            let content = Bytes::from(content.clone()).slice(..content.len().min(bytes as usize));
            disk.write(segment, 0, &[content]).expect("the range is within the segment");
            let mut tracking_disk = ReadTrackingDisk { disk, largest_read_bytes: 0 };
            let opened = Log::open(&mut tracking_disk, small_options(1), LogPosition::ZERO, &mut |_| panic!("{case}"));
            let (mut log, recovered) = opened.unwrap_or_else(|error| panic!("{case}: {error}"));
            assert_eq!((recovered.lost.len(), recovered.last), (0, LogPosition::ZERO), "{case}");
            assert!(
                tracking_disk.largest_read_bytes <= 256 << 10,
                "{case}: largest read was {} bytes",
                tracking_disk.largest_read_bytes
            );
            log.append(0, &[Bytes::from_static(b"goes on")]);
            let batch = log.seal();
            commit(&mut log, &mut tracking_disk.disk, batch);
        }
    }
    for ids in [vec![id(1, 1, 512), id(1, 2, 512)], vec![id(u64::MAX, 1, 512)]] {
        let mut disk = SimDisk::new(1 << 30);
        ids.iter().for_each(|id| disk.create(*id).expect("the disk has free space"));
        let opened = Log::open(&mut disk, small_options(1), LogPosition::ZERO, &mut |_| ());
        assert_eq!(opened.map(|_| ()), Err(OpenError::Mixed { sequence: ids[0].sequence }));
    }
    for bytes in [0, 1, 511, 513] {
        let mut intact = sample_log(true);
        let newest = *intact.disk.list().expect("no fault is armed").last().expect("the log has several segments");
        assert!(intact.disk.truncate(newest, bytes));
        let (_, recovered, _) = open(&mut intact.disk, intact.applied);
        assert_eq!(recovered.lost.last().and_then(|lost| lost.last), None, "the extent of the loss is unknown");
        assert_eq!(recovered.lost.len(), 1);
    }
}

/// A disk wrapper that records the size of the largest read.
struct ReadTrackingDisk {
    disk: SimDisk,
    largest_read_bytes: usize,
}

impl Disk for ReadTrackingDisk {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        self.disk.list()
    }
    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.disk.create(segment)
    }
    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError> {
        self.disk.recycle(from, to)
    }
    fn delete(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.disk.delete(segment)
    }
    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError> {
        self.disk.len(segment)
    }
    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError> {
        self.largest_read_bytes = self.largest_read_bytes.max(bytes);
        self.disk.read(segment, offset, bytes)
    }
    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError> {
        self.disk.write(segment, offset, chunks)
    }
    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.disk.sync(segment)
    }
}

#[test]
fn invalid_options_are_reported_by_name() {
    use quorate_core::storage::wal::OptionsError;
    let good = small_options(0);
    assert_eq!(good.check(), Ok(()));
    assert_eq!(Options::default().check(), Ok(()));
    let table = [
        (Options { block_bytes: 256, ..good.clone() }, OptionsError::BlockBytes),
        (Options { block_bytes: 513, ..good.clone() }, OptionsError::BlockBytes),
        (Options { segment_bytes: 0, ..good.clone() }, OptionsError::SegmentBytes),
        (Options { segment_bytes: 4_097, ..good.clone() }, OptionsError::SegmentBytes),
        (Options { batch_bytes_max: 8_192, ..good.clone() }, OptionsError::BatchBytesMax),
        (Options { record_bytes_max: 2_048, ..good.clone() }, OptionsError::RecordBytesMax),
        (Options { record_bytes_max: u32::MAX, ..good.clone() }, OptionsError::RecordBytesMax),
        (Options { batch_records_max: 0, ..good.clone() }, OptionsError::BatchRecordsMax),
        (Options { batch_records_max: 65_537, ..good }, OptionsError::BatchRecordsMax),
    ];
    for (options, error) in table {
        assert_eq!(options.check(), Err(error));
        let opened = Log::open(&mut SimDisk::new(DISK_CAPACITY_BYTES), options, LogPosition::ZERO, &mut |_| ());
        assert_eq!(opened.map(|_| ()), Err(OpenError::Options(error)));
    }
}
