//! Compressed files and archives: a sound one is read, and a damaged one gets no other verdict than the sound one.

use std::assert_matches;
use std::io::{Cursor, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_checker::{Options, ReadError, Verdict, check_history, check_stream, read, read_unpacked};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use zip::CompressionMethod;
use zip::write::SimpleFileOptions;

/// One flipped bit in a time or a key makes this history pass.
const STALE_READ: &str = include_str!("histories/stale-read.jsonl");
const PASSING: &str = "op,value,start,end\nput,1,1,2\nget,1,3,4\n";
/// The first file is read only if damage hides the last.
const FILES: [(&str, &str); 3] = [("t/history.csv", PASSING), ("t/notes", ""), ("t/history.jsonl", STALE_READ)];

const TAR_BLOCK_BYTES: usize = 512;

/// Without compression, a flipped bit leaves valid text, which only the checksum reveals.
fn gzip(content: &[u8], level: Compression) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), level);
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn tar(files: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, name, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

/// Returns an archive whose only file has its name in a pax header.
fn pax_tar(name: &str) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions([("path", name.as_bytes())]).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_size(STALE_READ.len() as u64);
    builder.append_data(&mut header, "short", STALE_READ.as_bytes()).unwrap();
    builder.into_inner().unwrap()
}

fn zip(files: &[(&str, &str)], method: CompressionMethod) -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files {
        writer.start_file(*name, SimpleFileOptions::default().compression_method(method)).unwrap();
        writer.write_all(content.as_bytes()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

/// Overwrites a field of a zip archive's only file, at its offsets in the file's header and in the directory.
fn with_zip_field(mut archive: Vec<u8>, [in_header, in_directory]: [usize; 2], value: &[u8]) -> Vec<u8> {
    let directory = archive.windows(4).rposition(|magic| magic == b"PK\x01\x02").unwrap();
    for at in [in_header, directory + in_directory] {
        archive[at..][..value.len()].copy_from_slice(value);
    }
    archive
}

fn error(input: &[u8]) -> String {
    read(input, None, None).expect_err("the input is refused").to_string()
}

/// Asserts that each flipped bit at `offsets` is refused or changes no operation, and that each prefix is refused.
#[track_caller]
fn assert_damage_is_refused(sound: &[u8], offsets: impl IntoIterator<Item = usize>) {
    let recorded = read(sound, None, None).unwrap();
    assert_eq!(check_history(&recorded.history, &recorded.options()).verdict, Verdict::Violation);

    for at in offsets {
        for bit in 0..8 {
            let mut damaged = sound.to_vec();
            damaged[at] ^= 1 << bit;
            if let Ok(damaged) = read(&damaged[..], None, None) {
                assert_eq!(damaged.history.operations(), recorded.history.operations(), "bit {bit} of byte {at}");
            }
        }
    }
    for length in 1..sound.len() {
        assert!(read(&sound[..length], None, None).is_err(), "the first {length} bytes");
    }
}

#[test]
fn damaged_zip_is_refused() {
    for method in [CompressionMethod::STORE, CompressionMethod::DEFLATE] {
        let archive = zip(&FILES, method);
        assert_damage_is_refused(&archive, 0..archive.len());
    }
}

#[test]
fn damaged_gzip_is_refused() {
    for level in [Compression::none(), Compression::default()] {
        let packed = gzip(STALE_READ.as_bytes(), level);
        assert_damage_is_refused(&packed, 0..packed.len());
    }
}

#[test]
fn damaged_zstd_is_refused() {
    for level in [CompressionLevel::Uncompressed, CompressionLevel::Fastest] {
        let packed = compress_to_vec(STALE_READ.as_bytes(), level);
        assert_damage_is_refused(&packed, 0..packed.len());
    }
}

#[test]
fn damaged_tar_header_is_refused() {
    let archive = tar(&FILES);
    let headers = [0, 3].map(|block| block * TAR_BLOCK_BYTES..(block + 1) * TAR_BLOCK_BYTES);
    assert_damage_is_refused(&archive, headers.into_iter().flatten());
}

#[test]
fn checksum_far_behind_the_history_is_verified() {
    let filler = "\n".repeat(300_000);
    let archive = tar(&[("history.jsonl", STALE_READ), ("filler", &filler)]);
    for content in [archive, format!("{STALE_READ}{filler}").into_bytes()] {
        for (mut packed, name) in [
            (gzip(&content, Compression::none()), "gzip"),
            (compress_to_vec(&content[..], CompressionLevel::Uncompressed), "zstd"),
        ] {
            let at = packed.windows(3).position(|time| time == b"300").unwrap();
            packed[at] = b'2';
            assert!(error(&packed).starts_with(&format!("damaged {name}: ")), "{}", error(&packed));
        }
    }
}

#[test]
fn damaged_stream_has_no_verdict() {
    let events = "{\"p\":0,\"f\":\"get\",\"k\":\"x\",\"inv\":1}\n{\"p\":0,\"ret\":2,\"v\":null}\n";
    let mut packed = gzip(events.as_bytes(), Compression::none());
    assert_eq!(check_stream(&packed[..], &Options::default()).unwrap().verdict, Verdict::Ok);

    let at = packed.windows(3).position(|key| key == b"\"x\"").unwrap();
    packed[at + 1] = b'y';
    let error = check_stream(&packed[..], &Options::default()).unwrap_err().to_string();
    assert!(error.starts_with("damaged gzip: "), "{error}");
}

#[test]
fn unreadable_zip_is_refused_with_the_reason() {
    let archive = || zip(&FILES[2..], CompressionMethod::DEFLATE);
    let mut twins = zip(&[("history.edn", "[]"), ("xistory.edn", "[]")], CompressionMethod::STORE);
    while let Some(at) = twins.windows(7).position(|name| name == b"xistory") {
        twins[at] = b'h';
    }
    for (archive, reason) in [
        (with_zip_field(archive(), [14, 16], &[0; 4]), "damaged zip archive: Invalid checksum"),
        (with_zip_field(archive(), [22, 24], &[1, 0]), "larger than its declared uncompressed size"),
        (with_zip_field(archive(), [8, 10], &[12]), "unsupported compression method"),
        (zip(&[], CompressionMethod::STORE), "no history found"),
        (twins, "2 histories"),
    ] {
        assert!(error(&archive).contains(reason), "{}", error(&archive));
    }
}

#[test]
fn long_tar_name_is_read() {
    let name = format!("{}/history.jsonl", "d".repeat(300));
    for archive in [tar(&[(&name, STALE_READ), ("notes", "")]), pax_tar(&name)] {
        assert_eq!(read(&archive[..], None, None).unwrap().notes[0], format!("read {name} from the archive"));
    }
}

#[test]
fn archives_stay_within_the_memory_limit() {
    const BYTES_MAX: usize = 100_000;
    let name = "d".repeat(BYTES_MAX * 2 / 3);
    let huge_file = with_zip_field(zip(&FILES[2..], CompressionMethod::DEFLATE), [22, 24], &(1u32 << 30).to_le_bytes());
    for archive in [huge_file, tar(&[(&name, "")]), pax_tar(&name)] {
        assert_matches!(read_unpacked(&archive[..], BYTES_MAX), Err(ReadError::Memory { .. }));
    }

    for kind in [tar::EntryType::GNULongName, tar::EntryType::XHeader, tar::EntryType::Regular] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(1 << 50);
        header.set_cksum();
        assert!(error(header.as_bytes()).starts_with("damaged tar archive: "), "{kind:?}");
    }
}
