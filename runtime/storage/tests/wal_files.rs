//! Tests of the write-ahead log on real files: the model test that the simulator also runs, plus file-specific cases.

#[path = "../../../sim/tests/wal_model/mod.rs"]
mod wal_model;

use std::assert_matches;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::storage::wal::{Disk, DiskError, SegmentId};
use quorate_storage::alarms::Alarms;
use quorate_storage::disk::{DirectoryError, FileDisk};
use tempfile::TempDir;
use wal_model::{TestDisk, World, steps};

/// A test disk backed by files in a temporary directory. A crash is modelled as a process kill: the page cache
/// survives, so everything written is still readable.
struct TempFileDisk {
    directory: TempDir,
    disk: Option<FileDisk>,
    full: bool,
}

impl TempFileDisk {
    fn new() -> Self {
        let directory = TempDir::new().expect("a temporary directory can be created");
        let disk = FileDisk::open(directory.path(), &Alarms::default()).expect("the directory is not locked");
        Self { directory, disk: Some(disk), full: false }
    }

    fn disk(&mut self) -> &mut FileDisk {
        self.disk.as_mut().expect("the disk is open between calls")
    }
}

impl TestDisk for TempFileDisk {
    fn kill(&mut self) {
        // Release the directory lock before reopening.
        self.disk = None;
        self.disk =
            Some(FileDisk::open(self.directory.path(), &Alarms::default()).expect("the directory lock was released"));
    }

    fn crash(&mut self, _: u64) {
        self.kill();
    }

    fn set_full(&mut self, full: bool) {
        self.full = full;
    }

    fn arm(&mut self, _: u64) {}
}

impl Disk for TempFileDisk {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        self.disk().list()
    }
    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        if self.full { Err(DiskError::Full) } else { self.disk().create(segment) }
    }
    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError> {
        self.disk().recycle(from, to)
    }
    fn delete(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.disk().delete(segment)
    }
    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError> {
        self.disk().len(segment)
    }
    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError> {
        self.disk().read(segment, offset, bytes)
    }
    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError> {
        self.disk().write(segment, offset, chunks)
    }
    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.disk().sync(segment)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn file_disk_matches_the_model(steps in steps()) {
        World::new(TempFileDisk::new()).run(&steps);
    }
}

const SEGMENT: SegmentId = SegmentId { sequence: 1, salt: 2, bytes: 65_536 };

#[test]
fn second_open_reports_the_lock_holder() {
    let directory = TempDir::new().expect("a temporary directory can be created");
    let path = directory.path().join("wal");
    let held = FileDisk::open(&path, &Alarms::default()).expect("the directory is not locked");
    let another = held.clone_handle();
    let refused = FileDisk::open(&path, &Alarms::default()).expect_err("the directory is already locked");
    let this_process = format!("process {}", std::process::id());
    assert_matches!(&refused, DirectoryError::InUse { holder, .. } if *holder == this_process, "{refused}");
    drop(held);
    assert!(FileDisk::open(&path, &Alarms::default()).is_err(), "the lock must be held while another handle exists");
    drop(another);
    assert!(FileDisk::open(&path, &Alarms::default()).is_ok());
}

#[test]
fn sync_fails_if_the_segment_was_deleted_moved_or_replaced() {
    for tampering in ["deleted", "moved", "exchanged"] {
        let directory = TempDir::new().expect("a temporary directory can be created");
        let path = directory.path().join("wal");
        let mut disk = FileDisk::open(&path, &Alarms::default()).expect("the directory is not locked");
        disk.create(SEGMENT).unwrap();
        disk.write(SEGMENT, 0, &[Bytes::from_static(b"x")]).unwrap();
        disk.sync(SEGMENT).unwrap();
        let aside = directory.path().join("aside");
        match tampering {
            "deleted" => fs::remove_dir_all(&path).unwrap(),
            "moved" => fs::rename(&path, aside).unwrap(),
            _ => {
                let segment = path.join(format!("{SEGMENT}.wal"));
                fs::copy(&segment, &aside).unwrap();
                fs::rename(aside, segment).unwrap();
            }
        }
        assert!(disk.sync(SEGMENT).is_err(), "{tampering}");
    }
}

#[test]
fn reads_return_written_data_and_stop_at_the_segment_end() {
    let mut files = TempFileDisk::new();
    let disk = files.disk();
    disk.create(SEGMENT).expect("the disk has free space");
    let large = Bytes::from(vec![b'x'; 10_000]);
    disk.write(SEGMENT, 500, &[Bytes::from_static(b"head"), large, Bytes::from_static(b"tail")])
        .expect("the offset is within the segment");
    disk.sync(SEGMENT).expect("the file system works");
    assert_eq!(&disk.read(SEGMENT, 499, 6).expect("the offset is within the segment")[..], b"\0headx");
    assert_eq!(&disk.read(SEGMENT, 10_503, 6).expect("the offset is within the segment")[..], b"xtail\0");
    assert_eq!(disk.read(SEGMENT, 65_530, 100).expect("the offset is within the segment").len(), 6);
    assert_eq!(disk.read(SEGMENT, 70_000, 100).expect("a read past the end succeeds").len(), 0);
    assert_eq!(disk.write(SEGMENT, 65_535, &[Bytes::from_static(b"ab")]), Err(DiskError::Full));
    assert_eq!(disk.len(SEGMENT), Ok(65_536));
}

#[test]
fn missing_segment_error_names_the_segment() {
    let mut files = TempFileDisk::new();
    let disk = files.disk();
    assert_eq!(disk.sync(SEGMENT), Err(DiskError::Missing));
    assert_eq!(disk.delete(SEGMENT), Err(DiskError::Missing));
    let failure = disk.last_failure().expect("the failure was recorded").to_string();
    assert!(failure.starts_with("cannot delete ") && failure.contains("0001-"), "{failure}");
}

#[test]
fn open_removes_unfinished_segment_and_keeps_unrelated_files() {
    let mut files = TempFileDisk::new();
    let path = |name: &str| -> PathBuf { files.directory.path().join(name) };
    let (unfinished, unrelated) = (path("0000000000000001-0000000000000002-00010000.new"), path("notes.txt"));
    fs::write(&unfinished, "half").expect("the file system works");
    fs::write(&unrelated, "mine").expect("the file system works");
    files.kill();
    assert!(!unfinished.exists() && unrelated.exists());
    assert_eq!(files.disk().list(), Ok(vec![]));
}

#[test]
fn existing_segment_is_never_overwritten() {
    let mut files = TempFileDisk::new();
    let disk = files.disk();
    let other = SegmentId { sequence: 2, ..SEGMENT };
    disk.create(SEGMENT).expect("the disk has free space");
    disk.create(other).expect("the disk has free space");
    assert_eq!(disk.create(SEGMENT), Err(DiskError::Io));
    assert_eq!(disk.recycle(SEGMENT, other), Err(DiskError::Io));
    assert_eq!(disk.list().map(|list| list.len()), Ok(2));
}

#[cfg(unix)]
#[test]
fn files_are_private() {
    use std::os::unix::fs::PermissionsExt;
    let mut files = TempFileDisk::new();
    files.disk().create(SEGMENT).expect("the disk has free space");
    for entry in fs::read_dir(files.directory.path()).expect("the file exists") {
        let mode = entry.and_then(|entry| entry.metadata()).expect("the file exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}

/// Uses `/dev/full` to simulate a full disk.
#[cfg(target_os = "linux")]
#[test]
fn create_on_full_disk_returns_full_and_leaves_no_file() {
    let mut files = TempFileDisk::new();
    let unfinished = files.directory.path().join("0000000000000001-0000000000000002-00010000.new");
    std::os::unix::fs::symlink("/dev/full", &unfinished).expect("the file system works");
    assert_eq!(files.disk().create(SEGMENT), Err(DiskError::Full));
    assert_eq!(files.disk().list(), Ok(vec![]));
    assert!(!unfinished.exists());
    assert_eq!(files.disk().create(SEGMENT), Ok(()));
}

#[test]
fn sparse_copy_of_a_segment_gets_its_blocks_back() {
    let directory = TempDir::new().expect("a temporary directory can be created");
    let path = directory.path().join(format!("{SEGMENT}.wal"));
    let copy = fs::File::create(&path).expect("the directory is writable");
    copy.set_len(SEGMENT.bytes.into()).and_then(|()| copy.write_all_at(b"batch", 0)).expect("the disk has space");

    let mut disk = FileDisk::open(directory.path(), &Alarms::default()).expect("the directory is not locked");
    assert!(copy.metadata().expect("the file exists").blocks() * 512 >= SEGMENT.bytes.into());
    assert_eq!((disk.read(SEGMENT, 0, 6), disk.len(SEGMENT)), (Ok("batch\0".into()), Ok(SEGMENT.bytes.into())));
}

#[test]
fn failed_listing_raises_no_alarm() {
    let (directory, alarms) = (TempDir::new().expect("a temporary directory can be created"), Alarms::default());
    let path = directory.path().join("wal");
    let mut disk = FileDisk::open(&path, &alarms).expect("the directory is not locked");
    fs::rename(path, directory.path().join("aside")).expect("the directory is writable");
    assert_eq!((disk.list(), alarms.active()), (Err(DiskError::Missing), vec![]));
}
