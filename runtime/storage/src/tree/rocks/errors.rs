//! Classifies RocksDB's errors, of which its C interface provides only the text.

use rocksdb::ErrorKind;

use crate::tree::fault::{Fault, FaultKind};

const EXHAUSTED: [&str; 5] = [
    "No space left on device",
    "Disk quota exceeded",
    "File too large",
    "Too many open files",
    "Cannot allocate memory",
];
const DENIED: [&str; 2] = ["Permission denied", "Read-only file system"];
const UNREADABLE: [&str; 2] = ["No such file or directory", "Input/output error"];

pub(super) fn to_fault(error: rocksdb::Error) -> Fault {
    Fault { kind: classify(&error.kind(), error.as_ref()), reason: format!("RocksDB: {error}") }
}

/// A damaged tree is set aside, so an unknown error does not count as damage. The cause comes before the kind, because
/// RocksDB may report a table that it cannot open as corruption.
fn classify(kind: &ErrorKind, message: &str) -> FaultKind {
    let mentions = |causes: &[&str]| causes.iter().any(|cause| message.contains(cause));
    if mentions(&EXHAUSTED) {
        FaultKind::Passing
    } else if !mentions(&DENIED) && (*kind == ErrorKind::Corruption || mentions(&UNREADABLE)) {
        FaultKind::Damaged
    } else {
        FaultKind::Refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_corrupt_or_unreadable_files_count_as_damage() {
        for (kind, errno, expected) in [
            (ErrorKind::IOError, 28, FaultKind::Passing),
            (ErrorKind::Corruption, 24, FaultKind::Passing),
            (ErrorKind::Corruption, 13, FaultKind::Refused),
            (ErrorKind::IOError, 11, FaultKind::Refused),
            (ErrorKind::IOError, 5, FaultKind::Damaged),
            (ErrorKind::IOError, 2, FaultKind::Damaged),
            (ErrorKind::Corruption, 0, FaultKind::Damaged),
        ] {
            let message = format!("000007.sst: {}", std::io::Error::from_raw_os_error(errno));
            assert_eq!(classify(&kind, &message), expected, "{message}");
        }
    }
}
