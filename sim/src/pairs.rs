//! Pair counts: how often each kind of event happened while each activity was running on some node.
//!
//! Every coverage point can be reached although two features never meet. An empty cell of this table shows that.

use quorate_traces::{FaultKind, OpKind};
use serde::{Deserialize, Serialize};

/// Defines an enum with the list of its variants and their names in reports.
macro_rules! named {
    ($(#[$doc:meta])* $kind:ident { $($variant:ident $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $kind { $($variant,)* }

        impl $kind {
            pub(crate) const ALL: &'static [Self] = &[$(Self::$variant,)*];

            const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }
    };
}

named! {
    /// Work of a node that spans several steps.
    Activity {
        GcConfirm "gc confirmation",
        GcDrain "gc drain",
        GcFence "gc fence",
        GcPurge "gc purge",
        Stream "stream",
        ChainJoin "chain join",
        Handoff "hint replay",
        Move "move",
        Scan "scan",
        Upgrade "upgrade",
        KeyspaceChange "new keyspace",
    }
}

named! {
    /// The start of a fault, a change of role, or a request.
    PairEvent {
        Crash "crash",
        Pause "pause",
        NetworkFault "network fault",
        DiskFault "disk fault",
        DataLoss "data loss",
        ClockFault "clock fault",
        NewLeader "new leader",
        Restart "end of a restart",
        ReplicaChange "change of replicas",
        Get "get",
        Put "put",
        Delete "delete",
        Swap "compare-and-set",
        Expire "expire",
        Scan "scan page",
    }
}

/// The running activities of one process, as a bit mask.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Activities(pub(crate) u16);

impl Activities {
    pub(crate) fn set(&mut self, activity: Activity, is_running: bool) {
        self.0 = self.0 & !(1 << activity as u16) | u16::from(is_running) << activity as u16;
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Activity> {
        Activity::ALL.iter().copied().filter(move |activity| self.0 >> *activity as u16 & 1 == 1)
    }
}

/// The count of each pair, row by row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PairCounts(Vec<u64>);

impl Default for PairCounts {
    fn default() -> Self {
        Self(vec![0; Activity::ALL.len() * PairEvent::ALL.len()])
    }
}

impl PairCounts {
    pub(crate) fn record(&mut self, activity: Activity, event: PairEvent) {
        self.0[activity as usize * PairEvent::ALL.len() + event as usize] += 1;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(own, added)| *own += added);
    }

    /// Returns every pair's activity, event and count.
    pub(crate) fn cells(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> + '_ {
        let pairs = Activity::ALL.iter().flat_map(|activity| PairEvent::ALL.iter().map(move |event| (activity, event)));
        pairs.zip(&self.0).map(|((activity, event), count)| (activity.name(), event.name(), *count))
    }
}

impl From<OpKind> for PairEvent {
    fn from(kind: OpKind) -> Self {
        match kind {
            OpKind::Get => Self::Get,
            OpKind::Put => Self::Put,
            OpKind::Delete => Self::Delete,
            OpKind::Swap => Self::Swap,
            OpKind::Expire => Self::Expire,
        }
    }
}

impl From<FaultKind> for PairEvent {
    fn from(kind: FaultKind) -> Self {
        use FaultKind as K;
        match kind {
            _ if kind.can_lose_durable_data() => Self::DataLoss,
            K::Crash | K::PowerLoss | K::LeaderCrash => Self::Crash,
            K::Pause | K::Suspend | K::SlowNode => Self::Pause,
            K::SyncFails | K::WriteFails | K::DiskFull | K::SlowDisk | K::Lying | K::ReadFails | K::CreateFails => {
                Self::DiskFault
            }
            K::ClockStep | K::ClockFreeze | K::ClockDrift | K::ClockSkew => Self::ClockFault,
            _ => Self::NetworkFault,
        }
    }
}
