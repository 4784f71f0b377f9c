//! Versions: the identity and order of writes.
//!
//! Every write event has a [`Dot`], a globally unique identifier, and a [`Version`], its position in the key's order.
//! Versions compare by HLC timestamp and then by dot, so the order is total and the same on every node. `lww` keyspaces
//! and the linearizable register use the same order and differ only in how the coordinator chooses a version.
//!
//! The states of replicas are only partially ordered: a [`Record`] is described by a [`Summary`], which may or may not
//! cover another.
//!
//! See Kulkarni et al., *Logical Physical Clocks* (OPODIS 2014), for the timestamp, and Preguica et al., *Dotted
//! Version Vectors* (2010), for the dot.

mod events;
mod expiry;
mod hlc;
mod record;
mod siblings;
mod summary;

pub use expiry::Expiry;
pub(crate) use hlc::HybridClock;
pub(crate) use hlc::check_drift;
pub use hlc::{ClockAhead, Hlc};
pub use record::{Content, Record, Values, VersionedValue, plain_value_version};
pub use siblings::{Put, PutResult, Sibling, Siblings};
pub(crate) use siblings::{put_version, take_version};
pub use summary::{CausalContext, NotAContext, Summary};

use crate::types::id::{Epoch, Incarnation, NodeId};
use core::fmt;
use core::str::FromStr;
use serde::{Deserialize, Serialize};

/// The creator of write events: one incarnation of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor {
    /// The member.
    pub node: NodeId,
    /// The member's incarnation.
    pub incarnation: Incarnation,
}

impl Actor {
    /// Returns the actor for one generation of this member's replica of a partition.
    ///
    /// A node that lost a replica and was given a new one no longer knows all the writes it made in the old one. It
    /// uses a different actor, so that its new records do not claim to cover those writes.
    #[must_use]
    pub(crate) fn for_generation(self, generation: Epoch) -> Self {
        // The bootstrap generation keeps the incarnation. Any odd multiplier spreads later generations over the space
        // of random incarnations.
        let spread = (generation.0 - 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self { incarnation: Incarnation(self.incarnation.0 ^ spread), ..self }
    }
}

/// The identifier of one write event. No two events of a key share a dot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The actor that created the event.
    pub actor: Actor,
    /// The actor's event number. Reserved durably in blocks, so that a restart never reuses one.
    pub sequence: u64,
}

/// The position of a write in its key's order. Also the *tag* of the linearizable register.
///
/// ```
/// use quorate_core::types::version::Version;
/// let version: Version = "17.n2.i9.4".parse().unwrap();
/// assert_eq!(version.to_string(), "17.n2.i9.4");
/// assert!(version > Version::ABSENT);
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The HLC timestamp of the write.
    pub hlc: Hlc,
    /// The write's unique identifier, which breaks ties.
    pub dot: Dot,
}

impl Version {
    /// The version a replica reports for a key it has never seen. Lower than the version of any write.
    pub const ABSENT: Self = Self {
        hlc: Hlc::ZERO,
        dot: Dot { actor: Actor { node: NodeId(0), incarnation: Incarnation(0) }, sequence: 0 },
    };

    /// Returns whether this is [`Self::ABSENT`].
    pub fn is_absent(&self) -> bool {
        *self == Self::ABSENT
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { hlc, dot: Dot { actor, sequence } } = self;
        write!(f, "{}.{}.{}.{sequence}", hlc.as_ticks(), actor.node, actor.incarnation)
    }
}

/// The error returned when a string is not in the `Display` format of [`Version`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAVersion;

impl fmt::Display for NotAVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a version: expected HLC.nNODE.iINCARNATION.SEQUENCE")
    }
}
impl core::error::Error for NotAVersion {}

impl FromStr for Version {
    type Err = NotAVersion;
    fn from_str(text: &str) -> Result<Self, NotAVersion> {
        let mut parts = text.split('.');
        let mut part = |prefix: &str| -> Result<u64, NotAVersion> {
            let digits = parts.next().and_then(|part| part.strip_prefix(prefix)).ok_or(NotAVersion)?;
            digits.parse().map_err(|_| NotAVersion)
        };
        let hlc = Hlc::from_ticks(part("")?).ok_or(NotAVersion)?;
        let node = NodeId(u32::try_from(part("n")?).map_err(|_| NotAVersion)?);
        let incarnation = Incarnation(part("i")?);
        let sequence = part("")?;
        if parts.next().is_some() {
            return Err(NotAVersion);
        }
        Ok(Self { hlc, dot: Dot { actor: Actor { node, incarnation }, sequence } })
    }
}
