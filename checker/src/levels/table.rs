//! The table of which consistency levels are defined for which data type, and how each is checked.
//!
//! A level without an entry for a data type is undefined for it. Levels apply to a whole history, so if its keys have
//! different types, only the levels common to all of them are defined.

use super::Level;
use crate::history::{History, KeyId, Kind, OperationId};
use crate::model::ModelKind;

/// The data type of a key, to the extent that it affects which levels apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    /// A register with read, write and compare-and-set.
    Register,
    /// A register that also supports append.
    Text,
    /// Multiple registers accessed by transactions. Only linearizability is defined here; for isolation levels see the
    /// transaction checker.
    Registers,
    /// A set without removals.
    GrowOnlySet,
    /// A set with removals.
    Set,
    /// A counter.
    Counter,
    /// A FIFO queue.
    Queue,
    /// A queue that delivers in any order.
    UnorderedQueue,
    /// A queue for which only eventual delivery is checked.
    TotalQueue,
    /// A lock.
    Mutex,
    /// A lock with fencing tokens.
    FencedLock,
    /// A workload with its own checker, such as `unique-ids` or `kafka`. No level is defined for it.
    Named,
}

/// The method used to check a level for a data type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckMethod {
    /// The per-key linearizability check: a total order that respects real time.
    RealTime,
    /// One total order of the whole history. Uses reads-from if every read identifies its writes, and otherwise a
    /// search.
    OneOrder,
    /// Like `OneOrder`, but for each key separately.
    OrderPerKey,
    /// Session order and the reads-from relation.
    ReadsFrom,
    /// Checks that every value read was written, and that the reads marked as final have converged.
    Origin,
    /// Like `Origin`, and also checks that final reads include every acknowledged write.
    FinalReads,
    /// Checks that every enqueued element was dequeued.
    TotalQueue,
}

use CheckMethod::{FinalReads, OneOrder, OrderPerKey, Origin, ReadsFrom, RealTime};

const CAUSAL: [(Level, CheckMethod); 6] = [
    (Level::CausalConvergence, ReadsFrom),
    (Level::Causal, ReadsFrom),
    (Level::ReadYourWrites, ReadsFrom),
    (Level::MonotonicReads, ReadsFrom),
    (Level::MonotonicWrites, ReadsFrom),
    (Level::WritesFollowReads, ReadsFrom),
];

const ORDERS: [(Level, CheckMethod); 3] =
    [(Level::Linearizable, RealTime), (Level::Sequential, OneOrder), (Level::PerKeySequential, OrderPerKey)];

const ONE_ORDER: [(Level, CheckMethod); 2] = [(Level::Linearizable, RealTime), (Level::Sequential, OneOrder)];

/// A level and the method that checks it.
type LevelEntry = (Level, CheckMethod);

/// The defined levels of each data type, as groups of entries.
const LEVEL_TABLE: [(Object, &[&[LevelEntry]]); 11] = [
    (Object::Register, &[&ORDERS, &CAUSAL, &[(Level::NoThinAir, Origin)]]),
    (Object::Text, &[&ORDERS, &CAUSAL, &[(Level::NoThinAir, Origin)]]),
    (Object::Registers, &[&[(Level::Linearizable, RealTime)]]),
    (Object::GrowOnlySet, &[&ORDERS, &CAUSAL, &[(Level::NoThinAir, FinalReads)]]),
    (Object::Set, &[&ORDERS, &[(Level::NoThinAir, FinalReads)]]),
    (Object::Counter, &[&ORDERS, &[(Level::NoThinAir, FinalReads)]]),
    (Object::Queue, &[&ONE_ORDER, &[(Level::NoThinAir, CheckMethod::TotalQueue)]]),
    (Object::UnorderedQueue, &[&ONE_ORDER, &[(Level::NoThinAir, CheckMethod::TotalQueue)]]),
    (Object::TotalQueue, &[&[(Level::NoThinAir, CheckMethod::TotalQueue)]]),
    (Object::Mutex, &[&ONE_ORDER]),
    (Object::FencedLock, &[&ONE_ORDER]),
];

impl Object {
    /// The data types that have weaker levels, in table order.
    pub const ALL: [Object; 10] = [
        Object::Register,
        Object::Text,
        Object::GrowOnlySet,
        Object::Set,
        Object::Counter,
        Object::Queue,
        Object::UnorderedQueue,
        Object::TotalQueue,
        Object::Mutex,
        Object::FencedLock,
    ];

    /// Returns the name used in output.
    pub fn name(self) -> &'static str {
        match self {
            Object::Register => "register",
            Object::Text => "text with append",
            Object::Registers => "multi-register",
            Object::GrowOnlySet => "grow-only set",
            Object::Set => "set with removals",
            Object::Counter => "counter",
            Object::Queue => "queue",
            Object::UnorderedQueue => "unordered queue",
            Object::TotalQueue => "total queue",
            Object::Mutex => "mutex",
            Object::FencedLock => "fenced lock",
            Object::Named => "workload with its own checker",
        }
    }

    /// Returns the data type of one key's operations under `model`.
    pub(crate) fn of(history: &History, ids: &[OperationId], model: ModelKind) -> Self {
        match model.resolved(history, ids) {
            ModelKind::Auto | ModelKind::Register => Object::Register,
            ModelKind::Kv => Object::Text,
            ModelKind::MultiRegister => Object::Registers,
            ModelKind::Set if ids.iter().any(|id| history.operation(*id).kind == Kind::Remove) => Object::Set,
            ModelKind::Set | ModelKind::SetFull | ModelKind::Broadcast => Object::GrowOnlySet,
            ModelKind::UniqueIds | ModelKind::Kafka => Object::Named,
            ModelKind::Counter => Object::Counter,
            ModelKind::Queue => Object::Queue,
            ModelKind::UnorderedQueue => Object::UnorderedQueue,
            ModelKind::TotalQueue => Object::TotalQueue,
            ModelKind::Mutex => Object::Mutex,
            ModelKind::FencedLock => Object::FencedLock,
        }
    }

    /// Returns the method that checks `level`, or `None` if the level is not defined for this type.
    pub fn check_method(self, level: Level) -> Option<CheckMethod> {
        let (_, entries) = LEVEL_TABLE.iter().find(|(object, _)| *object == self)?;
        entries.iter().flat_map(|list| list.iter()).find(|(other, _)| *other == level).map(|(_, method)| *method)
    }
}

/// Error for a level that is not defined for a history's data type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is not defined for this model ({}); {}", .level.name(), .object.name(), describe_defined(.defined))]
pub struct Undefined {
    /// The requested level.
    pub level: Level,
    /// The data type that lacks the level.
    pub object: Object,
    /// The levels that are defined for the history.
    pub defined: Vec<Level>,
}

fn describe_defined(defined: &[Level]) -> String {
    let names: Vec<&str> = defined.iter().map(|level| level.name()).collect();
    if names.is_empty() {
        "the history's keys have no level in common".to_string()
    } else {
        format!("supported levels: {}", names.join(", "))
    }
}

/// Returns the data type of each key.
pub(crate) fn objects(history: &History, model: ModelKind) -> Vec<Object> {
    let by_key = history.by_key();
    (0..by_key.keys() as u32).map(|key| Object::of(history, by_key.of(KeyId(key)), model)).collect()
}

/// Returns whether `level` is defined for all of `objects`.
pub(crate) fn is_defined(objects: &[Object], level: Level) -> bool {
    objects.iter().all(|object| object.check_method(level).is_some())
}

/// Returns an error if `level` is not defined for some key of the history.
pub fn defined(history: &History, model: ModelKind, level: Level) -> Result<(), Undefined> {
    let objects = objects(history, model);
    match objects.iter().find(|object| object.check_method(level).is_none()) {
        None => Ok(()),
        Some(object) => {
            let defined = Level::ALL.into_iter().filter(|level| is_defined(&objects, *level)).collect();
            Err(Undefined { level, object: *object, defined })
        }
    }
}
