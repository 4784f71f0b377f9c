//! Fault schedules generated from a seed.

/// Length of the fault phase, in ticks of 10 ms.
pub(super) const FAULT_TICKS: u64 = 800;

#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) seed: u64,
    pub(super) voters: u32,
    /// Messages lost per thousand.
    losses: u64,
    /// Maximum extra delay of a message in ticks, beyond the minimum of one.
    delay_max: u64,
    pub(super) troubles: Vec<Fault>,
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
    Cut {
        apart: u64,
        is_one_sided: bool,
    },
    Crash {
        voter: u32,
    },
}

/// Hashes the inputs to a deterministic pseudo-random number.
pub(super) fn draw(words: &[u64]) -> u64 {
    let mix = |sum: u64, word: &u64| {
        let mut z = (sum ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    };
    words.iter().fold(0, mix)
}

impl Schedule {
    pub(super) fn draw(seed: u64) -> Self {
        let mut drawn = 0;
        let mut below = |limit: u64| {
            drawn += 1;
            draw(&[seed, drawn]) % limit
        };
        let voters = if below(2) == 0 { 3 } else { 5 };
        let losses = [0, 20, 100, 300][below(4) as usize];
        let delay_max = [0, 2, 10, 30][below(4) as usize];
        let count = below(12);
        let troubles = (0..count).map(|_| {
            let from = below(FAULT_TICKS);
            let kind = match below(2) {
                0 => FaultKind::Cut { apart: below((1 << voters) - 2) + 1, is_one_sided: below(4) == 0 },
                _ => FaultKind::Crash { voter: below(u64::from(voters)) as u32 + 1 },
            };
            Fault { from, until: (from + 1 + below(250)).min(FAULT_TICKS), kind }
        });
        Self { seed, voters, losses, delay_max, troubles: troubles.collect() }
    }

    pub(super) fn has_crashes(&self) -> bool {
        self.troubles.iter().any(|trouble| matches!(trouble.kind, FaultKind::Crash { .. }))
    }

    fn at(&self, tick: u64) -> impl Iterator<Item = &FaultKind> {
        self.troubles
            .iter()
            .filter(move |trouble| (trouble.from..trouble.until).contains(&tick))
            .map(|trouble| &trouble.kind)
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
        let is_cut = |kind: &FaultKind| match kind {
            FaultKind::Cut { apart, is_one_sided } => {
                let is_apart = |voter: u32| apart >> (voter - 1) & 1 == 1;
                is_apart(from) != is_apart(to) && (is_apart(to) || !is_one_sided)
            }
            FaultKind::Crash { .. } => false,
        };
        let drawn = draw(&[self.seed, tick, u64::from(from), u64::from(to), number]);
        let is_lost = drawn % 1_000 < self.losses || self.at(tick).any(is_cut);
        (!is_lost).then(|| tick + 1 + (drawn >> 32) % (self.delay_max + 1))
    }
}
