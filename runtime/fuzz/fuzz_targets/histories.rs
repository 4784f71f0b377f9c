//! Fuzz target for the checker's parsers: every history format, the archives around them, and replica dumps.
//!
//! The first byte selects the format and the parser's options. Histories are parsed but not checked.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_checker::levels::eventual::Dump;
use quorate_checker::{Format, Keys, NilReads, Order, ReadOptions, read_with};
use quorate_fuzz::seeds::{self, Seeds};

const DETECT: u8 = 0;
/// The formats of modes 1 to 6.
const FORMATS: [Format; 6] =
    [Format::Jsonl, Format::JepsenEdn, Format::JepsenJson, Format::JepsenLog, Format::PorcupineKv, Format::Csv];
/// A `test.jepsen` whose checksums are repaired.
const JEPSEN_STORE: u8 = 7;
/// CSV whose first line is given as the column names.
const COLUMNS: u8 = 8;
const DUMP: u8 = 9;
const MODES: u8 = 10;

/// A zstd frame with one uncompressed block, which holds `[]`.
const ZSTD_SEED: &[u8] = b"\x28\xb5\x2f\xfd\x20\x02\x11\x00\x00[]";

fuzz_target!(init: seeds::write(add_seeds), |data: &[u8]| decode(data));

fn decode(data: &[u8]) {
    let Some((&first, data)) = data.split_first() else { return };
    let (mode, variant) = (first % MODES, usize::from(first / MODES));
    let options = ReadOptions {
        order: [None, Some(Order::Times)][variant % 2],
        nil: [None, Some(NilReads::Any), Some(NilReads::Absent)][variant / 2 % 3],
        keys: [Keys::Auto, Keys::Tuples, Keys::One][variant / 6 % 3],
        ..ReadOptions::default()
    };
    match mode {
        DETECT => drop(read_with(data, &options)),
        JEPSEN_STORE => drop(read_with(&repair_jepsen_store(data)[..], &options)),
        COLUMNS => {
            let (names, rows) = data.split_at(data.iter().position(|byte| *byte == b'\n').unwrap_or(0));
            drop(read_with(rows, &ReadOptions { columns: Some(String::from_utf8_lossy(names).into()), ..options }));
        }
        DUMP => drop(Dump::read(data)),
        _ => drop(read_with(data, &ReadOptions { format: Some(FORMATS[usize::from(mode) - 1]), ..options })),
    }
}

/// Sets the checksum of each block, up to the first one with an invalid length.
fn repair_jepsen_store(data: &[u8]) -> Vec<u8> {
    const FIRST_BLOCK_AT: usize = 18;
    const BLOCK_HEADER_BYTES: usize = 28;
    let mut file = data.to_vec();
    let mut rest = file.get_mut(FIRST_BLOCK_AT..).unwrap_or_default();
    while let Some(length) = rest.first_chunk().map(|length| u64::from_be_bytes(*length) as usize)
        && (BLOCK_HEADER_BYTES..=rest.len()).contains(&length)
    {
        let (header, body) = rest.split_off_mut(..length).unwrap().split_at_mut(BLOCK_HEADER_BYTES);
        header[8..12].fill(0);
        let mut crc = flate2::Crc::new();
        crc.update(body);
        crc.update(header);
        header[8..12].copy_from_slice(&crc.sum().to_be_bytes());
    }
    file
}

fn add_seeds(seeds: &Seeds) {
    for file in seeds.files("histories", "") {
        seeds.add(DETECT, &file);
    }
    for file in seeds.files("histories", ".jepsen") {
        seeds.add(JEPSEN_STORE, &file);
    }
    for file in seeds.files("histories", ".csv") {
        seeds.add(COLUMNS, &file);
    }
    seeds.add(DETECT, ZSTD_SEED);
    seeds.add(DUMP, br#"{"at":1,"n":"n1","k":"x","v":1,"vs":[2,"3"]}"#);
}
