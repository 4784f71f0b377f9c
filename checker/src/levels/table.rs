//! Which level means something for which object, and how it is judged there.
//!
//! One table says all: what is no row of an object is not defined for it, whoever asks. Levels are asked of whole histories,
//! so of keys that are different objects those levels are defined that are for each of them.

use super::Level;
use crate::history::{History, KeyId, Kind, OperationId};
use crate::model::ModelKind;

/// What a key is, as far as levels differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    /// Written, read and swapped.
    Register,
    /// A register that is also appended to.
    Text,
    /// Several registers that transactions read and write. Of them only one order in real time is asked for; the levels of
    /// transactions are [`crate::txn`]'s.
    Registers,
    /// A set that nothing is removed from.
    GrowOnlySet,
    /// A set.
    Set,
    /// A counter.
    Counter,
    /// A queue, first in, first out.
    Queue,
    /// A queue in any order.
    UnorderedQueue,
    /// A queue of which only the end is judged.
    TotalQueue,
    /// A lock.
    Mutex,
    /// A lock with tokens.
    FencedLock,
    /// No object, but a question: no level is defined for it.
    Named,
}

/// How a level of an object is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    /// As every key was: one order that respects real time.
    RealTime,
    /// By reads-from, where each answer names the writes it came from; else by search, one order of the whole history.
    OneOrder,
    /// The same key by key.
    OrderPerKey,
    /// By session order and reads-from.
    ReadsFrom,
    /// Does every answer show what somebody wrote?
    Origin,
    /// The same, and do final reads show all that was acknowledged?
    FinalReads,
    /// Did everything that went in come out?
    TotalQueue,
}

use How::{FinalReads, OneOrder, OrderPerKey, Origin, ReadsFrom, RealTime};

const CAUSAL: [(Level, How); 6] = [
    (Level::CausalConvergence, ReadsFrom),
    (Level::Causal, ReadsFrom),
    (Level::ReadYourWrites, ReadsFrom),
    (Level::MonotonicReads, ReadsFrom),
    (Level::MonotonicWrites, ReadsFrom),
    (Level::WritesFollowReads, ReadsFrom),
];

const ORDERS: [(Level, How); 3] =
    [(Level::Linearizable, RealTime), (Level::Sequential, OneOrder), (Level::PerKeySequential, OrderPerKey)];

const ONE_ORDER: [(Level, How); 2] = [(Level::Linearizable, RealTime), (Level::Sequential, OneOrder)];

/// A level, and how it is judged there.
type Cell = (Level, How);

/// The cells that are defined, as lists that belong together.
const CELLS: [(Object, &[&[Cell]]); 11] = [
    (Object::Register, &[&ORDERS, &CAUSAL, &[(Level::NoThinAir, Origin)]]),
    (Object::Text, &[&ORDERS, &CAUSAL, &[(Level::NoThinAir, Origin)]]),
    (Object::Registers, &[&[(Level::Linearizable, RealTime)]]),
    (Object::GrowOnlySet, &[&ORDERS, &CAUSAL, &[(Level::NoThinAir, FinalReads)]]),
    (Object::Set, &[&ORDERS, &[(Level::NoThinAir, FinalReads)]]),
    (Object::Counter, &[&ORDERS, &[(Level::NoThinAir, FinalReads)]]),
    (Object::Queue, &[&ONE_ORDER, &[(Level::NoThinAir, How::TotalQueue)]]),
    (Object::UnorderedQueue, &[&ONE_ORDER, &[(Level::NoThinAir, How::TotalQueue)]]),
    (Object::TotalQueue, &[&[(Level::NoThinAir, How::TotalQueue)]]),
    (Object::Mutex, &[&ONE_ORDER]),
    (Object::FencedLock, &[&ONE_ORDER]),
];

impl Object {
    /// Those with levels of their own, in the order of the table.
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

    /// The name used in output.
    pub fn name(self) -> &'static str {
        match self {
            Object::Register => "register",
            Object::Text => "text with append",
            Object::Registers => "several registers as one",
            Object::GrowOnlySet => "grow-only set",
            Object::Set => "set with removals",
            Object::Counter => "counter",
            Object::Queue => "queue",
            Object::UnorderedQueue => "unordered queue",
            Object::TotalQueue => "total queue",
            Object::Mutex => "mutex",
            Object::FencedLock => "fenced lock",
            Object::Named => "a verdict with a name",
        }
    }

    /// What the calls on one key are, judged as this model.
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

    /// How this level is judged; `None` where it is not defined.
    pub fn how(self, level: Level) -> Option<How> {
        let (_, cells) = CELLS.iter().find(|(object, _)| *object == self)?;
        cells.iter().flat_map(|list| list.iter()).find(|(other, _)| *other == level).map(|(_, how)| *how)
    }
}

/// A level was asked for that is not defined for what a history is of.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is not defined for this model ({}); {}", .level.name(), .object.name(), named(.defined))]
pub struct Undefined {
    /// The level.
    pub level: Level,
    /// What has no such level.
    pub object: Object,
    /// The levels that this history has.
    pub defined: Vec<Level>,
}

fn named(defined: &[Level]) -> String {
    let names: Vec<&str> = defined.iter().map(|level| level.name()).collect();
    if names.is_empty() {
        "its keys have no level in common".to_string()
    } else {
        format!("defined are {}", names.join(", "))
    }
}

/// The objects of a history, key by key.
pub(crate) fn objects(history: &History, model: ModelKind) -> Vec<Object> {
    let by_key = history.by_key();
    (0..by_key.keys() as u32).map(|key| Object::of(history, by_key.of(KeyId(key)), model)).collect()
}

/// Is this level defined for all of these?
pub(crate) fn is_defined(objects: &[Object], level: Level) -> bool {
    objects.iter().all(|object| object.how(level).is_some())
}

/// Refuses a level that some key has not.
pub fn defined(history: &History, model: ModelKind, level: Level) -> Result<(), Undefined> {
    let objects = objects(history, model);
    match objects.iter().find(|object| object.how(level).is_none()) {
        None => Ok(()),
        Some(object) => {
            let defined = Level::ALL.into_iter().filter(|level| is_defined(&objects, *level)).collect();
            Err(Undefined { level, object: *object, defined })
        }
    }
}
