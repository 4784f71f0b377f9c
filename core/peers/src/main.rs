//! Compares Quorate's Raft and SWIM implementations with third-party ones under the same schedules.
//!
//! ```text
//! cargo run --release --manifest-path core/peers/Cargo.toml -- raft [SCHEDULES]
//! cargo run --release --manifest-path core/peers/Cargo.toml -- swim [TIMES]
//! ```

mod raft;
mod swim;

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let result = match arguments.next().as_deref() {
        Some("raft") => raft::compare(arguments),
        Some("swim") => {
            swim::compare(arguments);
            Ok(())
        }
        _ => Err("expected a protocol to compare: raft or swim".into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
