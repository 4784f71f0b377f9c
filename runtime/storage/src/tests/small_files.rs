//! Damage to the small files of a data directory: every flipped bit, every truncation, and an added byte.

use std::assert_matches;
use std::fs;
use std::path::Path;

use quorate_core::cluster::ClusterVersion;

use super::corruption::{fill, manifest_path, read_all};
use crate::alarms::AlarmKind;
use crate::atomic_file;
use crate::directory::marker;
use crate::directory::mirrored_file::MirroredFile;
use crate::directory::small_files::describe_damage;
use crate::log::last_segment::LastSegmentMarker;
use crate::repair::recovery::check_manifest;
use crate::tree::fault::FaultKind;
use crate::tree::metadata_backup::MetadataBackup;
use crate::tree::table_index::TableIndex;

/// Enough rounds that the WAL no longer has the first records, so that it cannot rebuild the tree.
const ROUNDS: u64 = 60;
const VERSIONS: [(ClusterVersion, &str); ClusterVersion::LATEST.0 as usize] = [
    (ClusterVersion(1), "log 2, tree 3\n"),
    (ClusterVersion(2), "log 2, tree 3, cluster 2\n"),
    (ClusterVersion(3), "log 2, tree 3, cluster 3\n"),
    (ClusterVersion(4), "log 2, tree 3, cluster 4\n"),
];

/// Calls `check` once for each damage to the file, with a label. Restores the file afterwards.
fn with_each_damage(path: &Path, mut check: impl FnMut(&str)) {
    let intact = fs::read(path).unwrap();
    let flipped = (0..8 * intact.len()).map(|bit| {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        (format!("bit {} of byte {}", bit % 8, bit / 8), bytes)
    });
    let truncated = (0..intact.len()).map(|length| (format!("{length} bytes"), intact[..length].to_vec()));
    let others =
        [("zeros".to_owned(), vec![0; intact.len()]), ("one more byte".to_owned(), [&intact[..], &[0]].concat())];
    for (label, bytes) in flipped.chain(truncated).chain(others) {
        fs::write(path, bytes).unwrap();
        check(&format!("{}: {label}", path.display()));
    }
    fs::write(path, intact).unwrap();
}

#[track_caller]
fn assert_only_damage(data_dir: &Path, path: &Path, label: &str) {
    let found = describe_damage(data_dir);
    let expected = format!("{} is damaged; no data was lost", path.display());
    assert_matches!(&found[..], [only] if only.starts_with(&expected), "{label}: {found:?}");
}

fn marked_directory(version: ClusterVersion) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("log")).unwrap();
    marker::raise(folder.path(), version).unwrap();
    folder
}

/// Does what a start does with the marker, and returns the disk version.
fn start(data_dir: &Path) -> Result<ClusterVersion, String> {
    let started = marker::check(data_dir).and_then(|()| marker::raise(data_dir, ClusterVersion::INITIAL));
    started.map_err(|error| error.to_string())
}

#[test]
fn damaged_marker_is_restored_or_refused_as_damaged() {
    for ((version, text), has_copy) in VERSIONS.into_iter().flat_map(|version| [(version, true), (version, false)]) {
        let folder = marked_directory(version);
        let (data_dir, path) = (folder.path(), folder.path().join("FORMAT"));
        let mut refused = 0;
        with_each_damage(&path, |label| {
            // One other record of the version is enough. Release 8616ce8 wrote no copy.
            if !has_copy {
                fs::remove_file(data_dir.join("FORMAT.copy")).unwrap();
            } else if version > ClusterVersion::INITIAL {
                fs::remove_dir(data_dir.join(format!("log/cluster-version-{version}.new"))).unwrap();
            }
            match marker::check(data_dir) {
                Ok(()) => assert_only_damage(data_dir, &path, label),
                Err(error) => {
                    let message = error.to_string();
                    assert!(message.contains("is damaged") && message.contains("delete FORMAT"), "{label}: {message}");
                    assert_eq!(message.contains("newer release"), !has_copy, "{label}: {message}");
                    fs::remove_file(&path).unwrap();
                    refused += 1;
                }
            }
            assert_eq!(start(data_dir), Ok(version), "{label}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text, "{label}");
        });
        // A flipped bit makes a newer format of the log in two ways, and of the tree in one. The added byte is a second line.
        let flipped = [1, 2, 4, 8].map(|bit| version.0 ^ bit);
        let newer_versions = flipped.iter().filter(|it| (ClusterVersion::LATEST.0 + 1..10).contains(it)).count();
        assert_eq!(refused, 4 + if text.contains("cluster") { newer_versions } else { 0 }, "{text}");
    }
}

#[test]
fn interrupted_raise_never_lowers_the_version() {
    for (earlier, (version, _)) in VERSIONS.into_iter().enumerate() {
        for ((old, text), has_guard) in VERSIONS[..earlier].iter().flat_map(|old| [(*old, true), (*old, false)]) {
            // The marker is replaced last. Tools that copy a directory may drop the guards, which are empty.
            let folder = marked_directory(old);
            marker::raise(folder.path(), version).unwrap();
            fs::write(folder.path().join("FORMAT"), text).unwrap();
            if !has_guard {
                fs::remove_dir_all(folder.path().join("log")).unwrap();
                fs::create_dir(folder.path().join("log")).unwrap();
            }
            let started = start(folder.path()).unwrap();
            assert!(started >= if has_guard { version } else { old }, "{old} to {version}: {started}");
        }
    }
}

#[test]
fn damaged_copy_of_the_marker_is_restored() {
    for (version, _) in VERSIONS {
        let folder = marked_directory(version);
        let (data_dir, path) = (folder.path(), folder.path().join("FORMAT.copy"));
        let intact = fs::read(&path).unwrap();
        with_each_damage(&path, |label| {
            assert_only_damage(data_dir, &path, label);
            assert_eq!((start(data_dir), fs::read(&path).unwrap()), (Ok(version), intact.clone()), "{label}");
        });
    }
}

#[test]
fn newer_format_is_refused_whatever_happens_to_one_of_its_two_files() {
    for newer in ["log 3, tree 3", "log 2, tree 3, cluster 5", "another grammar"] {
        let folder = marked_directory(ClusterVersion::LATEST);
        let (data_dir, path, copy) = (folder.path(), folder.path().join("FORMAT"), folder.path().join("FORMAT.copy"));
        fs::write(&path, format!("{newer}\n")).unwrap();
        atomic_file::replace(&copy, b"QFORMAT1", &newer).unwrap();
        with_each_damage(&path, |label| {
            let message = start(data_dir).expect_err(label);
            assert!(message.ends_with("start the newer release that wrote it"), "{label}: {message}");
        });
        with_each_damage(&copy, |label| assert!(start(data_dir).expect_err(label).contains("a newer release")));
    }
}

#[test]
fn intact_marker_overrides_a_copy_that_8616ce8_left_behind() {
    for [(copied, _), (version, text)] in [[VERSIONS[0], VERSIONS[1]], [VERSIONS[1], VERSIONS[0]]] {
        let (folder, other) = (marked_directory(version), marked_directory(copied));
        fs::copy(other.path().join("FORMAT.copy"), folder.path().join("FORMAT.copy")).unwrap();
        assert_eq!((describe_damage(folder.path()), start(folder.path())), (Vec::new(), Ok(version)));
        assert!(fs::read(folder.path().join("FORMAT.copy")).unwrap().ends_with(text.trim().as_bytes()));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn marker_that_cannot_be_read_is_restored() {
    let folder = marked_directory(ClusterVersion::LATEST);
    let path = folder.path().join("FORMAT");
    fs::remove_file(&path).unwrap();
    // Reading the first page of this file fails with EIO, as a bad sector does.
    std::os::unix::fs::symlink("/proc/self/mem", &path).unwrap();
    assert_eq!(start(folder.path()), Ok(ClusterVersion::LATEST));
    assert_eq!(fs::read_to_string(path).unwrap(), VERSIONS[VERSIONS.len() - 1].1);
}

#[test]
fn mirrored_record_survives_damage_to_either_file() {
    let value = ("127.0.0.1:7400".to_owned(), true);
    for record in MirroredFile::ALL {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = folder.path();
        record.write(data_dir, &value).unwrap();
        for path in record.paths(data_dir) {
            with_each_damage(&path, |label| {
                assert_only_damage(data_dir, &path, label);
                assert_eq!(record.read(data_dir).as_ref(), Some(&value), "{label}");
                record.write(data_dir, &value).unwrap();
                assert_eq!(describe_damage(data_dir), [""; 0], "{label}");
            });
        }
        let [file, copy] = record.paths(data_dir);
        fs::remove_file(&file).unwrap();
        assert_eq!(record.read::<(String, bool)>(data_dir), None, "a record that was deleted stays deleted");
        [&file, &copy].into_iter().for_each(|path| fs::write(path, "").unwrap());
        assert_eq!(describe_damage(data_dir), [format!("{} is damaged; {}", file.display(), record.when_lost)]);
    }
}

#[test]
fn damaged_derived_file_is_reported_ignored_and_written_again() {
    let folder = tempfile::tempdir().unwrap();
    let data_dir = folder.path();
    fill(data_dir, ROUNDS);
    let (log, tree) = (data_dir.join("log"), data_dir.join("tree"));
    let files: [(&str, &dyn Fn() -> bool); 3] = [
        ("log/NEWEST", &|| LastSegmentMarker::read(&log).number().is_some()),
        ("tree.ledger", &|| MetadataBackup::read(&tree).is_some()),
        ("tree.tables", &|| TableIndex::read(&tree).is_some()),
    ];
    for (name, is_read) in files {
        let path = data_dir.join(name);
        assert!(is_read(), "{name}");
        with_each_damage(&path, |label| {
            assert_only_damage(data_dir, &path, label);
            assert!(!is_read(), "{label}");
        });
        fs::write(&path, "").unwrap();
        let (mut rig, refused) = read_all(data_dir, ROUNDS, name);
        rig.put(1_000, 1);
        rig.put(1_001, 1);
        rig.wait_for(2);
        rig.store.flush_all().unwrap();
        drop(rig);
        assert_eq!((refused, describe_damage(data_dir)), (0, Vec::new()), "{name}");
    }
}

#[test]
fn any_damage_to_the_manifest_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), ROUNDS);
    let tree = folder.path().join("tree");
    let (current, manifest) = (tree.join("current"), manifest_path(&tree));
    // The rest of `current` names the checksum algorithm, and is never read.
    let used_part = || fs::read(&current).unwrap().into_iter().take(24).collect::<Vec<_>>();
    let intact = used_part();
    for path in [&current, &manifest] {
        with_each_damage(path, |label| {
            let is_harmless = *path == current && used_part() == intact;
            let found = check_manifest(&tree).err().map(|fault| fault.kind);
            assert_eq!(found, (!is_harmless).then_some(FaultKind::Damaged), "{label}");
        });
    }
}

#[test]
fn damaged_manifest_is_rebuilt_without_loss() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), ROUNDS);
    let tree = folder.path().join("tree");
    let flip = |at: usize| {
        move |path: &Path| {
            let mut bytes = fs::read(path).unwrap();
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    };
    type Damage<'a> = &'a dyn Fn(&Path);
    let damages: [(&str, Damage<'_>); 5] = [
        ("byte 0", &flip(0)),
        ("byte 10", &flip(10)),
        ("byte 24", &flip(24)),
        ("empty", &|path| fs::write(path, "").unwrap()),
        ("missing", &|path| fs::remove_file(path).unwrap()),
    ];
    for (label, damage) in damages {
        for is_current in [true, false] {
            damage(&if is_current { tree.join("current") } else { manifest_path(&tree) });
            let (rig, refused) = read_all(folder.path(), ROUNDS, label);
            assert_eq!((refused, rig.alarms.has(AlarmKind::Damaged)), (0, false), "{label}, current: {is_current}");
        }
    }
    assert!(tree.with_extension("damaged").exists());
}

#[test]
fn outdated_table_index_does_not_bring_back_old_values() {
    let (folder, earlier) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (tree, index) = (folder.path().join("tree"), folder.path().join("tree.tables"));
    let copy_tables = |from: &Path, to: &Path| {
        for table in fs::read_dir(from).unwrap().map(Result::unwrap) {
            fs::copy(table.path(), to.join(table.file_name())).unwrap();
        }
    };
    fill(folder.path(), 1);
    copy_tables(&tree.join("tables"), earlier.path());
    let earlier_index = fs::read(&index).unwrap();
    fill(folder.path(), ROUNDS);
    copy_tables(earlier.path(), &tree.join("tables"));
    fs::write(index, earlier_index).unwrap();
    fs::write(tree.join("current"), "").unwrap();
    let (rig, refused) = read_all(folder.path(), ROUNDS, "an outdated index");
    assert!(refused > 0 && rig.alarms.has(AlarmKind::Damaged));
}
