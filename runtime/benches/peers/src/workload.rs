//! The requests that each client sends.

pub const VALUE_BYTES: usize = 100;
pub const LARGE_VALUE_BYTES: usize = 1_000;
/// The skew of YCSB's Zipfian distribution.
const ZIPF_EXPONENT: f64 = 0.99;
/// A prime above any number of keys. Multiplying by it spreads the popular keys over the whole range.
const SCATTER: u64 = 4_294_967_291;
/// The number of keys that one client swaps in turn.
const OWN_KEYS: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Writes the keys in order.
    Fill,
    Put,
    Get,
    /// Compare-and-set on keys private to the client, so that the expected value always matches.
    Swap,
    /// Half reads and half writes, of keys with a Zipfian distribution.
    Zipfian,
}

/// A request for the key with a number. A value is a number too; see [`digits`].
pub enum Request {
    Put {
        key: u64,
        value: u64,
    },
    /// Must find the key's own number.
    Get {
        key: u64,
    },
    Swap {
        key: u64,
        old: u64,
        new: u64,
    },
}

/// Returns the requests of one client on `keys` shared keys. Only those of [`Kind::Fill`] end.
pub fn requests(kind: Kind, keys: u64, [client, clients]: [u64; 2]) -> impl Iterator<Item = Request> {
    let mut random = fastrand::Rng::new();
    (0..).map_while(move |sequence| {
        let (key, own) = (random.u64(..keys), keys + client * OWN_KEYS + sequence % OWN_KEYS);
        match kind {
            Kind::Fill => {
                Some(sequence * clients + client).filter(|key| *key < keys).map(|key| Request::Put { key, value: key })
            }
            Kind::Put => Some(Request::Put { key, value: key }),
            Kind::Get => Some(Request::Get { key }),
            Kind::Zipfian => {
                let key = zipfian_rank(random.f64(), keys) * SCATTER % keys;
                Some(if random.bool() { Request::Get { key } } else { Request::Put { key, value: key } })
            }
            // Overwrite any value left by an earlier round.
            Kind::Swap if sequence < OWN_KEYS => Some(Request::Put { key: own, value: sequence }),
            Kind::Swap => Some(Request::Swap { key: own, old: sequence - OWN_KEYS, new: sequence }),
        }
    })
}

/// Maps a uniform number below 1 to a rank below `keys`, with the continuous form of the distribution.
fn zipfian_rank(uniform: f64, keys: u64) -> u64 {
    let power = 1.0 - ZIPF_EXPONENT;
    (1.0 + uniform * ((keys as f64).powf(power) - 1.0)).powf(1.0 / power) as u64 - 1
}

/// Returns the incompressible value that stands for a number.
pub fn large_value(number: u64) -> [u8; LARGE_VALUE_BYTES] {
    let mut value = [0; LARGE_VALUE_BYTES];
    fastrand::Rng::with_seed(number).fill(&mut value);
    value
}

/// Returns a number in decimal, padded with zeros. `format!` pads one byte at a time.
pub fn digits<const N: usize>(mut number: u64) -> [u8; N] {
    let mut text = [b'0'; N];
    for digit in text.iter_mut().rev().take(10) {
        *digit += (number % 10) as u8;
        number /= 10;
    }
    text
}
