//! Runs one seed in the simulator and passes the clients' history to the checker.
//!
//! ```text
//! cargo run --release -p quorate-sim --example check_history
//! ```
//!
//! The `unsafe-quorum` scenario reads and writes one replica of three, so the checker finds a stale read.

use quorate_checker::{Clock, History, Kind, Operation, Options, Value, check_history};
use quorate_sim::generate::Scenario;
use quorate_sim::{Ending, GenerateOptions, Report, generate, run};
use quorate_traces::OpKind;

fn main() {
    let plan = generate(2, &GenerateOptions::of(Scenario::UnsafeQuorum));
    let history = to_history(&run(&plan));
    let result = check_history(&history, &Options::default());
    println!("{} operations: {}", history.len(), result.verdict.name());
    if let Some(violation) = result.first_violation(&history) {
        println!("{}", violation.words);
    }
}

/// Converts the operations of a run whose keys are all meant to be linearizable.
fn to_history(report: &Report) -> History {
    let mut history = History::new();
    history.set_clock(Clock::Us);
    for record in &report.history {
        let kind = match record.what {
            // A read without a result constrains nothing.
            OpKind::Get if record.ending != Ending::Ok => continue,
            OpKind::Get => Kind::Read,
            // A delete writes the absent value.
            OpKind::Put | OpKind::Delete => Kind::Write,
            OpKind::Expire | OpKind::Swap => unreachable!("this scenario has no TTLs or compare-and-set"),
        };
        let client = history.client(&format!("c{}", record.client));
        let key = history.key(&report.keys[record.key as usize]);
        let value = record.value.as_deref().map_or(Value::Absent, Value::bytes);
        let (invoke, ret) = (record.invoke as i64, record.ret.unwrap_or(record.invoke) as i64);
        let operation = Operation::new(client, key, kind, value, invoke, ret);
        history.push(match record.ending {
            Ending::Ok => operation,
            Ending::Failed => operation.failed(),
            Ending::Unknown => operation.unknown(),
        });
    }
    history
}
