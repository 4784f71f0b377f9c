//! The level of a forwarded write, as a replica count. No keyspace has as many replicas as a symbolic level.

use crate::cluster::ForwardedLevel;
use crate::types::keyspace::Need;

const FORWARDED_DEFAULT: u8 = 16;
const FORWARDED_MAJORITY: u8 = 17;
const FORWARDED_ALL: u8 = 18;

impl From<Need> for ForwardedLevel {
    fn from(need: Need) -> Self {
        match need {
            Need::Replicas(FORWARDED_DEFAULT) => Self::Default,
            Need::Replicas(FORWARDED_MAJORITY) => Self::Majority,
            Need::Replicas(FORWARDED_ALL) => Self::All,
            Need::Replicas(_) | Need::Regional(_) => Self::Fixed(need),
        }
    }
}

impl From<ForwardedLevel> for Need {
    fn from(level: ForwardedLevel) -> Self {
        match level {
            ForwardedLevel::Fixed(need) => need,
            ForwardedLevel::Default => Self::Replicas(FORWARDED_DEFAULT),
            ForwardedLevel::Majority => Self::Replicas(FORWARDED_MAJORITY),
            ForwardedLevel::All => Self::Replicas(FORWARDED_ALL),
        }
    }
}
