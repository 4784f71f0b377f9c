use super::*;

const SEGMENT: SegmentId = SegmentId { sequence: 1, salt: 7, bytes: 4_096 };

fn disk() -> SimDisk {
    let mut disk = SimDisk::new(8_192);
    disk.create(SEGMENT).expect("the disk has space");
    disk
}

fn put(disk: &mut SimDisk, offset: u64, text: &'static str) {
    disk.write(SEGMENT, offset, &[Bytes::from_static(text.as_bytes())]).expect("the write fits");
}

fn get(disk: &mut SimDisk, offset: u64, bytes: usize) -> String {
    let bytes = disk.read(SEGMENT, offset, bytes).expect("the read is within the segment");
    String::from_utf8_lossy(&bytes).replace('\0', ".")
}

#[test]
fn synced_data_survives_crash_and_unsynced_data_may_not() {
    let mut disk = disk();
    put(&mut disk, 510, "dry!");
    disk.sync(SEGMENT).expect("the sync succeeds");
    put(&mut disk, 510, "wet?");
    assert_eq!(get(&mut disk, 509, 6), ".wet?.");
    disk.crash_keeping(|_, sector| sector == 1);
    assert_eq!(get(&mut disk, 509, 6), ".drt?.", "each sector is old or new");
}

#[test]
fn failed_sync_loses_data_that_reads_may_still_return() {
    for visible in [false, true] {
        let mut disk = disk();
        put(&mut disk, 0, "gone");
        disk.arm(Fault::SyncFails { persisted: 0, visible });
        assert_eq!(disk.sync(SEGMENT), Err(DiskError::Io));
        assert_eq!(disk.sync(SEGMENT), Ok(()), "a later sync succeeds without persisting the lost data");
        assert_eq!(get(&mut disk, 0, 4), if visible { "gone" } else { "...." });
        disk.crash_keeping(|_, _| true);
        assert_eq!(get(&mut disk, 0, 4), "....");
    }
}

#[test]
fn faked_sync_persists_nothing() {
    let mut disk = disk();
    disk.set_lying(true);
    put(&mut disk, 0, "gone");
    assert_eq!(disk.sync(SEGMENT), Ok(()));
    disk.crash_keeping(|_, _| false);
    assert_eq!(get(&mut disk, 0, 4), "....");
}

#[test]
fn full_disk_rejects_new_segment_until_space_is_freed() {
    let mut disk = disk();
    let second = SegmentId { sequence: 2, ..SEGMENT };
    let third = SegmentId { sequence: 3, ..SEGMENT };
    disk.create(second).expect("two segments fit");
    assert_eq!(disk.create(third), Err(DiskError::Full));
    disk.delete(second).expect("the segment exists");
    assert_eq!(disk.create(third), Ok(()));
}

#[test]
fn recycled_segment_keeps_old_content() {
    let mut disk = disk();
    put(&mut disk, 0, "old");
    let renamed = SegmentId { sequence: 2, ..SEGMENT };
    disk.recycle(SEGMENT, renamed).expect("both segments have the same size");
    assert_eq!(disk.list(), Ok(vec![renamed]));
    assert_eq!(&disk.read(renamed, 0, 3).expect("the read is within the segment")[..], b"old");
}

#[test]
fn misdirected_operations_are_shifted_within_segment() {
    let mut disk = disk();
    disk.arm(Fault::WriteMisdirected { sectors: 2 });
    put(&mut disk, 0, "lost");
    assert_eq!((get(&mut disk, 0, 4), get(&mut disk, 1_024, 4)), ("....".into(), "lost".into()));
    disk.arm(Fault::ReadMisdirected { sectors: -9 });
    assert_eq!(get(&mut disk, 1_024, 4), "....");
    disk.arm(Fault::WriteMisdirected { sectors: 99 });
    put(&mut disk, 0, "edge");
    assert_eq!(get(&mut disk, 3_584, 4), "edge");
}

#[test]
fn bit_rot_flips_one_bit_permanently() {
    let mut disk = disk();
    put(&mut disk, 0, "a");
    disk.sync(SEGMENT).expect("the sync succeeds");
    assert!(disk.flip(SEGMENT, 1));
    assert_eq!(get(&mut disk, 0, 1), "c");
    assert!(!disk.flip(SEGMENT, 4_096 * 8));
}

#[test]
fn zero_sectors_are_not_stored() {
    let mut disk = disk();
    disk.write(SEGMENT, 0, &[Bytes::from_static(&[0; 4_096])]).expect("the write fits");
    disk.sync(SEGMENT).expect("the sync succeeds");
    assert_eq!(disk.written().count(), 0);
}

#[test]
fn failed_write_leaves_written_prefix() {
    let mut disk = disk();
    disk.arm(Fault::WriteFails { sectors: 1, error: DiskError::Io });
    let long = Bytes::from(vec![b'x'; 1_024]);
    assert_eq!(disk.write(SEGMENT, 0, &[long]), Err(DiskError::Io));
    assert_eq!((get(&mut disk, 511, 2), disk.unsynced().count()), ("x.".into(), 1));
}
