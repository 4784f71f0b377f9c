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
fn what_is_synced_survives_a_crash_and_what_is_not_may_be_lost() {
    let mut disk = disk();
    put(&mut disk, 510, "dry!");
    disk.sync(SEGMENT).expect("the sync succeeds");
    put(&mut disk, 510, "wet?");
    assert_eq!(get(&mut disk, 509, 6), ".wet?.");
    disk.crash_keeping(|_, sector| sector == 1);
    assert_eq!(get(&mut disk, 509, 6), ".drt?.", "each sector is old or new");
}

#[test]
fn a_failed_sync_forgets_although_reads_may_still_show_it() {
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
fn a_lying_sync_keeps_nothing() {
    let mut disk = disk();
    disk.set_lying(true);
    put(&mut disk, 0, "gone");
    assert_eq!(disk.sync(SEGMENT), Ok(()));
    disk.crash_keeping(|_, _| false);
    assert_eq!(get(&mut disk, 0, 4), "....");
}

#[test]
fn a_full_disk_refuses_a_segment_and_takes_it_when_there_is_room() {
    let mut disk = disk();
    let second = SegmentId { sequence: 2, ..SEGMENT };
    let third = SegmentId { sequence: 3, ..SEGMENT };
    disk.create(second).expect("two segments fit");
    assert_eq!(disk.create(third), Err(DiskError::Full));
    disk.delete(second).expect("the segment exists");
    assert_eq!(disk.create(third), Ok(()));
}

#[test]
fn a_recycled_segment_keeps_its_old_content_under_a_new_name() {
    let mut disk = disk();
    put(&mut disk, 0, "old");
    let renamed = SegmentId { sequence: 2, ..SEGMENT };
    disk.recycle(SEGMENT, renamed).expect("both segments have the same size");
    assert_eq!(disk.list(), Ok(vec![renamed]));
    assert_eq!(&disk.read(renamed, 0, 3).expect("the read is within the segment")[..], b"old");
}

#[test]
fn misdirected_operations_land_beside_and_inside() {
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
fn rot_turns_one_bit_for_good() {
    let mut disk = disk();
    put(&mut disk, 0, "a");
    disk.sync(SEGMENT).expect("the sync succeeds");
    assert!(disk.flip(SEGMENT, 1));
    assert_eq!(get(&mut disk, 0, 1), "c");
    assert!(!disk.flip(SEGMENT, 4_096 * 8));
}

#[test]
fn segments_that_hold_zeros_cost_nothing() {
    let mut disk = disk();
    disk.write(SEGMENT, 0, &[Bytes::from_static(&[0; 4_096])]).expect("the write fits");
    disk.sync(SEGMENT).expect("the sync succeeds");
    assert_eq!(disk.written().count(), 0);
}

#[test]
fn a_write_that_fails_has_written_its_beginning() {
    let mut disk = disk();
    disk.arm(Fault::WriteFails { sectors: 1, error: DiskError::Io });
    let long = Bytes::from(vec![b'x'; 1_024]);
    assert_eq!(disk.write(SEGMENT, 0, &[long]), Err(DiskError::Io));
    assert_eq!((get(&mut disk, 511, 2), disk.unsynced().count()), ("x.".into(), 1));
}
