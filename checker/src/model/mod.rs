//! Sequential models of objects, used by the linearizability search.
//!
//! A model numbers its states and the distinct operations of one history, and defines the transition of each operation
//! on each state. Working with numbers instead of values keeps the search engines small and makes state comparison an
//! integer comparison.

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

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{History, Kind, Operation, OperationId, Outcome, Time};
use crate::model::rules::{Rules, interval};

/// The kind of object that a key is checked as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ModelKind {
    /// Inferred from the operations on the key.
    #[default]
    Auto,
    /// A register with reads, writes, deletes and compare-and-sets.
    Register,
    /// A register that can also be appended to.
    Kv,
    /// Multiple registers that transactions read and write, treated as one object.
    MultiRegister,
    /// A set with adds and removes; a read returns all elements.
    Set,
    /// A counter with adds; a read returns the sum.
    Counter,
    /// A FIFO queue.
    Queue,
    /// A queue whose elements are each dequeued at most once, in any order.
    UnorderedQueue,
    /// A queue whose elements are all eventually dequeued, in any order and possibly more than once.
    TotalQueue,
    /// A lock that at most one client holds at a time.
    Mutex,
    /// A mutex whose acquires return increasing fencing tokens.
    FencedLock,
    /// A set that is checked by its final reads.
    SetFull,
    /// Like `SetFull`, for broadcast messages.
    Broadcast,
    /// An ID generator that must never issue the same ID twice.
    UniqueIds,
    /// Kafka-style logs: messages are sent to offsets and polled.
    Kafka,
}

impl ModelKind {
    /// Returns the name used on the command line and in output.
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

    /// Parses a model name. `cas` is an alias of `register`, and `fifo-queue` of `queue`.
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

    /// Returns whether the model supports this kind of operation. A key with an unsupported operation gets an unknown
    /// verdict.
    pub fn supports(self, kind: Kind) -> bool {
        let mutations = match self {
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
        kind == Kind::Read || mutations.contains(&kind)
    }

    /// Returns whether the model supports the operation, and its value has the type that the model needs.
    pub(crate) fn understands(self, operation: &Operation) -> bool {
        let value = &operation.value;
        let has_result = operation.outcome == Outcome::Ok && !matches!(value, Value::Absent | Value::Any);
        let has_right_type = match (self.sequential(), operation.kind) {
            (ModelKind::Counter, Kind::Add) if operation.outcome != Outcome::Fail => value.as_integer().is_some(),
            (ModelKind::Counter, Kind::Read) if has_result => value.as_integer().is_some(),
            (ModelKind::Set | ModelKind::Queue, Kind::Read) | (_, Kind::Drain) if has_result => value.items().is_some(),
            _ => true,
        };
        has_right_type && self.supports(operation.kind)
    }

    /// Returns whether the model is checked for one property of its workload, so that a pass does not mean linearizable.
    pub(crate) fn is_workload(self) -> bool {
        use ModelKind::{Broadcast, Kafka, SetFull, TotalQueue, UniqueIds};
        matches!(self, SetFull | Broadcast | TotalQueue | UniqueIds | Kafka)
    }

    /// Returns the model whose sequential specification describes the same object.
    pub(crate) fn sequential(self) -> Self {
        if matches!(self, ModelKind::SetFull | ModelKind::Broadcast) { ModelKind::Set } else { self }
    }

    /// Returns the concrete model for one key, inferring it for `Auto` and `Kv`. A text without appends is a register.
    pub(crate) fn resolved(self, history: &History, ids: &[OperationId]) -> Self {
        match self {
            ModelKind::Auto | ModelKind::Kv => ModelKind::infer(history, ids),
            requested => requested,
        }
    }

    /// Infers the model from the operations on one key.
    pub(crate) fn infer(history: &History, ids: &[OperationId]) -> Self {
        // Collect the kinds in a bit set without branching: the next kind is unpredictable, and branch mispredictions
        // would dominate the cost.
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
            let tokens = operations().any(|call| call.kind == Kind::Acquire && call.value.as_ordinal().is_some());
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
            // The key is only read, and the reads return collections, which a register does not start with.
            ModelKind::Set
        } else if history.contains_kind(Kind::Add)
            && !history.contains_kind(Kind::Write)
            && !history.contains_kind(Kind::Cas)
        {
            // The key is only read and other keys are counters, so it may be a counter that has not been incremented
            // yet.
            let number = operations().any(|call| call.kind == Kind::Read && call.value.as_integer().is_some());
            if number { ModelKind::Counter } else { ModelKind::Register }
        } else {
            ModelKind::Register
        }
    }
}

/// One operation, compiled for a model and the search engines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) id: OperationId,
    pub(crate) start: Time,
    pub(crate) end: Time,
    /// Whether it may never have taken effect.
    pub(crate) optional: bool,
    /// Whether it never changes the state. Such an operation can be linearized as soon as it is legal.
    pub(crate) pure: bool,
    /// Whether its result reveals something about the state.
    pub(crate) observes: bool,
    /// The operation's number in the model. Calls with equal numbers are interchangeable.
    pub(crate) op: u32,
}

/// A sequential object with numbered states and operations.
pub(crate) trait Model: Clone + Send {
    /// Returns the initial state.
    fn initial(&mut self) -> u32;

    /// Returns the state after `op`, or `None` if its result is impossible in `state`.
    fn step(&mut self, state: u32, op: u32) -> Option<u32>;

    /// Returns whether the operation overwrites the state, regardless of its previous value.
    fn overwrites(&self, _op: u32) -> bool {
        false
    }

    /// Returns whether every state-changing operation leaves a state that does not depend on the previous one.
    fn always_overwrites(&self) -> bool {
        false
    }

    /// Returns whether some operation changes one particular state and is illegal in all others.
    fn has_swaps(&self) -> bool {
        false
    }

    /// Returns whether no read is legal in this state until an operation overwrites it.
    fn is_unobservable(&self, _state: u32) -> bool {
        false
    }

    /// Returns the memory, in bytes, of the tables that grow during the search.
    fn bytes(&self) -> usize;
}

/// One of the concrete models.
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

    fn overwrites(&self, op: u32) -> bool {
        each!(self, model => model.overwrites(op))
    }

    fn always_overwrites(&self) -> bool {
        each!(self, model => model.always_overwrites())
    }

    fn has_swaps(&self) -> bool {
        each!(self, model => model.has_swaps())
    }

    fn is_unobservable(&self, state: u32) -> bool {
        each!(self, model => model.is_unobservable(state))
    }

    fn bytes(&self) -> usize {
        each!(self, model => model.bytes())
    }
}

/// Compiles the operations of one key into a model and its calls. The error is an operation that the model does not
/// support.
pub(crate) fn compile(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    kind: ModelKind,
) -> Result<(AnyModel, Vec<Call>), OperationId> {
    let kind = if kind == ModelKind::Auto { ModelKind::infer(history, ids) } else { kind };
    Ok(match kind {
        // These workloads have no sequential model, so a search cannot decide them.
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

/// Collects the calls of one key and numbers the distinct operations among them.
pub(crate) struct CallsBuilder<Op> {
    pub(crate) ops: Vec<Op>,
    op_numbers: FastMap<Op, u32>,
    calls: Vec<Call>,
}

impl<Op: Clone + Eq + std::hash::Hash> CallsBuilder<Op> {
    pub(crate) fn new() -> Self {
        CallsBuilder { ops: Vec::new(), op_numbers: FastMap::default(), calls: Vec::new() }
    }

    pub(crate) fn push(&mut self, history: &History, id: OperationId, op: Op, pure: bool) {
        let (start, end) = interval(history, id);
        let optional = history.operation(id).outcome == Outcome::Unknown;
        let op = *self.op_numbers.entry(op.clone()).or_insert_with(|| {
            self.ops.push(op);
            self.ops.len() as u32 - 1
        });
        // A read-only operation with an unknown outcome imposes no constraint.
        if !(optional && pure) {
            let observes = history.operation(id).kind.observes_state();
            self.calls.push(Call { id, start, end, optional, pure, observes, op });
        }
    }

    pub(crate) fn finish(self) -> (Vec<Op>, Vec<Call>) {
        (self.ops, self.calls)
    }
}

/// Interns states that are too large to be used as numbers directly.
#[derive(Clone, Debug)]
pub(crate) struct StateTable<S> {
    all: Vec<S>,
    by_state: FastMap<S, u32>,
    bytes: usize,
}

impl<S: Clone + Eq + std::hash::Hash> StateTable<S> {
    pub(crate) fn new() -> Self {
        StateTable { all: Vec::new(), by_state: FastMap::default(), bytes: 0 }
    }

    /// Returns the number of `state`, whose heap size is `bytes`, assigning one if it is new.
    pub(crate) fn intern(&mut self, state: S, bytes: usize) -> u32 {
        if let Some(number) = self.by_state.get(&state) {
            return *number;
        }
        let number = self.all.len() as u32;
        self.all.push(state.clone());
        self.by_state.insert(state, number);
        self.bytes += Self::state_cost_bytes(bytes);
        number
    }

    /// Estimates the memory of one state with the given heap size. The state is stored in both the list and the table.
    /// Each has spare capacity and exists twice while it grows, and each holds its own heap allocation.
    fn state_cost_bytes(heap_bytes: usize) -> usize {
        const ALLOCATION_BYTES: usize = 32;
        let heap_bytes = if heap_bytes > 0 { 2 * (heap_bytes + ALLOCATION_BYTES) } else { 0 };
        let entry = size_of::<S>() + size_of::<u64>();
        heap_bytes + 3 * size_of::<S>() + 3 * entry + entry / 2
    }

    pub(crate) fn get(&self, number: u32) -> &S {
        &self.all[number as usize]
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
