//! Compares this checker with a reference checker (porcupine-rs, the "peer") on the same histories, and reports the
//! time each takes.
//!
//! ```text
//! cargo run --release --manifest-path checker/peers/Cargo.toml -- verdicts
//! cargo run --release --manifest-path checker/peers/Cargo.toml -- compare FILE...
//! ```
//!
//! `verdicts` checks every history in Porcupine's test suite, compares the results with the published verdicts, and
//! verifies every certificate. It fails on any difference. `compare` checks files of any format with both checkers and
//! fails if the verdicts contradict each other.
//!
//! The peer receives operations that are already in memory, in its own format. Our parsing time is reported separately.

mod model;
mod published;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use quorate_checker::{Options, Recorded, Report, Verdict, check_history, minimize, read, verify_all};

/// Timeout for the peer checker.
const PEER_TIMEOUT: Duration = Duration::from_secs(15);

/// Our checker's result and timings for one history.
struct TimedCheck {
    recorded: Recorded,
    options: Options,
    report: Report,
    read_time: Duration,
    check_time: Duration,
}

fn timed_check(path: &Path, certificates: bool) -> Result<TimedCheck, String> {
    let name = path.display();
    let started = Instant::now();
    let file = std::fs::File::open(path).map_err(|error| format!("{name}: {error}"))?;
    let recorded = read(file, None, None).map_err(|error| format!("{name}: {error}"))?;
    let read_time = started.elapsed();
    let started = Instant::now();
    // Knossos and Porcupine pass a history in which no operation succeeded.
    let options = Options { certificates, allow_unchecked: true, ..recorded.options() };
    let report = check_history(&recorded.history, &options);
    Ok(TimedCheck { recorded, options, report, read_time, check_time: started.elapsed() })
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Checks one file with both checkers. Returns whether the verdicts are compatible.
fn compare(path: &Path) -> Result<bool, String> {
    let TimedCheck { recorded, options, report, read_time, check_time } = timed_check(path, false)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let ours = report.verdict;
    print!("{name:<14} {:>8} operations  {:<9}", recorded.history.len(), ours.name());
    print!(" read {:>9.3} ms, checked {:>9.3} ms", milliseconds(read_time), milliseconds(check_time));
    let Some(keys) = model::operations_by_key(&recorded.history, &options) else {
        println!("  peer: unsupported model");
        return Ok(true);
    };
    let started = Instant::now();
    let peer = model::check(&keys, PEER_TIMEOUT);
    let elapsed = started.elapsed();
    println!(
        "  peer {:<9} {:>9.1} ms, {:.0}x our check time, {:.0}x our read and check time",
        peer.name(),
        milliseconds(elapsed),
        elapsed.as_secs_f64() / check_time.as_secs_f64(),
        elapsed.as_secs_f64() / (read_time + check_time).as_secs_f64()
    );
    Ok(ours == peer || ours == Verdict::Unknown || peer == Verdict::Unknown)
}

fn compare_all(paths: &[PathBuf]) -> Result<(), String> {
    let mut mismatches = 0;
    for path in paths {
        mismatches += usize::from(!compare(path)?);
    }
    if mismatches == 0 { Ok(()) } else { Err(format!("the verdicts differ on {mismatches} files")) }
}

fn verdicts() -> Result<(), String> {
    let histories = peer_package_dir()?.join("test_data");
    let (mut checked, mut mismatches, mut verified) = (0, 0, 0);
    let (mut total, mut longest) = (Duration::ZERO, Duration::ZERO);
    for (file, published) in published::verdicts() {
        let TimedCheck { recorded, options, mut report, read_time, check_time } =
            timed_check(&histories.join(&file), true)?;
        let elapsed = read_time + check_time;
        (checked, total, longest) = (checked + 1, total + elapsed, longest.max(elapsed));
        if report.verdict != published {
            mismatches += 1;
            println!("{file}: our verdict is {}, the published verdict is {}", report.verdict.name(), published.name());
        }
        report.keys.iter_mut().for_each(|key| minimize(&recorded.history, key, &options));
        match verify_all(&recorded.history, &report, &options) {
            Ok(count) => verified += count,
            Err((key, error)) => return Err(format!("{file}: key {}: {error}", recorded.history.key_name(key))),
        }
    }
    println!(
        "{checked} histories with a published verdict, {mismatches} mismatches, {verified} key certificates \
         verified; read and checked in {:.1} ms, longest {:.2} ms",
        milliseconds(total),
        milliseconds(longest)
    );
    if mismatches == 0 { Ok(()) } else { Err(format!("{mismatches} verdicts differ")) }
}

/// Returns the directory of the peer's package.
fn peer_package_dir() -> Result<PathBuf, String> {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let cargo = std::env::var_os("CARGO").unwrap_or("cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--format-version", "1", "--locked", "--manifest-path", manifest])
        .output()
        .map_err(|error| format!("cargo metadata: {error}"))?;
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = metadata["packages"].as_array().ok_or("cargo metadata lists no packages")?;
    let peer = packages
        .iter()
        .find(|package| package["name"] == "porcupine-rs")
        .ok_or("cargo metadata does not list porcupine-rs")?;
    let manifest =
        peer["manifest_path"].as_str().ok_or("cargo metadata has no valid manifest path for porcupine-rs")?;
    Ok(Path::new(manifest).parent().ok_or("cargo metadata has no valid manifest path for porcupine-rs")?.to_path_buf())
}

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let command = arguments.next().unwrap_or_default();
    let paths: Vec<PathBuf> = arguments.map(PathBuf::from).collect();
    let result = match command.to_str() {
        Some("verdicts") if paths.is_empty() => verdicts(),
        Some("compare") if !paths.is_empty() => compare_all(&paths),
        _ => {
            eprintln!("usage: peers verdicts | peers compare FILE...");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("peers: {error}");
            ExitCode::FAILURE
        }
    }
}
