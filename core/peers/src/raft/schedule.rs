//! Fault schedules generated from a seed.

/// Length of the fault phase, in ticks of 10 ms.
pub(super) const FAULT_TICKS: u64 = 800;

#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) seed: u64,
    pub(super) voters: u32,
    /// Messages lost per thousand.
    loss_per_mille: u64,
    /// Maximum extra delay of a message in ticks, beyond the minimum of one.
    delay_max: u64,
    pub(super) faults: Vec<Fault>,
}

/// A fault that is active for a range of ticks.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) from: u64,
    pub(super) until: u64,
    pub(super) kind: FaultKind,
}

#[derive(Debug)]
pub(super) enum FaultKind {
    /// A network partition. The voters in the `isolated` bitmask receive nothing from the others. Unless it is
    /// one-sided, the others receive nothing from them either.
    Partition {
        isolated: u64,
        is_one_sided: bool,
    },
    Crash {
        voter: u32,
    },
}

/// Hashes the inputs to a deterministic pseudo-random number.
pub(super) fn hash(inputs: &[u64]) -> u64 {
    let mix = |state: u64, input: &u64| {
        let mut z = (state ^ input).wrapping_add(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    };
    inputs.iter().fold(0, mix)
}

impl Schedule {
    pub(super) fn generate(seed: u64) -> Self {
        let mut counter = 0;
        let mut below = |limit: u64| {
            counter += 1;
            hash(&[seed, counter]) % limit
        };
        let voters = if below(2) == 0 { 3 } else { 5 };
        let loss_per_mille = [0, 20, 100, 300][below(4) as usize];
        let delay_max = [0, 2, 10, 30][below(4) as usize];
        let count = below(12);
        let faults = (0..count).map(|_| {
            let from = below(FAULT_TICKS);
            let kind = match below(2) {
                0 => FaultKind::Partition { isolated: below((1 << voters) - 2) + 1, is_one_sided: below(4) == 0 },
                _ => FaultKind::Crash { voter: below(u64::from(voters)) as u32 + 1 },
            };
            Fault { from, until: (from + 1 + below(250)).min(FAULT_TICKS), kind }
        });
        Self { seed, voters, loss_per_mille, delay_max, faults: faults.collect() }
    }

    pub(super) fn has_crashes(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.kind, FaultKind::Crash { .. }))
    }

    fn at(&self, tick: u64) -> impl Iterator<Item = &FaultKind> {
        self.faults.iter().filter(move |fault| (fault.from..fault.until).contains(&tick)).map(|fault| &fault.kind)
    }

    pub(super) fn is_up(&self, tick: u64, voter: u32) -> bool {
        !self.at(tick).any(|kind| matches!(kind, FaultKind::Crash { voter: down } if *down == voter))
    }

    /// Returns the arrival tick of a message sent at `tick`, or `None` if it is lost. `number` distinguishes messages
    /// in the same tick on the same link.
    pub(super) fn arrival(&self, tick: u64, from: u32, to: u32, number: u64) -> Option<u64> {
        if tick >= FAULT_TICKS {
            return Some(tick + 1);
        }
        let is_partitioned = |kind: &FaultKind| match kind {
            FaultKind::Partition { isolated, is_one_sided } => {
                let is_isolated = |voter: u32| isolated >> (voter - 1) & 1 == 1;
                is_isolated(from) != is_isolated(to) && (is_isolated(to) || !is_one_sided)
            }
            FaultKind::Crash { .. } => false,
        };
        let random = hash(&[self.seed, tick, u64::from(from), u64::from(to), number]);
        let is_lost = random % 1_000 < self.loss_per_mille || self.at(tick).any(is_partitioned);
        (!is_lost).then(|| tick + 1 + (random >> 32) % (self.delay_max + 1))
    }
}
