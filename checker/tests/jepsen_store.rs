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
fn store_file_matches_edn_of_the_same_test() {
    let stored = recorded(&sample("odd.jepsen.gz")).expect("the store file should parse");
    let edn = recorded(&sample("odd.edn.gz")).expect("the EDN history should parse");
    assert_eq!(stored.history.len(), edn.history.len());
    for (stored, edn) in stored.history.operations().iter().zip(edn.history.operations()) {
        assert_eq!(stored, edn, "line {}", edn.line);
    }
}

/// After any single-bit flip, the history is either unchanged or rejected.
#[test]
fn corrupted_byte_is_detected_or_harmless() {
    let original = sample("test.jepsen");
    let history = recorded(&original).expect("the store file should parse").history;
    let mut detected = 0;
    for at in 0..original.len() {
        let mut damaged = original.clone();
        damaged[at] ^= 1 << (at % 8);
        match recorded(&damaged) {
            Ok(read) => assert_eq!(read.history.operations(), history.operations(), "byte {at}"),
            Err(error) => detected += usize::from(error.contains(", block at byte ") && error.contains("damaged")),
        }
    }
    assert!(detected > original.len() / 3, "{detected}");
}

/// A file truncated at any point yields a prefix of its history, and a note about the truncation.
#[test]
fn truncated_file_yields_a_prefix_and_a_note() {
    let original = sample("test.jepsen");
    let history = recorded(&original).expect("the store file should parse").history;
    let mut longest = 0;
    for len in (18..original.len()).rev().step_by(3) {
        let read = recorded(&original[..len]).unwrap_or_else(|error| panic!("{len}: {error}"));
        assert!(read.notes.iter().any(|note| note.contains("the test was interrupted")), "{len}: {:?}", read.notes);
        for (recovered, original) in read.history.operations().iter().zip(history.operations()) {
            assert_eq!(
                (recovered.line, &recovered.kind, recovered.invoke),
                (original.line, &original.kind, original.invoke),
                "{len}"
            );
        }
        longest = longest.max(read.history.len());
    }
    assert_eq!(longest, history.len());
}
