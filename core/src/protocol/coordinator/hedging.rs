//! How long reads take here: who is slower than 19 of 20 is not waited for.
//!
//! A shop assistant who knows how long a customer usually waits, and sends a second boy when the first one dawdles. Of the
//! homes of a key one alone shows its value; should it be late, another one is asked for it, which costs as much again. So that is
//! done for every twentieth read at most: the estimate rises with each that takes longer, and falls a nineteenth as much with each
//! other.
//!
//! State: that one number.
//!
//! Source: Dean, Barroso, *The Tail at Scale* (CACM 2013), "hedged requests"; Ma, Muthukrishnan, Sandler, *Frugal Streaming
//! for Estimating Quantiles* (2013), whose steps here follow the size of the estimate.

use crate::types::time::Duration;
use serde::{Deserialize, Serialize};

/// The estimate falls by this part of itself at a time.
const PART: u64 = 320;

/// What reads are taken to need while none has ended: a part of the longest time. A node that has just started learns soon if that
/// is too short; until it had learned that it is too long, a slow home held up each read for the whole of it.
const AT_FIRST: u64 = 8;

/// No read is called slow before this, in microseconds: no message is faster than a few of them.
const LEAST: u64 = 1_000;

/// See the module's page.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pace(Option<u64>);

impl Pace {
    /// How long 19 of 20 reads take, and no longer than `most`.
    pub(super) fn usual(self, most: Duration) -> Duration {
        let micros = self.0.unwrap_or_else(|| (most.as_micros() / AT_FIRST).max(LEAST));
        Duration::from_micros(micros).min(most)
    }

    /// A read took so long, of which `most` is all that matters.
    pub(super) fn took(&mut self, span: Duration, most: Duration) {
        let usual = self.usual(most).as_micros();
        let step = usual / PART + 1;
        let next = if span.as_micros() >= usual { usual + 19 * step } else { usual - step };
        self.0 = Some(next.max(LEAST));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_twentieth_read_is_slower_than_the_estimate() {
        let most = Duration::from_millis(250);
        let mut pace = Pace::default();
        assert_eq!(pace.usual(most), Duration::from_micros(31_250));
        let mut slower = 0;
        // From 2 to 102 ms, each as often as any other.
        for number in 0..40_000u64 {
            let span = Duration::from_micros(2_000 + number.wrapping_mul(7_919) % 100_000);
            slower += u64::from(number >= 20_000 && span >= pace.usual(most));
            pace.took(span, most);
        }
        assert!((800..1_200).contains(&slower), "{slower} of 20,000");
        let usual = pace.usual(most).as_micros();
        assert!((85_000..110_000).contains(&usual), "{usual}");
    }
}
