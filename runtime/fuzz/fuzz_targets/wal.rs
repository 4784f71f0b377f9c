//! Fuzz target for WAL recovery and replay, and for the encodings of stored rows.
//!
//! The first byte selects a log of the current format, a log of format 1, or a single value. Every accepted value must
//! survive a round trip.
#![no_main]

use std::collections::BTreeMap;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use quorate_core::io::storage_op::Fact;
use quorate_core::storage::store::{MapTree, Store, Tree, TreeBatch};
use quorate_core::storage::wal;
use quorate_core::types::chain_update::{ChainCheckpoint, Update};
use quorate_core::types::dedup::Clients;
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::Row;
use quorate_core::types::version::{CausalContext, Record};
use quorate_fuzz::seeds::{self, Seeds};
use quorate_fuzz::{log, parts};

const LOG: u8 = 0;
const LOG_OF_FORMAT_1: u8 = 1;
const RECORD: u8 = 2;
const FACT: u8 = 3;
const ROW: u8 = 4;
const CONTEXT: u8 = 5;
const CHAIN: u8 = 6;
const CLIENT: u8 = 7;

fuzz_target!(init: seeds::write(add_seeds), |data: &[u8]| decode(data));

macro_rules! round_trip {
    ($decode:expr, $encode:expr, $bytes:expr) => {
        if let Some(value) = $decode($bytes) {
            assert_eq!($decode($encode(&value)), Some(value));
        }
    };
}

fn decode(data: &[u8]) {
    let Some((&mode, data)) = data.split_first() else { return };
    // The position up to which the tree is already flushed.
    let applied = LogPosition((mode / 8).into());
    let bytes = Bytes::copy_from_slice(data);
    match mode % 8 {
        LOG => {
            let mut disk = log::build(log::MAGIC, &parts(data));
            let mut tree = MapTree::default();
            tree.apply(TreeBatch { rows: Vec::new(), applied, keys_more: 0 }).unwrap();
            // Here and below, an error is a correct response to invalid input.
            let _ = wal::foreign_format(&mut disk);
            let _ = Store::open(&mut disk, tree, log::OPTIONS);
        }
        LOG_OF_FORMAT_1 => {
            let mut disk = log::build(log::MAGIC_OF_FORMAT_1, &parts(data));
            let _ = wal::foreign_format(&mut disk);
            let _ = wal::read_format_1(&mut disk, applied, &mut drop);
        }
        RECORD => round_trip!(Record::decode, Record::encode, bytes),
        FACT => round_trip!(|bytes: Bytes| Fact::decode(&bytes), Fact::encode, bytes),
        ROW => round_trip!(|bytes| Row::decode(&bytes), Row::encode, bytes),
        CONTEXT => {
            if let Ok(context) = CausalContext::from_bytes(data) {
                assert_eq!(CausalContext::from_bytes(&context.to_bytes()), Ok(context));
            }
        }
        CHAIN => {
            round_trip!(|bytes: Bytes| Update::decode(&bytes), Update::encode, bytes.clone());
            round_trip!(|bytes: Bytes| ChainCheckpoint::decode(&bytes), ChainCheckpoint::encode, bytes);
        }
        CLIENT.. => {
            let (key, value) = data.split_at(data.len().min(32));
            Clients::default().load_row(key, value);
        }
    }
}

fn add_seeds(seeds: &Seeds) {
    for segment in seeds.files("stored", ".wal") {
        // Keep one record of each shape. The first two bytes of a record are its step and its row kind.
        let shapes = log::records_of(log::MAGIC, &segment).into_iter().filter(|record| record.len() < 2_048);
        let shapes: BTreeMap<_, _> = shapes.map(|record| ((&record[..2], record.len() / 16), record)).collect();
        for record in shapes.into_values() {
            seeds.add(LOG, &log::input_of(&[record, record]));
            add_values(seeds, record);
        }
    }
    seeds.add(LOG_OF_FORMAT_1, &log::input_of(&[b"first", b"second"]));
    seeds.add(CLIENT, &[0; 40]);
}

/// Adds the values inside a log record, which are found by trying every suffix.
fn add_values(seeds: &Seeds, record: &[u8]) {
    for (length, value) in (0..record.len()).filter_map(|at| record[at..].split_first_chunk()) {
        if u32::from_le_bytes(*length) as usize == value.len() {
            [RECORD, FACT, CHAIN].into_iter().for_each(|mode| seeds.add(mode, value));
        }
    }
    seeds.add(ROW, &record[1..]);
}
