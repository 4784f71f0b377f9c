//! Certificate verification: confirms a verdict without trusting the algorithm that produced it.
//!
//! An `ok` verdict carries a witness, an order of the operations that explains every result. A `violation` carries a
//! counterexample, a small set of operations that cannot be ordered. The verifiers are independent of the checking
//! algorithms and deliberately short: they replay the witness on a sequential model, or try every order of the
//! counterexample.
//!
//! A witness is valid if it contains every operation that constrains the key exactly once (operations with an unknown
//! outcome may be omitted), no operation comes after one that started after it ended, and every result matches the
//! sequential model. Verifying a witness is linear in the number of operations on the key.

mod bag;
mod closure;
mod counter;
mod divergence;
mod final_state;
mod lock;
mod named;
mod orders;
mod record;
mod refute;
mod sessions;
mod total;

use bag::Bag;
pub(crate) use record::{HistoryVerifier, RequiredWrites};
pub(crate) use sessions::verify_sessions;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use crate::Value;
use crate::history::{ClientId, History, Kind, MicroOpKind, OperationId, Outcome, Time, parse_micro_op};
use crate::model::ModelKind;
use crate::model::read_groups::NONE;
use crate::model::rules::{Identity, Role, Rules, interval, role};
use crate::report::Anomaly;
pub(crate) use counter::{CounterBounds, NUMBER_MAX, gcd};

/// The reason a certificate is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The order contains an operation of another key, or contains an operation twice.
    #[error("operation {0} does not belong to this key, or appears twice in the order")]
    Foreign(OperationId),
    /// The order omits an operation that took effect.
    #[error("operation {0} took effect but is missing from the order")]
    Missing(OperationId),
    /// The order violates real time: it puts an operation after one that started after it ended.
    #[error("operation {0} is ordered after an operation that started after it ended")]
    AgainstTime(OperationId),
    /// The sequential model returns a different result at that position.
    #[error("the result of operation {0} is impossible at its position in the order")]
    Illegal(OperationId),
    /// The operations of a counterexample have a valid order.
    #[error("the operations of the counterexample can be ordered")]
    Orderable,
    /// A counterexample omits a write of a value that its operations observed.
    #[error("operation {0} wrote a value that the counterexample observes, but is not part of the counterexample")]
    WriterMissing(OperationId),
    /// The operations of a counterexample do not exhibit the claimed anomaly in the recorded history.
    #[error("the recorded history does not show the anomaly '{0}'")]
    NotRecorded(&'static str),
    /// A counterexample is too large to try every order.
    #[error("a counterexample of {0} operations is too large to verify exhaustively")]
    TooLarge(usize),
}

/// The verifier for one key. It replays operations on the key's sequential model.
pub(crate) struct KeyVerifier<'a> {
    history: &'a History,
    ids: &'a [OperationId],
    rules: &'a Rules,
    model: ModelKind,
    writer_of: HashMap<&'a Value, OperationId>,
    identity: Identity,
    /// The elements that a counterexample is restricted to. Empty means all elements.
    restricted_to: HashSet<&'a Value>,
}

/// The state of the sequential model.
#[derive(Clone, PartialEq, Eq, Hash)]
enum State<'a> {
    /// The current value and the operation that wrote it.
    Register(&'a Value, OperationId),
    /// The values of the registers that have been written.
    Registers(BTreeMap<&'a Value, &'a Value>),
    Text(Option<Vec<u8>>),
    Set(BTreeSet<&'a Value>),
    Sum(i128),
    Queue(VecDeque<&'a Value>),
    Bag(Bag<'a>),
    /// The lock holder and the last fencing token.
    Lock(Option<ClientId>, Option<i128>),
}

impl State<'_> {
    /// Returns the approximate heap size of the state in bytes.
    fn bytes(&self) -> usize {
        match self {
            State::Register(..) | State::Text(None) | State::Sum(_) | State::Lock(..) => 0,
            State::Text(Some(text)) => text.len(),
            State::Registers(held) => held.len() * size_of::<[&Value; 2]>(),
            State::Set(items) => items.len() * size_of::<&Value>(),
            State::Queue(items) => items.len() * size_of::<&Value>(),
            State::Bag(bag) => bag.bytes(),
        }
    }
}

impl<'a> KeyVerifier<'a> {
    pub(crate) fn new(
        history: &'a History,
        ids: &'a [OperationId],
        rules: &'a Rules,
        model: ModelKind,
        identity: Identity,
    ) -> Self {
        let mut writer_of = HashMap::new();
        if identity == Identity::Version {
            for id in ids {
                if let (Role::Write(_) | Role::Swap(..), Some(version)) =
                    (role(history, *id, rules), history.operation(*id).version())
                {
                    writer_of.insert(version, *id);
                }
            }
        }
        KeyVerifier { history, ids, rules, model, writer_of, identity, restricted_to: HashSet::new() }
    }

    /// Restricts the verifier to `elements`. This is sound because a set behaves as one independent object per element,
    /// and a queue with some elements removed is still a queue: a valid order of the whole gives a valid order of every
    /// projection.
    pub(crate) fn restricted_to(mut self, elements: &'a [Value]) -> Self {
        let by_element =
            !matches!(self.model, ModelKind::Auto | ModelKind::Register | ModelKind::Kv | ModelKind::Counter);
        if by_element {
            self.restricted_to = elements.iter().collect();
        }
        self
    }

    fn is_relevant_element(&self, element: &Value) -> bool {
        self.restricted_to.is_empty() || self.restricted_to.contains(element)
    }

    fn initial(&self) -> State<'a> {
        let init = &self.rules.init;
        let all = init.items().unwrap_or_default();
        let items = all.iter().filter(|item| self.is_relevant_element(item));
        match self.model {
            ModelKind::Auto | ModelKind::Register => State::Register(init, NONE),
            ModelKind::UniqueIds | ModelKind::Kafka => State::Register(init, NONE),
            ModelKind::MultiRegister => State::Registers(BTreeMap::new()),
            ModelKind::Kv => State::Text(text(init)),
            ModelKind::Set | ModelKind::SetFull | ModelKind::Broadcast => State::Set(items.collect()),
            ModelKind::Counter => State::Sum(init.as_integer().unwrap_or(0)),
            ModelKind::Queue => State::Queue(items.collect()),
            ModelKind::UnorderedQueue | ModelKind::TotalQueue => State::Bag(Bag::from_elements(items)),
            ModelKind::Mutex | ModelKind::FencedLock => State::Lock(None, None),
        }
    }

    /// Applies an operation to `state`. Returns `false` if the model could not have produced its result.
    fn apply(&self, state: &mut State<'a>, id: OperationId) -> bool {
        let operation = self.history.operation(id);
        let value = &operation.value;
        if self.is_unconstraining(id) {
            return false;
        }
        match state {
            State::Register(held, writer) => return self.apply_register(held, writer, id),
            State::Registers(held) => return self.apply_transaction(held, id),
            State::Text(held) => match role(self.history, id, self.rules) {
                Role::Write(new) => *held = text(new),
                Role::Swap(expected, new) if *held == text(expected) => *held = text(new),
                Role::Observe(seen) => return *held == text(seen),
                Role::Differ(other) => return *held != text(other),
                Role::Nothing if operation.kind == Kind::Append => {
                    held.get_or_insert_default().extend(text(value).unwrap_or_default());
                }
                Role::Nothing | Role::Swap(..) => return false,
            },
            State::Set(held) => match (operation.kind, value) {
                (Kind::Add, _) => drop(held.insert(value)),
                (Kind::Remove, _) => drop(held.remove(value)),
                (Kind::Read, Value::List(items) | Value::Set(items)) => return self.read_matches_set(held, items),
                (Kind::Read, Value::Absent) => return held.is_empty(),
                _ => return false,
            },
            State::Sum(sum) => match (operation.kind, value) {
                (Kind::Read, Value::Absent) => return *sum == 0,
                (Kind::Read, _) => return value.as_integer() == Some(*sum),
                (Kind::Add, _) => match value.as_integer().and_then(|number| sum.checked_add(number)) {
                    Some(next) => *sum = next,
                    None => return false,
                },
                _ => return false,
            },
            State::Queue(held) => match (operation.kind, operation.outcome, value) {
                (Kind::Enqueue, _, _) => held.push_back(value),
                (Kind::Dequeue, Outcome::Unknown, _) => drop(held.pop_front()),
                (Kind::Dequeue, _, Value::Absent) => return held.is_empty(),
                (Kind::Dequeue, _, _) => return held.pop_front() == Some(value),
                (Kind::Read, _, Value::List(items)) => {
                    return held.iter().copied().eq(items.iter().filter(|item| self.is_relevant_element(item)));
                }
                (Kind::Drain, outcome, _) => {
                    let all = std::mem::take(held);
                    return outcome == Outcome::Unknown
                        || *value == Value::Any
                        || drained_items(value).is_some_and(|list| all.into_iter().eq(list));
                }
                _ => return false,
            },
            State::Bag(bag) => match (operation.kind, operation.outcome, value) {
                (Kind::Enqueue, _, _) => bag.put(value),
                (Kind::Dequeue, Outcome::Unknown, _) => bag.take_any(),
                (Kind::Dequeue, _, Value::Absent) => return bag.is_empty(),
                (Kind::Dequeue, _, _) => return bag.take(value),
                (Kind::Drain, Outcome::Unknown, _) | (Kind::Drain, _, Value::Any) => *bag = Bag::from_slice(&[]),
                (Kind::Drain, _, _) => {
                    let list = drained_items(value).unwrap_or_default();
                    let all = list.iter().all(|item| bag.take(item)) && bag.is_empty();
                    *bag = Bag::from_slice(&[]);
                    return all;
                }
                _ => return false,
            },
            State::Lock(holder, last) => match operation.kind {
                Kind::Acquire if holder.is_some() => return false,
                Kind::Acquire => {
                    *holder = Some(operation.client);
                    let has_token = operation.outcome == Outcome::Ok && self.model == ModelKind::FencedLock;
                    if let Some(token) = value.as_ordinal().filter(|_| has_token) {
                        return last.replace(token).is_none_or(|last| last < token);
                    }
                }
                Kind::Release => return holder.take() == Some(operation.client),
                _ => return false,
            },
        }
        true
    }

    /// Returns whether a read of `items` matches the set `held` on the relevant elements. A read may list an element
    /// twice.
    fn read_matches_set(&self, held: &BTreeSet<&Value>, items: &[Value]) -> bool {
        let shown: HashSet<&Value> = items.iter().filter(|item| self.is_relevant_element(item)).collect();
        shown.len() == held.len() && held.iter().all(|item| shown.contains(item))
    }

    fn apply_register(&self, held: &mut &'a Value, writer: &mut OperationId, id: OperationId) -> bool {
        match role(self.history, id, self.rules) {
            Role::Nothing => return false,
            Role::Write(new) => (*held, *writer) = (new, id),
            Role::Swap(expected, new) if expected == *held => (*held, *writer) = (new, id),
            Role::Swap(..) => return false,
            Role::Observe(seen) => return seen == *held && self.may_observe_version(id, *writer),
            Role::Differ(other) => return other != *held && self.may_observe_version(id, *writer),
        }
        true
    }

    /// Applies the micro-operations of a transaction in order, so that it reads its own writes.
    fn apply_transaction(&self, held: &mut BTreeMap<&'a Value, &'a Value>, id: OperationId) -> bool {
        let operation = self.history.operation(id);
        operation.value.items().unwrap_or_default().iter().all(|step| match parse_micro_op(step) {
            Some((MicroOpKind::Write, register, value)) => {
                held.insert(register, value);
                true
            }
            Some((MicroOpKind::Read, register, value)) => {
                let is_unconstrained = operation.outcome == Outcome::Unknown || *value == Value::Any;
                is_unconstrained || *value == **held.get(register).unwrap_or(&&self.rules.init)
            }
            Some((MicroOpKind::Append, ..)) | None => false,
        })
    }

    /// Returns whether the operation imposes no constraint under this model.
    fn is_unconstraining(&self, id: OperationId) -> bool {
        let operation = self.history.operation(id);
        if matches!(operation.kind, Kind::Read | Kind::Write | Kind::Cas) {
            return matches!(role(self.history, id, self.rules), Role::Nothing);
        }
        let is_unreported_read = |step| matches!(parse_micro_op(step), Some((MicroOpKind::Read, _, Value::Any)));
        let is_empty_transaction = operation.kind == Kind::Txn
            && operation.value.items().is_some_and(|steps| steps.iter().all(is_unreported_read));
        is_empty_transaction
            || operation.outcome == Outcome::Fail
            || matches!(self.model, ModelKind::Auto | ModelKind::Register)
    }

    /// Returns whether operation `id` may have observed `writer`. A result that carries a version must come from the
    /// write with that version or, if no write has it, from a write without a version.
    fn may_observe_version(&self, id: OperationId, writer: OperationId) -> bool {
        let Some(version) = self.history.operation(id).version() else { return true };
        match self.writer_of.get(version) {
            Some(known) => *known == writer,
            None if self.identity == Identity::Value || writer == NONE => true,
            None => self.history.operation(writer).version().is_none(),
        }
    }

    fn is_required(&self, id: OperationId) -> bool {
        self.history.operation(id).outcome != Outcome::Unknown && !self.is_unconstraining(id)
    }

    /// Verifies a witness order against the whole key.
    pub(crate) fn verify_order(&self, order: &[OperationId]) -> Result<(), CertificateError> {
        let mut in_order = vec![false; self.ids.len()];
        let mut state = self.initial();
        let mut latest_start = Time::MIN;
        for id in order {
            let at = self.ids.binary_search(id).map_err(|_| CertificateError::Foreign(*id))?;
            if std::mem::replace(&mut in_order[at], true) {
                return Err(CertificateError::Foreign(*id));
            }
            let (start, end) = interval(self.history, *id);
            if end < latest_start {
                return Err(CertificateError::AgainstTime(*id));
            }
            latest_start = latest_start.max(start);
            if !self.apply(&mut state, *id) {
                return Err(CertificateError::Illegal(*id));
            }
        }
        match self.ids.iter().zip(in_order).find(|(id, in_order)| !in_order && self.is_required(**id)) {
            Some((id, _)) => Err(CertificateError::Missing(*id)),
            None => Ok(()),
        }
    }

    /// Verifies a counterexample: its operations have no valid order on their own, and they include every operation
    /// that they could have observed, so the conflict holds for the whole key.
    pub(crate) fn verify_conflict(&self, anomaly: Anomaly, conflict: &[OperationId]) -> Result<(), CertificateError> {
        if let Some(is_recorded) = self.exhibits_anomaly(anomaly, conflict) {
            self.check_operations_belong_to_key(conflict)?;
            return is_recorded.ok_or_else(|| CertificateError::NotRecorded(anomaly.name()));
        }
        if self.model == ModelKind::TotalQueue {
            self.check_operations_belong_to_key(conflict)?;
            let has_anomaly = self.violates_total_queue(anomaly, conflict);
            return has_anomaly.ok_or_else(|| CertificateError::NotRecorded(anomaly.name()));
        }
        let refutes = match self.model {
            ModelKind::Counter => self.violates_counter_bounds(conflict),
            ModelKind::Queue | ModelKind::UnorderedQueue => {
                self.returns_more_than_inserted(conflict)
                    || conflict.first().is_some_and(|empty| self.is_never_empty_during(*empty))
            }
            ModelKind::Set | ModelKind::SetFull | ModelKind::Broadcast => self.returns_more_than_inserted(conflict),
            ModelKind::Auto | ModelKind::Register | ModelKind::Kv | ModelKind::UniqueIds | ModelKind::Kafka => false,
            ModelKind::TotalQueue | ModelKind::Mutex | ModelKind::FencedLock | ModelKind::MultiRegister => false,
        };
        if refutes {
            return self.check_operations_belong_to_key(conflict);
        }
        if conflict.len() > EXHAUSTIVE_OPERATIONS_MAX {
            return Err(CertificateError::TooLarge(conflict.len()));
        }
        self.check_operations_belong_to_key(conflict)?;
        // A failed operation may be included only as context, in which case the others already have no order. Try
        // without it first, because it would require more writes: a result that says what the value was *not* could be
        // explained by any write.
        let failed = |id: &OperationId| self.history.operation(*id).outcome == Outcome::Fail;
        let (context_ops, rest): (Vec<_>, Vec<_>) = conflict.iter().copied().partition(failed);
        match self.verify_closed(&rest) {
            Err(_) if !context_ops.is_empty() => self.verify_closed(conflict),
            result => result,
        }
    }

    /// Checks that each operation belongs to the key and appears only once.
    fn check_operations_belong_to_key(&self, conflict: &[OperationId]) -> Result<(), CertificateError> {
        let mut seen = HashSet::new();
        match conflict.iter().find(|id| self.ids.binary_search(id).is_err() || !seen.insert(**id)) {
            Some(id) => Err(CertificateError::Foreign(*id)),
            None => Ok(()),
        }
    }

    fn verify_closed(&self, conflict: &[OperationId]) -> Result<(), CertificateError> {
        if let Some(missing) = self.find_missing_operation(conflict) {
            return Err(CertificateError::WriterMissing(missing));
        }
        match self.is_orderable(conflict) {
            Some(true) => Err(CertificateError::Orderable),
            Some(false) => Ok(()),
            None => Err(CertificateError::TooLarge(conflict.len())),
        }
    }

    /// Tries every order of at most [`EXHAUSTIVE_OPERATIONS_MAX`] operations, memoizing dead ends. Returns `None` if the memo exceeds
    /// its limits.
    fn is_orderable(&self, ids: &[OperationId]) -> Option<bool> {
        let all = ids.iter().enumerate();
        let required: u64 = all.clone().filter(|(_, id)| self.is_required(**id)).map(|(at, _)| 1 << at).sum();
        let (mut dead_ends, mut state_bytes) = (HashSet::new(), 0);
        let mut stack = vec![(0u64, self.initial())];
        while let Some((done, state)) = stack.pop() {
            if done & required == required {
                return Some(true);
            }
            if dead_ends.len() > DEAD_ENDS_MAX || state_bytes > STATE_BYTES_MAX {
                return None;
            }
            let is_remaining = |(at, _): &(usize, &OperationId)| done & 1 << at == 0;
            if !dead_ends.insert((done, state.clone()))
                || self.is_prefix_refuted(&state, all.clone().filter(is_remaining))
            {
                continue;
            }
            let open = all.clone().filter(|(at, _)| required & !done & 1 << at != 0);
            let deadline = open
                .map(|(_, id)| interval(self.history, *id).1)
                .min()
                .expect("a required operation is still unordered");
            let before = stack.len();
            for (at, id) in all.clone().filter(is_remaining) {
                let mut next = state.clone();
                if interval(self.history, *id).0 > deadline || !self.apply(&mut next, *id) {
                    continue;
                }
                state_bytes += next.bytes();
                // An operation that does not change the state can be ordered as soon as it is legal: if any valid order
                // exists, one exists with it here.
                let operation = self.history.operation(*id);
                let is_read_only = operation.kind == Kind::Read || operation.outcome == Outcome::Fail;
                if is_read_only {
                    stack.truncate(before);
                }
                stack.push((done | 1 << at, next));
                if is_read_only {
                    break;
                }
            }
        }
        Some(false)
    }

    /// Returns whether the search can be pruned: the text can only grow by appends from here, and a remaining read does
    /// not start with it.
    fn is_prefix_refuted<'i>(
        &self,
        state: &State<'_>,
        mut remaining: impl Iterator<Item = (usize, &'i OperationId)> + Clone,
    ) -> bool {
        let State::Text(Some(held)) = state else { return false };
        let overwrites =
            |id: OperationId| matches!(role(self.history, id, self.rules), Role::Write(_) | Role::Swap(..));
        let refutes = |id: OperationId| match role(self.history, id, self.rules) {
            Role::Observe(seen) => text(seen).is_none_or(|seen| !seen.starts_with(held)),
            _ => false,
        };
        !remaining.clone().any(|(_, id)| overwrites(*id)) && remaining.any(|(_, id)| refutes(*id))
    }
}

/// Returns the elements that a drain listed.
fn drained_items(value: &Value) -> Option<&[Value]> {
    if value.is_absent() { Some(&[]) } else { value.items() }
}

/// Returns a value as bytes that can be appended to, or `None` if it is absent.
fn text(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Absent => None,
        value => Some(value.as_bytes().map_or_else(|| value.to_string().into_bytes(), <[u8]>::to_vec)),
    }
}

/// Maximum number of operations in a counterexample that is verified exhaustively.
const EXHAUSTIVE_OPERATIONS_MAX: usize = 64;
/// Maximum number of dead ends memoized by the exhaustive search.
const DEAD_ENDS_MAX: usize = 200_000;
/// Maximum total heap size of the states tried, so that large texts cannot exhaust memory.
const STATE_BYTES_MAX: usize = 64 << 20;
