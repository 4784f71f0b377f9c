//! The backup format: its fixture restores, damage to it is refused, and no crash leaves a backup that looks complete.
//!
//! `tests/fixtures/write-backup` wrote the fixtures.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use super::fixture::SHIM;
use crate::scaled::scaled;
use crate::support::{Node, Reply, binary};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-format-1");

/// A new single-node cluster.
struct Store {
    node: Node,
}

impl Store {
    fn start() -> Self {
        let mut node = Node::standalone();
        node.spawn();
        node.call_until_ok(&[b"Q.SCAN", b"0"]);
        Self { node }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.node.folder().canonicalize().unwrap().join(name)
    }

    fn command(&self, arguments: &[&str], directory: &Path) -> Command {
        let mut command = binary::command();
        command.args(arguments).arg(directory).arg(format!("--addr={}", self.node.addresses.client));
        command
    }

    /// Runs a backup of one partition at a time, which `fault` interrupts as described in `shim.c`.
    fn interrupted_backup(&self, out: &Path, fault: &str) -> (i32, String) {
        let mut command = self.command(&["backup", "--jobs=1", "--out"], out);
        command.env("LD_PRELOAD", &*SHIM).env("SHIM_FAULT", fault).env("SHIM_FAULT_DIR", out);
        run(command.env("SHIM_FAULT_FILE", self.path("fault")))
    }

    /// Returns each key with its values and expiry times.
    fn contents(&self) -> BTreeSet<Vec<Vec<u8>>> {
        let (mut entries, mut cursor) = (BTreeSet::new(), b"0".to_vec());
        loop {
            let page = self.node.call_until_ok(&[b"Q.SCAN", &cursor, b"VALUES"]);
            for entry in page.items()[1].items() {
                let mut fields = vec![entry.items()[0].bytes().to_vec()];
                for pair in entry.items()[1..].iter().map(Reply::items) {
                    // The duration of a write can add to its expiry time.
                    let expiry = pair[1].integer();
                    let expiry = if expiry < 0 { expiry } else { (expiry + 60_000) / 1_000_000 * 1_000_000 };
                    fields.extend([pair[0].bytes().to_vec(), expiry.to_string().into_bytes()]);
                }
                entries.insert(fields);
            }
            cursor = page.items()[0].bytes().to_vec();
            if cursor == b"0" {
                return entries;
            }
        }
    }
}

/// Returns the exit code, which is -1 after a signal, and the output.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    (output.status.code().unwrap_or(-1), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn verify(directory: &Path) -> (i32, String) {
    run(binary::command().args(["backup", "verify"]).arg(directory))
}

#[track_caller]
fn expect((code, output): (i32, String), expected_code: i32, text: &str) {
    assert!(code == expected_code && output.contains(text), "expected {expected_code} and {text:?}: {code} {output}");
}

fn copy_of_fixture() -> TempDir {
    let copy = TempDir::new().unwrap();
    for entry in fs::read_dir(FIXTURE).unwrap().map(Result::unwrap) {
        fs::write(copy.path().join(entry.file_name()), fs::read(entry.path()).unwrap()).unwrap();
    }
    copy
}

fn partition(directory: &Path, number: usize) -> PathBuf {
    directory.join(format!("partition-{number:05}.qbk"))
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Changes the manifest, and gives it a valid checksum.
fn rewrite_manifest(directory: &Path, change: impl FnOnce(&mut Value)) {
    rewrite(&directory.join("manifest.json"), change);
}

fn rewrite(manifest: &Path, change: impl FnOnce(&mut Value)) {
    edit(manifest, |bytes| {
        let mut manifest: Value = serde_json::from_slice(bytes).unwrap();
        manifest.as_object_mut().unwrap().remove("checksum");
        change(&mut manifest);
        let body = format!("{},\"checksum\":\"", manifest.to_string().strip_suffix('}').unwrap());
        *bytes = format!("{body}{:016x}\"\n}}\n", xxh3_64(body.as_bytes())).into_bytes();
    });
}

#[test]
fn format_1_restores_with_siblings_and_absolute_expiry_times() {
    assert_restores(Path::new(FIXTURE));
}

/// Its manifest has the field `pages_checked`.
#[test]
fn backup_of_c465294b_restores() {
    assert_restores(&Path::new(FIXTURE).with_file_name("c465294b/backup"));
}

fn assert_restores(backup: &Path) {
    expect(verify(backup), 0, "verified 9 keys of quorate in 16 files");
    let store = Store::start();
    let restored = run(&mut store.command(&["restore"], backup));
    expect(restored, 0, "restored 8 of 9 keys into shop; expired keys: 1; expired values in all: 2");
    let large = vec![b'0'; 300_000];
    let expected: [&[&[u8]]; 8] = [
        &[b"plain", b"value", b"-1"],
        &[b"empty", b"", b"-1"],
        &[b"\xff\x00\r\n", b"\x00\xfe", b"-1"],
        &[b"large", &large, b"-1"],
        &[b"lasting", b"value", b"7100000000000"],
        &[b"lin:register", b"value", b"-1"],
        &[b"cas:chain", b"value", b"7200000000000"],
        &[b"sib:cart", b"pear", b"7300000000000", b"apple", b"-1"],
    ];
    let expected = expected.iter().map(|entry| entry.iter().map(|field| field.to_vec()).collect()).collect();
    assert_eq!(store.contents(), expected);
}

#[test]
fn damaged_backup_is_refused_before_anything_is_written() {
    type Damage = fn(&Path);
    let cases: [(Damage, i32, &str); 14] = [
        (|at| fs::remove_file(partition(at, 15)).unwrap(), 1, "00015.qbk: the file is missing"),
        (|at| edit(&partition(at, 15), |file| file.truncate(file.len() - 1)), 1, "00015.qbk: the file is truncated"),
        (|at| edit(&partition(at, 15), |file| file.truncate(file.len() - 16)), 1, "00015.qbk: the file is truncated"),
        (|at| edit(&partition(at, 15), Vec::clear), 1, "00015.qbk: the file is truncated"),
        (|at| edit(&partition(at, 15), |file| file.push(0)), 1, "00015.qbk: the file has extra data"),
        (|at| fs::rename(partition(at, 14), partition(at, 15)).unwrap(), 1, "another partition"),
        (|at| rewrite_manifest(at, |it| it["id"] = "01".into()), 1, "damaged in 16 of 16 files"),
        (|at| rewrite_manifest(at, |it| it["files"][15]["keys"] = 99.into()), 1, "differs from the manifest"),
        (|at| rewrite_manifest(at, |it| drop(it["files"].as_array_mut().unwrap().pop())), 1, "15 files for 16"),
        (|at| rewrite_manifest(at, |it| it["files"][3]["name"] = "../\x1b".into()), 1, "names \"../\\u{1b}\" where"),
        (|at| rewrite_manifest(at, |it| it["format"] = 2.into()), 2, "format 2, but this build reads only format 1"),
        (|at| edit(&at.join("manifest.json"), |text| text.insert(1, b' ')), 1, "the checksum does not match"),
        (|at| fs::remove_file(at.join("manifest.json")).unwrap(), 1, "not a complete backup"),
        (
            |at| {
                fs::remove_file(partition(at, 15)).unwrap();
                symlink(partition(Path::new(FIXTURE), 15), partition(at, 15)).unwrap();
            },
            1,
            "not a regular file",
        ),
    ];
    let store = Store::start();
    for (damage, code, text) in cases {
        let copy = copy_of_fixture();
        damage(copy.path());
        expect(verify(copy.path()), code, text);
        expect(run(&mut store.command(&["restore"], copy.path())), code, text);
    }
    assert_eq!(store.contents(), BTreeSet::new());
}

#[test]
fn change_of_any_byte_is_detected() {
    let copy = copy_of_fixture();
    let files = (0..16).map(|number| partition(copy.path(), number));
    // A file without keys has 40 bytes.
    let sizes = files.map(|file| (fs::metadata(&file).unwrap().len(), file));
    let (size, file) = sizes.filter(|(size, _)| *size > 40).min().unwrap();
    for at in (0..size as usize).step_by(scaled(8, 1)) {
        edit(&file, |bytes| bytes[at] ^= 0x10);
        expect(verify(copy.path()), 1, "damaged in 1 of 16 files");
        edit(&file, |bytes| bytes[at] ^= 0x10);
    }
    expect(verify(copy.path()), 0, "OK");
}

#[test]
fn manifest_appears_only_after_every_file_is_durable() {
    let store = Store::start();
    let (out, trace) = (store.path("out"), store.path("trace"));
    let mut backup = store.command(&["backup", "--out"], &out);
    expect(run(backup.env("LD_PRELOAD", &*SHIM).env("SHIM_TRACE", &trace)), 0, "OK");
    let (trace, out) = (fs::read_to_string(trace).unwrap(), out.to_str().unwrap());
    // The files and directories with changes that a power failure could undo.
    let (mut unsynced, mut renamed) = (BTreeSet::new(), Vec::new());
    for line in trace.lines().filter(|line| line.contains(out)) {
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["write", path, _] => _ = unsynced.insert(path),
            ["sync", path, _] => _ = unsynced.remove(path),
            ["rename", from, to] => {
                assert!(!unsynced.contains(from), "{to} got its name before it was synced");
                assert!(!to.ends_with("manifest.json") || unsynced.is_empty(), "not synced: {unsynced:?}");
                unsynced.insert(out);
                renamed.push(to);
            }
            _ => panic!("{line}"),
        }
    }
    assert!(unsynced.is_empty(), "not synced at the end: {unsynced:?}");
    assert!(renamed.len() == 18 && renamed[17].ends_with("manifest.json"), "{renamed:?}");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(Path::new(out)), 0o700);
    assert!(fs::read_dir(out).unwrap().all(|entry| mode(&entry.unwrap().path()) == 0o600));
}

#[test]
#[ignore = "slow"]
fn backup_resumes_after_a_crash_or_a_full_disk_at_any_step() {
    let store = Store::start();
    expect(run(&mut store.command(&["restore"], Path::new(FIXTURE))), 0, "OK");
    for (fault, expected_code) in [("kill", -1), ("full", 74)] {
        for step in 1.. {
            let out = store.path(&format!("{fault}-{step}"));
            let (code, output) = store.interrupted_backup(&out, &format!("{fault} {step}"));
            if code == 0 {
                assert!(step > 80, "too few steps were seen: {step}");
                break;
            }
            assert_eq!(code, expected_code, "{fault} at step {step}: {output}");
            if !out.join("manifest.json").exists() {
                assert_ne!(verify(&out).0, 0);
                expect(run(store.command(&["backup", "--out"], &out).env("LD_PRELOAD", &*SHIM)), 0, "OK");
            }
            expect(verify(&out), 0, "verified 8 keys");
        }
    }
}

#[test]
fn unfinished_backup_whose_pages_were_not_checked_is_saved_again() {
    let store = Store::start();
    let out = store.path("out");
    // Its files lack the keys, as if the user had been unable to read them.
    assert_eq!(store.interrupted_backup(&out, "kill 60").0, -1);
    rewrite(&out.join("unfinished.json"), |it| drop(it.as_object_mut().unwrap().remove("pages_checked").unwrap()));
    expect(run(&mut store.command(&["restore"], Path::new(FIXTURE))), 0, "OK");
    expect(run(&mut store.command(&["backup", "--out"], &out)), 0, "saved 8 keys");
}

#[test]
fn unfinished_backup_is_saved_again_at_a_higher_level() {
    let store = Store::start();
    let out = store.path("out");
    assert_eq!(store.interrupted_backup(&out, "kill 60").0, -1);
    rewrite(&out.join("unfinished.json"), |it| it["level"] = "one".into());
    expect(run(&mut store.command(&["backup", "--out"], &out)), 0, "they were read at a lower --level");
    expect(verify(&out), 0, "OK");
}

#[test]
fn backup_accepts_the_root_of_a_new_volume() {
    let store = Store::start();
    let out = store.path("volume");
    fs::create_dir_all(out.join("lost+found")).unwrap();

    expect(run(&mut store.command(&["backup", "--out"], &out)), 0, "saved 0 keys");
    expect(verify(&out), 0, "OK");
}

#[test]
fn backup_never_overwrites_other_files() {
    let (store, twin) = (Store::start(), Store::start());
    let backup = |store: &Store, out: &Path| run(&mut store.command(&["backup", "--format=json", "--out"], out));
    let out = store.path("out");
    fs::create_dir(&out).unwrap();
    fs::write(partition(&out, 15), "a file that the backup did not write").unwrap();
    expect(backup(&store, &out), 2, "it holds other files");

    fs::rename(partition(&out, 15), store.path("aside")).unwrap();
    assert_eq!(store.interrupted_backup(&out, "kill 40").0, -1);
    expect(verify(&out), 1, "the backup is unfinished");
    expect(backup(&twin, &out), 2, "an unfinished backup of another cluster");
    fs::rename(store.path("aside"), partition(&out, 15)).unwrap();
    expect(backup(&store, &out), 1, "00015.qbk: this is not a file of a Quorate backup");

    fs::remove_file(partition(&out, 15)).unwrap();
    let files = (0..16).filter(|number| partition(&out, *number).exists()).count();
    assert!(files > 0);
    expect(backup(&store, &out), 0, &format!("\"resumed_files\":{files},"));
    expect(backup(&store, &out), 2, "it already holds a finished backup");
}
