//! Deterministic randomness, split into independent streams: one per purpose, link, disk and client.
//!
//! Each stream is its own ChaCha8 generator, so removing a fault from a plan does not change the values of any other
//! stream. Without this, shrinking a failing run would turn it into an unrelated run.
//!
//! Sampling is implemented here, in integer arithmetic, and pinned by test vectors, so that recorded runs survive
//! changes in the random number libraries. Each message consumes exactly one word of its link's stream, whichever
//! faults are enabled, and [`SplitMix`] expands that word into as many values as are needed.

use quorate_traces::Latency;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

/// The purpose of a random stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The order of simultaneous events.
    TieBreaks = 1,
    /// One directed link.
    Link = 2,
    /// One node's disk and crashes.
    Disk = 3,
    /// Client latencies.
    Client = 4,
    /// A node's own RNG.
    Node = 5,
    /// Plan generation: the cluster topology.
    Shape = 6,
    /// Plan generation: client operations.
    Ops = 7,
    /// Plan generation: faults.
    Faults = 8,
    /// Plan generation: the configuration service.
    Service = 9,
    /// Plan generation: keys with siblings.
    Siblings = 10,
    /// Plan generation: hinted handoff.
    Hints = 11,
    /// Plan generation: TTLs.
    Ttl = 12,
    /// Plan generation: region-aware consistency levels.
    Regions = 13,
    /// Plan generation: reads that carry a session context.
    Sessions = 14,
    /// Plan generation: runs whose only fault is a network split.
    Split = 15,
    /// Plan generation: rare combinations of faults.
    CompoundFaults = 16,
    /// Plan generation: the scenario that a default seed is generated as.
    ScenarioMix = 17,
    /// Plan generation: large initial counters, and the readers of the final phase.
    LargeCounters = 18,
    /// Plan generation: chain-replicated keys.
    Chains = 19,
    /// Plan generation: the nodes' admission limits.
    Load = 20,
    /// Plan generation: members that fail one at a time.
    Gossip = 21,
    /// Plan generation: voters with divergent logs and terms.
    DivergentLogs = 22,
    /// The timeouts of each process, if the plan does not fix them.
    NodeSettings = 23,
    /// Operator steps.
    Operations = 24,
    /// Plan generation: cluster versions, scans, chain TTLs and GC.
    Features = 25,
    /// Plan generation: slow and failing reads.
    SlowReads = 26,
    /// Plan generation: triggers.
    Triggers = 27,
    /// Plan generation: runs with a single repair mechanism.
    SingleMechanism = 28,
    /// Plan generation: runs on realistic hardware.
    Realistic = 29,
    /// Plan generation: hung disks, the minimum of chains, and the outages at the end of a run.
    Outages = 32,
    /// Plan generation: repeated incidents.
    Incidents = 33,
    /// Plan generation: a steady load of deletes and TTLs.
    Churn = 34,
    /// Plan generation: the fixed limits that are lowered.
    Limits = 35,
}

/// An independent stream of random numbers.
///
/// The draws are not inlined: the generators make hundreds of them, and each would get its own copy of ChaCha.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Stream(ChaCha8Rng);

impl Stream {
    /// Creates the stream for `seed` and `purpose`. `index` distinguishes links, disks and clients.
    #[inline(never)]
    pub(crate) fn new(seed: u64, purpose: Purpose, index: u64) -> Self {
        let mut key = [0; 32];
        let mut mixer = SplitMix(seed);
        for (at, chunk) in key.as_chunks_mut::<8>().0.iter_mut().enumerate() {
            let word = if at == 3 { index } else { mixer.next_u64() };
            chunk.copy_from_slice(&word.to_le_bytes());
        }
        let mut rng = ChaCha8Rng::from_seed(key);
        rng.set_stream(purpose as u64);
        Self(rng)
    }

    /// Returns 64 random bits.
    #[inline(never)]
    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns 32 random bits.
    #[inline(never)]
    pub(crate) fn next_u32(&mut self) -> u32 {
        self.0.next_u32()
    }

    /// Returns a uniform number in `0..n`.
    ///
    /// # Panics
    /// If `n` is 0.
    #[inline(never)]
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        assert!(n > 0, "the upper bound must be positive");
        // Lemire 2019: multiply, and reject the few words that would bias the result.
        let threshold = n.wrapping_neg() % n;
        loop {
            let wide = u128::from(self.next_u64()) * u128::from(n);
            if wide as u64 >= threshold {
                return (wide >> 64) as u64;
            }
        }
    }

    /// Returns a uniform number in `min..=max`.
    pub(crate) fn between(&mut self, min: u64, max: u64) -> u64 {
        assert!(min <= max);
        min + self.below(max - min + 1)
    }

    /// Returns `true` with probability 1/`n`.
    pub(crate) fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// Returns a uniformly chosen element of `from`.
    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }

    /// Returns a number in `min..=max`, with each binary order of magnitude equally likely.
    pub(crate) fn log_uniform(&mut self, min: u64, max: u64) -> u64 {
        assert!(min >= 1 && min <= max);
        let (low, high) = (min.ilog2(), max.ilog2());
        let bits = self.between(u64::from(low), u64::from(high)) as u32;
        let (floor, ceiling) = (1u64 << bits, (1u64 << bits) * 2 - 1);
        self.between(floor.max(min), ceiling.min(max))
    }

    /// Shuffles `items` in place.
    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for at in (1..items.len()).rev() {
            items.swap(at, self.below(at as u64 + 1) as usize);
        }
    }

    /// Samples a delay from `latency`.
    pub(crate) fn latency(&mut self, latency: &Latency) -> u64 {
        SplitMix(self.next_u64()).latency(latency)
    }
}

/// A small generator seeded by one word (SplitMix64; Steele, Lea, Flood 2014).
#[derive(Clone, Copy, Debug)]
pub(crate) struct SplitMix(pub u64);

impl SplitMix {
    /// Returns 64 random bits.
    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let word = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }

    /// Returns a number in `0..n`. For the small `n` that simulations use, the bias is far below one in a billion.
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        assert!(n > 0, "the upper bound must be positive");
        ((u128::from(self.next_u64()) * u128::from(n)) >> 64) as u64
    }

    /// Returns `true` with a probability of `per_million` in a million.
    pub(crate) fn with_probability_ppm(&mut self, per_million: u32) -> bool {
        per_million > 0 && self.below(1_000_000) < u64::from(per_million)
    }

    /// Samples a delay from `latency`.
    pub(crate) fn latency(&mut self, latency: &Latency) -> u64 {
        match *latency {
            Latency::Uniform { min, max } => min + self.below(max.saturating_sub(min).saturating_add(1)),
            Latency::Exponential { min, mean } => min.saturating_add(self.exponential(mean)),
            Latency::HeavyTail { min, unit, max } => {
                let doublings = (self.next_u64().leading_zeros() / 2).min(24);
                let step = unit.saturating_mul(1 << doublings);
                min.saturating_add(step / 2 + self.below(step / 2 + 1)).min(max.max(min))
            }
        }
    }

    /// Computes `-ln(U) * mean` in integers. Leading zeros give the integer part of the binary logarithm; the fraction
    /// is interpolated.
    fn exponential(&mut self, mean: u64) -> u64 {
        const LN_2_BITS_16: u128 = 45_426;
        let word = self.next_u64() | 1;
        let zeros = word.leading_zeros();
        let fraction = (word << zeros << 1) >> 48;
        let halvings_bits_16 = (u128::from(zeros + 1) << 16) - u128::from(fraction);
        let delay = (u128::from(mean) * halvings_bits_16 * LN_2_BITS_16) >> 32;
        u64::try_from(delay).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Any change to these vectors invalidates every recorded seed.
    #[test]
    fn sampling_is_pinned() {
        let mut stream = Stream::new(7, Purpose::Link, 3);
        let words: Vec<u64> = (0..3).map(|_| stream.next_u64()).collect();
        let below: Vec<u64> = (0..5).map(|_| stream.below(10)).collect();
        let mut mixer = SplitMix(42);
        let latencies: Vec<u64> =
            (0..4).map(|_| mixer.latency(&Latency::Exponential { min: 100, mean: 1_000 })).collect();
        let tails: Vec<u64> =
            (0..4).map(|_| mixer.latency(&Latency::HeavyTail { min: 10, unit: 100, max: 10_000 })).collect();
        let found = format!("{words:x?} {below:?} {latencies:?} {tails:?}");
        assert_eq!(found, PINNED, "the generator's output has changed, which invalidates recorded seeds");
    }

    const PINNED: &str = "[3af7f1018c8a5a15, bcedd4044a9c2df9, e21908fe141df381] [6, 5, 5, 3, 7] \
                          [458, 1985, 1406, 1225] [384, 190, 91, 159]";

    #[test]
    fn exponential_delays_have_the_requested_mean() {
        let mut mixer = SplitMix(1);
        let sum: u64 = (0..100_000).map(|_| mixer.exponential(1_000)).sum();
        assert!((940..1_060).contains(&(sum / 100_000)), "{}", sum / 100_000);
    }

    #[test]
    fn heavy_tail_stays_in_bounds_and_produces_outliers() {
        let mut mixer = SplitMix(2);
        let latency = Latency::HeavyTail { min: 10, unit: 100, max: 50_000 };
        let delays: Vec<u64> = (0..100_000).map(|_| mixer.latency(&latency)).collect();
        assert!(delays.iter().all(|delay| (10..=50_000).contains(delay)));
        assert!(delays.iter().any(|&delay| delay > 20_000));
        assert!(delays.iter().filter(|&&delay| delay <= 110).count() > 50_000);
    }

    #[test]
    fn streams_are_independent() {
        let mut words: Vec<u64> = Vec::new();
        for purpose in [Purpose::TieBreaks, Purpose::Link, Purpose::Disk] {
            for index in 0..4 {
                words.push(Stream::new(1, purpose, index).next_u64());
            }
        }
        words.sort_unstable();
        words.dedup();
        assert_eq!(words.len(), 12);
    }
}
