//! A consistency checker for recorded histories of replicated stores.
//!
//! The input is the operations that clients observed, from a simulator, a real cluster or any other test. The checker
//! decides whether some order of the operations explains every result. It shares no code with the store under test.
//!
//! ```
//! use quorate_checker::{History, Kind, Operation, Options, Value, Verdict, check_history};
//!
//! let mut history = History::new();
//! let (c1, c2) = (history.client("c1"), history.client("c2"));
//! let k = history.key("k");
//! history.push(Operation::new(c1, k, Kind::Write, Value::text("old"), 0, 10));
//! history.push(Operation::new(c1, k, Kind::Write, Value::text("new"), 20, 30));
//! history.push(Operation::new(c2, k, Kind::Read, Value::text("old"), 40, 50));
//!
//! let report = check_history(&history, &Options::default());
//! assert_eq!(report.verdict, Verdict::Violation);
//! let violation = report.first_violation(&history).expect("one key is not linearizable");
//! assert_eq!(violation.operations.len(), 3);
//! println!("{}", violation.words);
//! ```

/// Compiles the README's example as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(test)]
extern crate self as quorate_checker;

mod certificate;
mod check;
mod escape;
mod explain;
mod format;
mod history;
pub mod levels;
mod linearizable;
mod model;
mod options;
mod percentile;
mod report;
mod run;
mod tally;
pub mod txn;
mod workloads;

pub use certificate::CertificateError;
pub use check::{check_history, check_history_with, verify, verify_all};
pub use escape::escape;
pub use explain::describe;
pub use explain::timeline::{label, timeline};
pub use format::read::archive::read_unpacked;
pub use format::read::{
    Format, Keys, NilReads, Order, ReadError, ReadOptions, Recorded, StreamReport, read, read_edn_value, read_jsonl,
    read_with,
};
pub use format::write::{write_jepsen_edn, write_jsonl};
pub use history::value::{Short, Value};
pub use history::{
    ByKey, ClientId, Clock, History, KeyId, Kind, Level, Meaning, NEVER, Names, Operation, OperationId, Outcome,
    TIME_MIN, Time,
};
pub use linearizable::minimize::minimize;
pub use linearizable::online::{CallId, Illegal, Online, OnlineStatus};
pub use model::ModelKind;
pub use model::rules::{FailedCas, Identity};
pub use options::{Budget, Options, Stop};
pub use report::{Anomaly, Blocked, KeyReport, Method, Report, Verdict, Violation};
pub use run::criterion::RequestedLevel;
pub use run::stream::check_stream;
pub use run::{
    CheckedHistory, FileReport, FileVerdict, Finding, Progress, RunError, RunOptions, RunReport, Source, run,
    run_with_prefixes, strongest,
};

/// Items for the `quorate` binary. They are not part of the stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::percentile::{Rank, percentile};
}
