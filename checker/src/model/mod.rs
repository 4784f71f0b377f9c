//! Models: what an object answers, for the search.
//!
//! A model numbers its states and the distinct calls of one history, and says what a call does to a state. Numbers
//! instead of values keep the engines small and make equal states equal words.

pub(crate) mod bag;
pub(crate) mod counter;
pub(crate) mod kv;
pub(crate) mod lock;
pub(crate) mod queue;
pub(crate) mod read_groups;
pub(crate) mod register;
pub(crate) mod registers;
pub(crate) mod rules;
pub(crate) mod set;
pub(crate) mod writers;

use crate::history::value::FastMap;
use crate::history::{History, Kind, OperationId, Outcome, Time};
use crate::model::rules::{Rules, interval};

/// Which object a key is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ModelKind {
    /// Whatever the calls on the key suggest.
    #[default]
    Auto,
    /// Reads, writes, deletes and compare-and-sets.
    Register,
    /// A register that can also be appended to.
    Kv,
    /// Several registers that transactions read and write, as one object.
    MultiRegister,
    /// Elements are added and removed; a read returns all of them.
    Set,
    /// Numbers are added; a read returns the sum.
    Counter,
    /// First in, first out.
    Queue,
    /// What was put in comes out once, in any order.
    UnorderedQueue,
    /// What was put in comes out in the end, in any order and perhaps twice.
    TotalQueue,
    /// One client at a time holds it.
    Mutex,
    /// A mutex that answers with tokens which grow.
    FencedLock,
    /// A set, judged by what its last reads show.
    SetFull,
    /// The same, of messages that were broadcast.
    Broadcast,
    /// Ids, none of which may be given out twice.
    UniqueIds,
    /// Logs: messages at offsets, sent and polled.
    Kafka,
}

impl ModelKind {
    /// The name used on the command line and in output.
    pub fn name(self) -> &'static str {
        match self {
            ModelKind::Auto => "auto",
            ModelKind::Register => "register",
            ModelKind::Kv => "kv",
            ModelKind::MultiRegister => "multi-register",
            ModelKind::Set => "set",
            ModelKind::Counter => "counter",
            ModelKind::Queue => "queue",
            ModelKind::UnorderedQueue => "unordered-queue",
            ModelKind::TotalQueue => "total-queue",
            ModelKind::Mutex => "mutex",
            ModelKind::FencedLock => "fenced-lock",
            ModelKind::SetFull => "set-full",
            ModelKind::Broadcast => "broadcast",
            ModelKind::UniqueIds => "unique-ids",
            ModelKind::Kafka => "kafka",
        }
    }

    /// The model of that name; `cas` is a register.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "auto" => ModelKind::Auto,
            "register" | "cas" => ModelKind::Register,
            "kv" => ModelKind::Kv,
            "multi-register" => ModelKind::MultiRegister,
            "set" => ModelKind::Set,
            "counter" => ModelKind::Counter,
            "queue" | "fifo-queue" => ModelKind::Queue,
            "unordered-queue" => ModelKind::UnorderedQueue,
            "total-queue" => ModelKind::TotalQueue,
            "mutex" => ModelKind::Mutex,
            "fenced-lock" => ModelKind::FencedLock,
            "set-full" => ModelKind::SetFull,
            "broadcast" => ModelKind::Broadcast,
            "unique-ids" => ModelKind::UniqueIds,
            "kafka" => ModelKind::Kafka,
            _ => return None,
        })
    }

    /// Does the object have such a call? No verdict is given on a key with a call that its model does not know.
    pub fn knows(self, kind: Kind) -> bool {
        let only = match self {
            ModelKind::Auto => return true,
            ModelKind::Register => &[Kind::Write, Kind::Cas][..],
            ModelKind::Kv => &[Kind::Write, Kind::Cas, Kind::Append],
            ModelKind::MultiRegister => return kind == Kind::Txn,
            ModelKind::Set => &[Kind::Add, Kind::Remove],
            ModelKind::Counter => &[Kind::Add],
            ModelKind::Queue => &[Kind::Enqueue, Kind::Dequeue, Kind::Drain],
            ModelKind::UnorderedQueue | ModelKind::TotalQueue => {
                return matches!(kind, Kind::Enqueue | Kind::Dequeue | Kind::Drain);
            }
            ModelKind::Mutex | ModelKind::FencedLock => return matches!(kind, Kind::Acquire | Kind::Release),
            ModelKind::SetFull | ModelKind::Broadcast => &[Kind::Add],
            ModelKind::UniqueIds => &[Kind::Generate],
            ModelKind::Kafka => &[Kind::Send, Kind::Poll],
        };
        kind == Kind::Read || only.contains(&kind)
    }

    /// The model that the calls of one key are judged as. A text that nobody appends to is a register.
    pub(crate) fn resolved(self, history: &History, ids: &[OperationId]) -> Self {
        match self {
            ModelKind::Auto | ModelKind::Kv => ModelKind::suggested(history, ids),
            asked => asked,
        }
    }

    /// What the calls on one key suggest.
    pub(crate) fn suggested(history: &History, ids: &[OperationId]) -> Self {
        // One bit a kind: which kind comes next cannot be foreseen, and a wrong guess costs more than all the rest.
        let operations = || ids.iter().map(|id| history.operation(*id));
        let kinds = operations().fold(0, |kinds, operation| kinds | operation.kind.bit());
        let any = |wanted: &[Kind]| wanted.iter().any(|kind| kinds & kind.bit() != 0);
        let numbers = || operations().all(|call| call.kind != Kind::Add || call.value.as_integer().is_some());
        let lists = || operations().any(|call| call.kind == Kind::Read && call.value.items().is_some());
        if any(&[Kind::Txn]) {
            ModelKind::MultiRegister
        } else if any(&[Kind::Append]) {
            ModelKind::Kv
        } else if any(&[Kind::Acquire, Kind::Release]) {
            let tokens = operations().any(|call| call.kind == Kind::Acquire && call.value.as_integer().is_some());
            if tokens { ModelKind::FencedLock } else { ModelKind::Mutex }
        } else if any(&[Kind::Drain]) {
            ModelKind::TotalQueue
        } else if any(&[Kind::Generate]) {
            ModelKind::UniqueIds
        } else if any(&[Kind::Send, Kind::Poll]) {
            ModelKind::Kafka
        } else if any(&[Kind::Enqueue, Kind::Dequeue]) {
            ModelKind::Queue
        } else if any(&[Kind::Remove]) || any(&[Kind::Add]) && (lists() || !numbers()) {
            ModelKind::Set
        } else if any(&[Kind::Add]) {
            ModelKind::Counter
        } else if any(&[Kind::Write, Kind::Cas]) {
            ModelKind::Register
        } else if lists() {
            // Only read, and what was read is no value that a register begins with.
            ModelKind::Set
        } else if history.calls(Kind::Add) && !history.calls(Kind::Write) && !history.calls(Kind::Cas) {
            // Only read, beside keys that are counted up: it may be a counter that nobody has counted up yet.
            let number = operations().any(|call| call.kind == Kind::Read && call.value.as_integer().is_some());
            if number { ModelKind::Counter } else { ModelKind::Register }
        } else {
            ModelKind::Register
        }
    }
}

/// One operation as a model and the engines see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) id: OperationId,
    pub(crate) start: Time,
    pub(crate) end: Time,
    /// It may never have happened.
    pub(crate) optional: bool,
    /// It never changes the state, so where it is legal it can be taken at once.
    pub(crate) pure: bool,
    /// Its answer tells something about the state.
    pub(crate) observes: bool,
    /// The number under which the model knows it. Calls with equal numbers are interchangeable.
    pub(crate) op: u32,
}

/// An object with numbered states.
pub(crate) trait Model: Clone + Send {
    /// The state before the first call.
    fn initial(&mut self) -> u32;

    /// The state after a call, or `None` if the object would have answered otherwise.
    fn step(&mut self, state: u32, op: u32) -> Option<u32>;

    /// Does this call hide all that was before?
    fn hides(&self, _op: u32) -> bool {
        false
    }

    /// Does every call that changes the state, whatever that was, hide all that was before?
    fn always_hides(&self) -> bool {
        false
    }

    /// Are there calls that change one state only, and are illegal in all others?
    fn swaps(&self) -> bool {
        false
    }

    /// Is no answer legal any more until some call hides this state?
    fn is_lost(&self, _state: u32) -> bool {
        false
    }

    /// Bytes held by tables that grow during the search.
    fn bytes(&self) -> usize;
}

/// Any of the models.
#[derive(Clone, Debug)]
pub(crate) enum AnyModel {
    Register(register::Register),
    Registers(registers::Registers),
    Kv(kv::Kv),
    Set(set::Set),
    Counter(counter::Counter),
    Queue(queue::Queue),
    Bag(bag::Bag),
    Lock(lock::Lock),
}

macro_rules! each {
    ($self:expr, $model:ident => $call:expr) => {
        match $self {
            AnyModel::Register($model) => $call,
            AnyModel::Registers($model) => $call,
            AnyModel::Kv($model) => $call,
            AnyModel::Set($model) => $call,
            AnyModel::Counter($model) => $call,
            AnyModel::Queue($model) => $call,
            AnyModel::Bag($model) => $call,
            AnyModel::Lock($model) => $call,
        }
    };
}

impl Model for AnyModel {
    fn initial(&mut self) -> u32 {
        each!(self, model => model.initial())
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        each!(self, model => model.step(state, op))
    }

    fn hides(&self, op: u32) -> bool {
        each!(self, model => model.hides(op))
    }

    fn always_hides(&self) -> bool {
        each!(self, model => model.always_hides())
    }

    fn swaps(&self) -> bool {
        each!(self, model => model.swaps())
    }

    fn is_lost(&self, state: u32) -> bool {
        each!(self, model => model.is_lost(state))
    }

    fn bytes(&self) -> usize {
        each!(self, model => model.bytes())
    }
}

/// The model and the calls of one key.
pub(crate) fn compile(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    kind: ModelKind,
) -> Result<(AnyModel, Vec<Call>), OperationId> {
    let kind = if kind == ModelKind::Auto { ModelKind::suggested(history, ids) } else { kind };
    Ok(match kind {
        // No search decides those that are no object.
        ModelKind::SetFull | ModelKind::Broadcast | ModelKind::UniqueIds | ModelKind::Kafka => {
            return Err(ids.first().copied().unwrap_or_default());
        }
        ModelKind::Auto | ModelKind::Register => {
            let (model, calls) = register::compile(history, ids, rules)?;
            (AnyModel::Register(model), calls)
        }
        ModelKind::MultiRegister => {
            let (model, calls) = registers::compile(history, ids, rules)?;
            (AnyModel::Registers(model), calls)
        }
        ModelKind::Kv => {
            let (model, calls) = kv::compile(history, ids, rules)?;
            (AnyModel::Kv(model), calls)
        }
        ModelKind::Set => {
            let (model, calls) = set::compile(history, ids, rules)?;
            (AnyModel::Set(model), calls)
        }
        ModelKind::Counter => {
            let (model, calls) = counter::compile(history, ids, rules)?;
            (AnyModel::Counter(model), calls)
        }
        ModelKind::Queue => {
            let (model, calls) = queue::compile(history, ids, rules)?;
            (AnyModel::Queue(model), calls)
        }
        ModelKind::UnorderedQueue | ModelKind::TotalQueue => {
            let (model, calls) = bag::compile(history, ids, rules)?;
            (AnyModel::Bag(model), calls)
        }
        ModelKind::Mutex | ModelKind::FencedLock => {
            let (model, calls) = lock::compile(history, ids, kind == ModelKind::FencedLock)?;
            (AnyModel::Lock(model), calls)
        }
    })
}

/// Numbers distinct calls and lists the operations that make them.
pub(crate) struct Calls<Op> {
    pub(crate) ops: Vec<Op>,
    known: FastMap<Op, u32>,
    calls: Vec<Call>,
}

impl<Op: Clone + Eq + std::hash::Hash> Calls<Op> {
    pub(crate) fn new() -> Self {
        Calls { ops: Vec::new(), known: FastMap::default(), calls: Vec::new() }
    }

    pub(crate) fn push(&mut self, history: &History, id: OperationId, op: Op, pure: bool) {
        let (start, end) = interval(history, id);
        let optional = history.operation(id).outcome == Outcome::Unknown;
        let op = *self.known.entry(op.clone()).or_insert_with(|| {
            self.ops.push(op);
            self.ops.len() as u32 - 1
        });
        // A call that changes nothing and that nobody knows to have happened constrains nothing.
        if !(optional && pure) {
            let observes = history.operation(id).kind.observes();
            self.calls.push(Call { id, start, end, optional, pure, observes, op });
        }
    }

    pub(crate) fn finish(self) -> (Vec<Op>, Vec<Call>) {
        (self.ops, self.calls)
    }
}

/// Numbers states that are too large to be numbers themselves.
#[derive(Clone, Debug)]
pub(crate) struct States<S> {
    all: Vec<S>,
    by_state: FastMap<S, u32>,
    bytes: usize,
}

impl<S: Clone + Eq + std::hash::Hash> States<S> {
    pub(crate) fn new() -> Self {
        States { all: Vec::new(), by_state: FastMap::default(), bytes: 0 }
    }

    /// The number of a state that takes this many bytes.
    pub(crate) fn number(&mut self, state: S, bytes: usize) -> u32 {
        if let Some(number) = self.by_state.get(&state) {
            return *number;
        }
        let number = self.all.len() as u32;
        self.all.push(state.clone());
        self.by_state.insert(state, number);
        self.bytes += Self::bytes_of_one(bytes);
        number
    }

    /// What a state costs that has so many bytes behind its pointers: it lies in the list and in the table, each of which has
    /// room to grow and is there twice while it does, and what lies behind is an allocation of its own in both.
    fn bytes_of_one(behind: usize) -> usize {
        const ALLOCATION_BYTES: usize = 32;
        let behind = if behind > 0 { 2 * (behind + ALLOCATION_BYTES) } else { 0 };
        let entry = size_of::<S>() + size_of::<u64>();
        behind + 3 * size_of::<S>() + 3 * entry + entry / 2
    }

    pub(crate) fn get(&self, number: u32) -> &S {
        &self.all[number as usize]
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
