//! Measures the overhead of the write-ahead log over a bare sync.
//!
//! `cargo bench -p quorate-runtime --bench wal_speed -- [DIRECTORY] [ROUNDS]`
//!
//! There are four cases: a bare 4 KiB write and `fdatasync` into a preallocated file, the same into a growing file, one
//! 100-byte record through the log, and 64 such records in one batch. They are interleaved, so that a slowdown of the
//! disk affects all of them equally. The benchmark then measures the log's CPU cost alone, and its recovery speed.

use quorate_node::types::id::LogPosition;
use std::fs::{File, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_node::storage::wal::{Committed, Log, Options};
use quorate_storage::disk::FileDisk;

const FILE_BYTES: u64 = 64 << 20;
const BLOCK_BYTES: u64 = 4_096;
const RECORD_BYTES: usize = 100;
const SAMPLES_PER_ROUND: usize = 50;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

fn main() -> Outcome<()> {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let base = arguments.next().map_or_else(std::env::temp_dir, PathBuf::from);
    let rounds = arguments.next().map_or(Ok(40), |rounds| rounds.parse::<usize>())?;
    let directory = base.join(format!("wal-speed-{}", std::process::id()));
    std::fs::create_dir_all(&directory)?;
    let outcome = measure(&directory, rounds);
    std::fs::remove_dir_all(&directory)?;
    outcome
}

fn measure(directory: &Path, rounds: usize) -> Outcome<()> {
    let mut preallocated = RawFile::new(&directory.join("preallocated"), true)?;
    let mut growing = RawFile::new(&directory.join("growing"), false)?;
    let mut one = FileLog::open(&directory.join("one"))?;
    let mut many = FileLog::open(&directory.join("many"))?;
    let mut times = [const { Vec::new() }; 4];
    for round in 0..rounds + 1 {
        // The first round is a warm-up.
        let mut record_sample = |case: usize, time: Duration| {
            if round > 0 {
                times[case].push(time);
            }
        };
        for _ in 0..SAMPLES_PER_ROUND {
            record_sample(0, preallocated.write()?);
        }
        for _ in 0..SAMPLES_PER_ROUND {
            record_sample(1, one.commit(1)?);
        }
        for _ in 0..SAMPLES_PER_ROUND {
            record_sample(2, many.commit(64)?);
        }
        for _ in 0..SAMPLES_PER_ROUND {
            record_sample(3, growing.write()?);
        }
    }
    let names = ["4 KiB, preallocated", "log, batch of 1", "log, batch of 64", "4 KiB, growing file"];
    println!("{:<22} {:>9} {:>9} {:>9} {:>12}", "one sync per write", "p50 us", "p90 us", "p99 us", "records/s");
    for (at, (name, times)) in names.iter().zip(&mut times).enumerate() {
        times.sort_unstable();
        let micros = |per_mille: usize| times[times.len() * per_mille / 1_000].as_secs_f64() * 1e6;
        let records = if at == 2 { 64.0 } else { 1.0 };
        let rate = records * times.len() as f64 / times.iter().sum::<Duration>().as_secs_f64();
        println!("{name:<22} {:>9.1} {:>9.1} {:>9.1} {rate:>12.0}", micros(500), micros(900), micros(990));
    }
    measure_cpu_cost(&directory.join("processor"))?;
    measure_recovery(&directory.join("reopened"))
}

/// A file that is written and synced block by block.
struct RawFile {
    file: File,
    at: u64,
    wraps: bool,
    block: Vec<u8>,
}

impl RawFile {
    fn new(path: &Path, preallocated: bool) -> std::io::Result<Self> {
        let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
        if preallocated {
            file.write_all(&vec![0; FILE_BYTES as usize])?;
            file.sync_all()?;
        }
        Ok(Self { file, at: 0, wraps: preallocated, block: vec![7; BLOCK_BYTES as usize] })
    }

    fn write(&mut self) -> std::io::Result<Duration> {
        let started = Instant::now();
        self.file.seek(SeekFrom::Start(self.at))?;
        self.file.write_all(&self.block)?;
        self.file.sync_data()?;
        self.at += BLOCK_BYTES;
        if self.wraps {
            self.at %= FILE_BYTES;
        }
        Ok(started.elapsed())
    }
}

/// A write-ahead log on real files.
struct FileLog {
    disk: FileDisk,
    log: Log,
}

impl FileLog {
    fn open(path: &Path) -> Outcome<Self> {
        let mut disk = FileDisk::open(path)?;
        let (log, _) = Log::open(&mut disk, Options::default(), LogPosition::ZERO, &mut |_| ())?;
        let mut file_log = Self { disk, log };
        // The first batch creates the segment.
        file_log.commit(1)?;
        Ok(file_log)
    }

    /// Times one batch, from the first append to the acknowledgement.
    fn commit(&mut self, records: usize) -> Outcome<Duration> {
        let value = Bytes::from_static(&[42; RECORD_BYTES]);
        let started = Instant::now();
        for _ in 0..records {
            self.log.append(0, std::slice::from_ref(&value));
        }
        let batch = self.log.seal().ok_or("a batch is in flight")?;
        let result = batch.write(&mut self.disk).and_then(|()| batch.sync(&mut self.disk));
        let Committed::Synced(_) = self.log.committed(batch.id(), result) else {
            return Err("the disk failed".into());
        };
        let time = started.elapsed();
        if let Some(prepare) = self.log.prepare() {
            let result = prepare.execute(&mut self.disk);
            let _ = self.log.prepared(result);
        }
        for segment in self.log.release(self.log.synced()) {
            quorate_node::storage::wal::Disk::delete(&mut self.disk, segment)?;
        }
        Ok(time)
    }
}

/// Measures the CPU cost of appending and sealing, without any I/O.
fn measure_cpu_cost(path: &Path) -> Outcome<()> {
    let mut log = FileLog::open(path)?.log;
    let value = Bytes::from_static(&[42; RECORD_BYTES]);
    let batches = 20_000;
    let started = Instant::now();
    for _ in 0..batches {
        for _ in 0..64 {
            log.append(0, std::slice::from_ref(&value));
        }
        let batch = log.seal().ok_or("a batch is in flight")?;
        let _ = log.committed(batch.id(), Ok(()));
    }
    let nanos = started.elapsed().as_nanos() / (64 * batches);
    println!("append and seal, batches of 64, no I/O: {nanos} ns per record");
    Ok(())
}

/// Writes a million records in large batches, and times their recovery.
fn measure_recovery(path: &Path) -> Outcome<()> {
    let mut file_log = FileLog::open(path)?;
    let value = Bytes::from_static(&[42; RECORD_BYTES]);
    for _ in 0..1_000 {
        for _ in 0..1_000 {
            file_log.log.append(0, std::slice::from_ref(&value));
        }
        let batch = file_log.log.seal().ok_or("a batch is in flight")?;
        let result = batch.write(&mut file_log.disk).and_then(|()| batch.sync(&mut file_log.disk));
        let _ = file_log.log.committed(batch.id(), result);
    }
    let log_bytes = file_log.log.bytes_held();
    let started = Instant::now();
    let mut count = 0_u64;
    let (_, recovered) = Log::open(&mut file_log.disk, Options::default(), LogPosition::ZERO, &mut |_| count += 1)?;
    let time = started.elapsed();
    assert_eq!((count, recovered.lost.len()), (recovered.last.0, 0));
    println!(
        "reopened: {count} records of {RECORD_BYTES} B, {} MiB of log, in {time:.1?} (page cache warm)",
        log_bytes >> 20
    );
    Ok(())
}
