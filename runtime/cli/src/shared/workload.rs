//! Request generation for benchmarks and experiments: chooses the operation, the key and the value.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::str::FromStr;

use clap::ValueEnum;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rand_distr::{Distribution as _, Zipf};

/// The key distribution.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Distribution {
    Uniform,
    /// The probability of the k-th key is proportional to k to the power of minus this exponent.
    Zipf(f64),
}

impl FromStr for Distribution {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let zipf = || text.strip_prefix("zipf:")?.parse().ok().filter(|exponent| (0.0..=10.0).contains(exponent));
        match text {
            "uniform" => Ok(Distribution::Uniform),
            _ => zipf().map(Distribution::Zipf).ok_or_else(|| {
                format!("'{text}' is not a distribution; expected uniform, or zipf with an exponent such as zipf:1.1")
            }),
        }
    }
}

impl std::fmt::Display for Distribution {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Distribution::Uniform => f.write_str("uniform"),
            Distribution::Zipf(exponent) => write!(f, "zipf:{exponent}"),
        }
    }
}

/// The ratio of reads to writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mix {
    pub(crate) reads: u32,
    pub(crate) writes: u32,
}

impl FromStr for Mix {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once(':').and_then(|(reads, writes)| {
            let mix = Mix { reads: reads.parse().ok()?, writes: writes.parse().ok()? };
            (mix.reads.checked_add(mix.writes)? > 0).then_some(mix)
        });
        parsed.ok_or_else(|| format!("'{text}' is not a ratio of reads to writes, such as 90:10"))
    }
}

/// The core YCSB workloads (Cooper et al., *Benchmarking Cloud Serving Systems with YCSB*, SoCC 2010, table 2).
/// Workload `e` is missing because it needs range scans.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// 50% reads, 50% writes (session store)
    A,
    /// 95% reads (photo tagging)
    B,
    /// Reads only (user profile cache)
    C,
    /// 95% reads, mostly of recent keys; each write inserts a new key (status updates)
    D,
    /// 50% reads, 50% read-modify-writes (user database)
    F,
}

impl Workload {
    pub(crate) fn mix(self) -> Mix {
        let (reads, writes) = match self {
            Self::A => (50, 50),
            Self::B | Self::D => (95, 5),
            Self::C | Self::F => (100, 0),
        };
        Mix { reads, writes }
    }

    /// The skewed key distribution used in the paper.
    pub(crate) const DISTRIBUTION: Distribution = Distribution::Zipf(0.99);
}

/// The options that decide which requests are generated.
#[derive(Clone, Debug)]
pub(crate) struct RequestOptions {
    pub(crate) seed: u64,
    pub(crate) keys: u64,
    pub(crate) dist: Distribution,
    pub(crate) mix: Mix,
    pub(crate) ycsb: Option<Workload>,
    pub(crate) prefix: String,
    pub(crate) size: u64,
}

/// One generated request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    number: u64,
    pub(crate) key: String,
    /// The value to write; `None` for a read.
    pub(crate) value: Option<Vec<u8>>,
}

/// The contiguous range of keys that were preloaded or have since been inserted. All clients read from it.
#[derive(Debug)]
pub(crate) struct KeyRange {
    /// All keys below this number may be read.
    readable_end: Cell<u64>,
    /// The number of the next key to insert.
    next: Cell<u64>,
    /// Inserted keys that are not yet contiguous with the readable range.
    pending: RefCell<BTreeSet<u64>>,
}

impl KeyRange {
    pub(crate) fn new(keys: u64) -> Rc<Self> {
        Rc::new(Self { readable_end: Cell::new(keys), next: Cell::new(keys), pending: RefCell::default() })
    }

    /// Records that the write of a key has completed. A failed write counts too: reads may then miss that key, but the
    /// range keeps growing.
    fn record_write(&self, number: u64) {
        if number < self.readable_end.get() {
            return;
        }
        let mut pending = self.pending.borrow_mut();
        pending.insert(number);
        while pending.remove(&self.readable_end.get()) {
            self.readable_end.set(self.readable_end.get().saturating_add(1));
        }
    }
}

/// Generates one client's requests from its own random stream.
pub(crate) struct RequestGenerator {
    rng: ChaCha8Rng,
    zipf: Option<Zipf<f64>>,
    key_range: Rc<KeyRange>,
    mix: Mix,
    workload: Option<Workload>,
    prefix: String,
    client: u32,
    write_count: u64,
    size: usize,
    /// Keys awaiting the write of a read-modify-write. These are due in the current batch; `deferred_writes` holds
    /// those for the next.
    due_writes: Vec<u64>,
    deferred_writes: Vec<u64>,
}

impl RequestGenerator {
    pub(crate) fn new(options: &RequestOptions, client: u32, key_range: Rc<KeyRange>) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(options.seed);
        rng.set_stream(u64::from(client));
        let zipf = match options.dist {
            Distribution::Uniform => None,
            Distribution::Zipf(exponent) => {
                Some(Zipf::new(options.keys as f64, exponent).expect("the key count and the exponent were validated"))
            }
        };
        RequestGenerator {
            rng,
            zipf,
            key_range,
            mix: options.mix,
            workload: options.ycsb,
            prefix: options.prefix.clone(),
            client,
            write_count: 0,
            size: options.size as usize,
            due_writes: Vec::new(),
            deferred_writes: Vec::new(),
        }
    }

    /// Returns the write of a read-modify-write at once, for a client that waits for each reply.
    pub(crate) fn take_deferred_write(&mut self) -> Option<Request> {
        self.deferred_writes.pop().map(|number| self.write(number))
    }

    /// Starts a new batch. All earlier requests have been answered, so their deferred writes become due.
    pub(crate) fn begin_batch(&mut self) {
        self.due_writes.append(&mut self.deferred_writes);
    }

    pub(crate) fn next(&mut self) -> Request {
        if let Some(number) = self.due_writes.pop() {
            return self.write(number);
        }
        let is_read = self.rng.random_range(0..self.mix.reads + self.mix.writes) < self.mix.reads;
        let keys = self.key_range.readable_end.get();
        let chosen = match &self.zipf {
            None => self.rng.random_range(0..keys),
            Some(zipf) => zipf.sample(&mut self.rng) as u64 - 1,
        };
        match (self.workload, is_read) {
            (Some(Workload::D), true) => self.read(keys - 1 - chosen.min(keys - 1)),
            (Some(Workload::D), false) => {
                let new = self.key_range.next.get();
                self.key_range.next.set(new.saturating_add(1));
                self.write(new)
            }
            (Some(Workload::F), _) => {
                if self.rng.random_range(0..2) == 0 {
                    self.deferred_writes.push(chosen);
                }
                self.read(chosen)
            }
            (Some(Workload::A | Workload::B | Workload::C) | None, true) => self.read(chosen),
            (Some(Workload::A | Workload::B | Workload::C) | None, false) => self.write(chosen),
        }
    }

    /// Records that a request has completed, with any outcome.
    pub(crate) fn on_completed(&self, request: &Request) {
        if request.value.is_some() {
            self.key_range.record_write(request.number);
        }
    }

    fn read(&self, number: u64) -> Request {
        Request { number, key: key(&self.prefix, number), value: None }
    }

    fn write(&mut self, number: u64) -> Request {
        self.write_count += 1;
        let value = value(&name(self.client, self.write_count), self.size);
        Request { number, key: key(&self.prefix, number), value: Some(value) }
    }
}

/// Returns the key with the given number.
pub(crate) fn key(prefix: &str, number: u64) -> String {
    format!("{prefix}{number}")
}

/// Returns the unique name of a client's n-th write.
pub(crate) fn name(client: u32, number: u64) -> String {
    format!("c{client}.{number}")
}

/// Builds a value of `size` bytes that starts with `name`.
pub(crate) fn value(name: &str, size: usize) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.push(b' ');
    bytes.resize(size.max(bytes.len()), b'.');
    bytes
}

/// Extracts the name from a value built by [`value`] with this size. Returns `None` if any byte is wrong.
pub(crate) fn name_of(bytes: &[u8], size: usize) -> Option<&str> {
    let at = bytes.iter().position(|byte| *byte == b' ')?;
    let name = std::str::from_utf8(&bytes[..at]).ok()?;
    (value(name, size) == bytes).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distributions_and_mixes_parse() {
        for (text, expected) in [("uniform", Some(Distribution::Uniform)), ("zipf:1.1", Some(Distribution::Zipf(1.1)))]
        {
            assert_eq!(text.parse().ok(), expected);
        }
        for text in ["", "zipf", "zipf:", "zipf:-1", "zipf:nan", "pareto"] {
            assert!(text.parse::<Distribution>().is_err(), "{text}");
        }
        assert_eq!("90:10".parse(), Ok(Mix { reads: 90, writes: 10 }));
        for text in ["", "90", "0:0", "-1:2", "4294967295:1"] {
            assert!(text.parse::<Mix>().is_err(), "{text}");
        }
    }

    #[test]
    fn value_identifies_its_writer_and_reveals_corruption() {
        let bytes = value("c3.17", 64);
        assert_eq!(bytes.len(), 64);
        assert_eq!(name_of(&bytes, 64), Some("c3.17"));
        for at in 0..64 {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_ne!(name_of(&changed, 64), Some("c3.17"), "byte {at}");
        }
        assert_eq!(name_of(&bytes[..63], 64), None);
    }
    #[test]
    fn new_key_is_readable_once_all_earlier_keys_are_written() {
        let key_range = KeyRange::new(10);
        for (written, readable_end) in [(3, 10), (11, 10), (12, 10), (10, 13), (13, 14)] {
            key_range.record_write(written);
            assert_eq!(key_range.readable_end.get(), readable_end, "after {written}");
        }
    }
}
