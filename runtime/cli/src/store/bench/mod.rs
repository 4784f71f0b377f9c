//! `quorate bench`: a load generator for any RESP server, which measures Quorate and Redis in the same way.
//!
//! Closed loop (`--rate 0`): each client sends its next batch of `--pipeline` requests when the previous batch has been
//! answered. The requests of a batch are independent, so the client sends `Q.OVERLAP` first.
//!
//! Open loop (`--rate N`): requests are scheduled at fixed times, and latency is measured from the *scheduled* time. A
//! stalled server therefore cannot hide its delay by holding up its clients (coordinated omission).
//!
//! All keys that may be read are written first (see `preload`).

mod preload;
mod report;
mod run;
mod timer;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::access::AccessArgs;
use crate::shared::console::{Console, ResultFile};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::units;
use crate::shared::workload::{Distribution, Mix, RequestOptions, Workload};

/// Benchmark the throughput and latency of a store
///
/// Failed requests are part of the result. Exits with 1 if a read returns a value that no client has written.
#[derive(Args, Debug)]
pub(crate) struct Bench {
    /// Comma-separated node addresses; clients are distributed across them
    #[arg(long, default_value = "127.0.0.1:6379", value_delimiter = ',', value_name = "HOST:PORT")]
    addr: Vec<String>,
    /// Number of client connections
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "N")]
    clients: u32,
    /// Total requests per second, on a fixed schedule; 0 sends as fast as replies arrive
    #[arg(long, default_value = "0", value_parser = units::count, value_name = "N")]
    rate: u64,
    /// Measurement time; Ctrl-C stops early and prints the results so far
    #[arg(long, default_value = "10s", value_parser = units::duration, value_name = "TIME")]
    time: Duration,
    /// Warm-up time before the measurement starts
    #[arg(long, default_value = "1s", value_parser = units::duration, value_name = "TIME")]
    warmup: Duration,
    /// Ratio of reads to writes
    #[arg(long, default_value = "90:10", value_name = "R:W")]
    mix: Mix,
    /// Run a YCSB workload instead of --mix and --dist; workload e is unavailable because there are no range scans
    #[arg(long, value_enum, conflicts_with_all = ["mix", "dist"], value_name = "LETTER")]
    ycsb: Option<Workload>,
    /// Number of keys
    #[arg(long, default_value = "1e5", value_parser = units::count, value_name = "N")]
    keys: u64,
    /// Key distribution: uniform, or zipf:EXPONENT
    #[arg(long, default_value = "uniform", value_name = "DIST")]
    dist: Distribution,
    /// Value size in bytes; at least 24, so that each value can identify its writer
    #[arg(long, default_value = "256", value_parser = units::size, value_name = "SIZE")]
    size: u64,
    /// Number of requests in flight per client
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "N")]
    pipeline: u32,
    /// Key prefix, which selects the keyspace
    #[arg(long, default_value = "bench:", value_name = "TEXT")]
    prefix: String,
    /// Use Q.GET and Q.PUT at this consistency level instead of GET and SET
    #[arg(long, value_name = "LEVEL")]
    level: Option<String>,
    /// Record the history to FILE for `quorate check`; the run then uses fresh keys
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Do not write every key before the benchmark; read whatever exists
    #[arg(long, conflicts_with = "record")]
    no_fill: bool,
    /// Seed for the random choices
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    seed: u64,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    file: ResultFile,
}

/// Minimum value size: a value encodes its writer, its sequence number and its length.
const SIZE_MIN: u64 = 24;
const SIZE_MAX: u64 = 1 << 20;
/// Maximum number of requests in flight. Each takes a few hundred bytes of memory.
const IN_FLIGHT_MAX: u32 = 10_000_000;

impl Bench {
    pub(crate) fn run(mut self, console: &Console) -> CommandResult {
        if !(SIZE_MIN..=SIZE_MAX).contains(&self.size) {
            return Err(Failure::usage("--size must be between 24 bytes and 1 MiB"));
        }
        if self.keys == 0 || self.time.is_zero() {
            return Err(Failure::usage("--keys and --time must be greater than zero"));
        }
        if self.clients * self.pipeline > IN_FLIGHT_MAX {
            return Err(Failure::usage(format!("--clients times --pipeline must be at most {IN_FLIGHT_MAX}")));
        }
        if let Some(workload) = self.ycsb {
            (self.mix, self.dist) = (workload.mix(), Workload::DISTRIBUTION);
        }
        if self.record.is_some() {
            // Use fresh keys, because values left by earlier runs would have no write in this history.
            let since_epoch = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
            self.prefix += &format!("{:x}:", since_epoch.as_micros());
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        let measured = runtime.block_on(run::run(&self, console))?;
        console.print(&self.file, &report::render(&self, &measured, console.format))?;
        if measured.answered == 0 {
            return Ok(if measured.unreachable { Exit::Unreachable } else { Exit::Temporary });
        }
        if measured.wrong_values > 0 && !self.no_fill {
            return Ok(Exit::Violation);
        }
        Ok(measured.stopped.unwrap_or(Exit::Ok))
    }

    fn request_options(&self) -> RequestOptions {
        let Self { seed, keys, dist, mix, ycsb, size, .. } = *self;
        RequestOptions { seed, keys, dist, mix, ycsb, prefix: self.prefix.clone(), size }
    }

    /// Returns the letter of the YCSB workload, if one is selected.
    fn workload(&self) -> Option<String> {
        Some(self.ycsb?.to_possible_value()?.get_name().to_owned())
    }
}
