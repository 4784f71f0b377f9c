//! Tests of reading `test.jepsen`, Jepsen's binary store file. Jepsen itself wrote the samples, along with the same
//! events as EDN.

use std::io::Read;

use quorate_checker::{ReadOptions, Recorded, read_with};

fn sample(name: &str) -> Vec<u8> {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases").join(name);
    let file = std::fs::File::open(path).expect(name);
    let mut bytes = Vec::new();
    if name.ends_with(".gz") {
        flate2::read::GzDecoder::new(file).read_to_end(&mut bytes).expect(name);
    } else {
        (&file).read_to_end(&mut bytes).expect(name);
    }
    bytes
}

fn recorded(bytes: &[u8]) -> Result<Recorded, String> {
    read_with(bytes, &ReadOptions::default()).map_err(|error| error.to_string())
}

#[test]
fn every_value_is_what_it_is_in_the_edn_of_the_same_test() {
    let stored = recorded(&sample("odd.jepsen.gz")).expect("the store file should parse");
    let edn = recorded(&sample("odd.edn.gz")).expect("the EDN history should parse");
    assert_eq!(stored.history.len(), edn.history.len());
    for (stored, edn) in stored.history.operations().iter().zip(edn.history.operations()) {
        assert_eq!(stored, edn, "line {}", edn.line);
    }
}

/// After any single-bit flip, the history is either unchanged or rejected.
#[test]
fn a_damaged_byte_is_told_or_does_not_matter() {
    let whole = sample("test.jepsen");
    let history = recorded(&whole).expect("the store file should parse").history;
    let mut told = 0;
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1 << (at % 8);
        match recorded(&damaged) {
            Ok(read) => assert_eq!(read.history.operations(), history.operations(), "byte {at}"),
            Err(error) => told += usize::from(error.contains("the block at byte ") && error.contains("damaged")),
        }
    }
    assert!(told > whole.len() / 3, "{told}");
}

/// A file truncated at any point yields a prefix of its history, and a note about the truncation.
#[test]
fn what_is_left_of_a_file_that_was_cut_is_read_and_told() {
    let whole = sample("test.jepsen");
    let history = recorded(&whole).expect("the store file should parse").history;
    let mut most = 0;
    for len in (18..whole.len()).rev().step_by(3) {
        let read = recorded(&whole[..len]).unwrap_or_else(|error| panic!("{len}: {error}"));
        assert!(read.notes.iter().any(|note| note.contains("cut off")), "{len}: {:?}", read.notes);
        for (left, whole) in read.history.operations().iter().zip(history.operations()) {
            assert_eq!((left.line, &left.kind, left.invoke), (whole.line, &whole.kind, whole.invoke), "{len}");
        }
        most = most.max(read.history.len());
    }
    assert_eq!(most, history.len());
}
