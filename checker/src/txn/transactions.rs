//! Parses a history into transactions: one flat list of micro-operations, with interned keys and written values.
//!
//! Nothing is inferred here. A key is a list if it is appended to, and a register if it is written. Each value may be
//! written to a key at most once, or a read could not identify its write. A second write is an input error, reported
//! with its line.

use crate::Value;
use crate::format::read::ReadError;
pub(crate) use crate::history::MicroOpKind as Call;
use crate::history::value::FastMap;
use crate::history::{ClientId, History, Kind, OperationId, Outcome, Time, parse_micro_op};

use super::budget::{BudgetExhausted, Meter};

/// Sentinel for a missing index.
pub(crate) const NONE: u32 = u32::MAX;

/// The data type of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyType {
    /// The key is never written, so its type is not known.
    Unknown,
    List,
    Register,
}

/// An additional assumption about the version order of each register.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RegisterOrder {
    /// No assumption.
    #[default]
    Free,
    /// Each key is sequentially consistent: versions follow each client's order.
    Sequential,
    /// Each key is linearizable: versions follow real time.
    Linearizable,
}

/// One transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Txn {
    pub(crate) id: OperationId,
    pub(crate) client: ClientId,
    pub(crate) outcome: Outcome,
    pub(crate) invoke: Time,
    /// The completion time, or `NEVER` if the outcome is unknown.
    pub(crate) end: Time,
    /// Its micro-operations have the indices `first..after`.
    pub(crate) first: u32,
    pub(crate) after: u32,
}

impl Txn {
    /// Returns whether the transaction definitely committed, so that its reads must be explained.
    pub(crate) fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    /// Returns whether the transaction definitely aborted.
    pub(crate) fn is_failed(&self) -> bool {
        self.outcome == Outcome::Fail
    }
}

/// One micro-operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mop<'a> {
    pub(crate) call: Call,
    pub(crate) key: u32,
    pub(crate) txn: u32,
    /// The index of its write, or `NONE` for a read.
    pub(crate) write: u32,
    /// The previous micro-operation on the same key in the same transaction, or `NONE`.
    pub(crate) previous: u32,
    pub(crate) value: &'a Value,
}

impl<'a> Mop<'a> {
    /// Returns the elements of a list read.
    pub(crate) fn list(&self) -> &'a [Value] {
        match self.value {
            Value::List(items) => items,
            _ => &[],
        }
    }
}

/// One written value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) mop: u32,
    /// Whether this is the transaction's last write to the key.
    pub(crate) is_final: bool,
}

/// All transactions of a history, indexed.
pub(crate) struct Transactions<'a> {
    pub(crate) history: &'a History,
    pub(crate) init: &'a Value,
    pub(crate) txns: Vec<Txn>,
    pub(crate) mops: Vec<Mop<'a>>,
    pub(crate) keys: Vec<&'a Value>,
    pub(crate) key_types: Vec<KeyType>,
    pub(crate) writes: Vec<Write>,
    by_value: FastMap<(u32, &'a Value), u32>,
}

/// The reason a history could not be loaded: it is malformed, or it exceeds the budget.
#[derive(Debug)]
pub(crate) enum LoadError {
    Malformed(ReadError),
    Exhausted(BudgetExhausted),
}

impl From<BudgetExhausted> for LoadError {
    fn from(exhausted: BudgetExhausted) -> Self {
        LoadError::Exhausted(exhausted)
    }
}

/// A hash table entry for one written value, with its control byte. Used only for memory accounting.
type WriteTableEntry<'a> = ((u32, &'a Value), u32, u8);

/// The memory cost of one key: its value, type and last micro-operation, and about two hash table entries.
type KeyFootprint = (u64, KeyType, u32, [(u64, u32, u8); 2]);

impl<'a> Transactions<'a> {
    pub(crate) fn parse(history: &'a History, init: &'a Value, meter: &mut Meter) -> Result<Self, LoadError> {
        let mut parsed = Transactions {
            history,
            init,
            txns: Vec::new(),
            mops: Vec::new(),
            keys: Vec::new(),
            key_types: Vec::new(),
            writes: Vec::new(),
            by_value: FastMap::default(),
        };
        parsed.reserve_capacity(meter)?;
        let mut key_ids: FastMap<&'a Value, u32> = FastMap::default();
        // The last micro-operation on each key. Entries from earlier transactions are ignored.
        let mut last: Vec<u32> = Vec::new();
        for (id, operation) in history.operations().iter().enumerate() {
            meter.step()?;
            let line = u64::from(operation.line);
            let malformed = |reason: String| LoadError::Malformed(ReadError::at(line, reason));
            if operation.kind != Kind::Txn {
                return Err(malformed(
                    "a transactional history contains an operation that is not a transaction".to_string(),
                ));
            }
            let Value::List(mops) = &operation.value else {
                return Err(malformed("the value of a transaction must be a list of micro-operations".to_string()));
            };
            let keys = parsed.keys.len();
            let (first, txn) = (parsed.mops.len() as u32, parsed.txns.len() as u32);
            for mop in mops.iter() {
                let (call, key, value) = parse_mop(mop).map_err(&malformed)?;
                let key = *key_ids.entry(key).or_insert_with(|| {
                    parsed.keys.push(key);
                    parsed.key_types.push(KeyType::Unknown);
                    last.push(NONE);
                    parsed.keys.len() as u32 - 1
                });
                let before = Some(last[key as usize]).filter(|at| *at != NONE && *at >= first).unwrap_or(NONE);
                let at = parsed.mops.len() as u32;
                last[key as usize] = at;
                let mut mop = Mop { call, key, txn, write: NONE, previous: before, value };
                if call != Call::Read {
                    mop.write = parsed.add_write(&mop, at).map_err(&malformed)?;
                }
                parsed.mops.push(mop);
            }
            if parsed.keys.len() > keys {
                meter.reserve::<KeyFootprint>(parsed.keys.len() - keys)?;
            }
            let (outcome, after) = (operation.outcome, parsed.mops.len() as u32);
            let (client, invoke, end) = (operation.client, operation.invoke, operation.end());
            parsed.txns.push(Txn { id: id as OperationId, client, outcome, invoke, end, first, after });
        }
        parsed.resolve_key_types().map_err(LoadError::Malformed)?;
        Ok(parsed)
    }

    /// Reserves all capacity up front, to avoid reallocation.
    fn reserve_capacity(&mut self, meter: &mut Meter) -> Result<(), BudgetExhausted> {
        let (mut mops, mut writes) = (0, 0);
        for operation in self.history.operations() {
            meter.step()?;
            let all = operation.value.items().unwrap_or_default();
            mops += all.len();
            writes += all.iter().filter(|mop| parse_micro_op(mop).is_some_and(|(call, ..)| call != Call::Read)).count();
        }
        meter.reserve::<Txn>(self.history.len())?;
        self.txns.reserve_exact(self.history.len());
        meter.reserve::<Mop<'_>>(mops)?;
        self.mops.reserve_exact(mops);
        meter.reserve::<Write>(writes)?;
        self.writes.reserve_exact(writes);
        // A hash table's capacity is a power of two, and it is at most 7/8 full.
        meter.reserve::<WriteTableEntry<'_>>((writes * 8 / 7 + 1).next_power_of_two())?;
        self.by_value.reserve(writes);
        Ok(())
    }

    /// Registers a write, records the type of its key, and returns the write's index.
    fn add_write(&mut self, mop: &Mop<'a>, at: u32) -> Result<u32, String> {
        let key = self.keys[mop.key as usize];
        let key_type = if mop.call == Call::Append { KeyType::List } else { KeyType::Register };
        let known = &mut self.key_types[mop.key as usize];
        if *known == KeyType::Unknown {
            *known = key_type;
        }
        if *known != key_type {
            return Err(format!("key {key} is both appended to and written; it must be either a list or a register"));
        }
        if key_type == KeyType::Register && mop.value == self.init {
            return Err(format!(
                "{} is written to key {key}, but it is also the initial value, so a read could not identify its write",
                mop.value
            ));
        }
        let number = self.writes.len() as u32;
        if let Some(other) = self.by_value.insert((mop.key, mop.value), number) {
            let other = self.line_of_mop(self.writes[other as usize].mop);
            let first = if other > 0 { format!(" (first on line {other})") } else { String::new() };
            let suggestion = if key_type == KeyType::Register {
                "; use --model multi-register to search for a valid order instead"
            } else {
                ""
            };
            return Err(format!(
                "{} is written to key {key} twice{first}, so a read could not identify its write{suggestion}",
                mop.value
            ));
        }
        // The transaction's previous write to this key is no longer its final one.
        let mut before = mop.previous;
        while before != NONE {
            let earlier = self.mops[before as usize];
            if earlier.write != NONE {
                self.writes[earlier.write as usize].is_final = false;
                break;
            }
            before = earlier.previous;
        }
        self.writes.push(Write { mop: at, is_final: true });
        Ok(number)
    }

    /// Infers the type of never-written keys from their reads or from the other keys, and checks that reads of lists
    /// return lists.
    fn resolve_key_types(&mut self) -> Result<(), ReadError> {
        let lists = self.key_types.contains(&KeyType::List);
        for mop in self.mops.iter().filter(|mop| mop.call == Call::Read && matches!(mop.value, Value::List(_))) {
            let key_type = &mut self.key_types[mop.key as usize];
            if *key_type == KeyType::Unknown && self.txns[mop.txn as usize].is_ok() {
                *key_type = KeyType::List;
            }
        }
        for key_type in &mut self.key_types {
            if *key_type == KeyType::Unknown {
                *key_type = if lists { KeyType::List } else { KeyType::Register };
            }
        }
        for mop in self.mops.iter().filter(|mop| mop.call == Call::Read) {
            let is_list = matches!(mop.value, Value::List(_) | Value::Absent | Value::Any);
            let txn = &self.txns[mop.txn as usize];
            if !is_list && txn.is_ok() && self.key_types[mop.key as usize] == KeyType::List {
                let (key, value) = (self.keys[mop.key as usize], mop.value);
                let line = u64::from(self.history.operation(txn.id).line);
                return Err(ReadError::at(
                    line,
                    format!("a read of list key {key} returned {value}, which is not a list"),
                ));
            }
        }
        Ok(())
    }

    fn line_of_mop(&self, mop: u32) -> u32 {
        // A micro-operation that is still being parsed is not in `mops` yet; it belongs to the transaction after the
        // last one.
        let txn = self.mops.get(mop as usize).map_or(self.txns.len(), |mop| mop.txn as usize);
        self.history.operations().get(txn).map_or(0, |operation| operation.line)
    }

    /// Returns the index of the write of `value` to `key`.
    pub(crate) fn find_write(&self, key: u32, value: &'a Value) -> Option<u32> {
        self.by_value.get(&(key, value)).copied()
    }

    /// Returns the transaction that made a write.
    pub(crate) fn writer(&self, write: u32) -> u32 {
        self.mops[self.writes[write as usize].mop as usize].txn
    }

    /// Returns the value of a write.
    pub(crate) fn written(&self, write: u32) -> &'a Value {
        self.mops[self.writes[write as usize].mop as usize].value
    }

    pub(crate) fn txn(&self, txn: u32) -> &Txn {
        &self.txns[txn as usize]
    }

    pub(crate) fn id(&self, txn: u32) -> OperationId {
        self.txns[txn as usize].id
    }

    pub(crate) fn mops_of(&self, txn: u32) -> &[Mop<'a>] {
        let txn = self.txn(txn);
        &self.mops[txn.first as usize..txn.after as usize]
    }

    /// Returns whether `value` is the initial value of a register.
    pub(crate) fn is_initial(&self, value: &Value) -> bool {
        value == self.init || self.init.is_absent() && *value == Value::Any
    }
}

/// Splits a micro-operation into its function, key and value.
pub(crate) fn parse_mop(mop: &Value) -> Result<(Call, &Value, &Value), String> {
    parse_micro_op(mop).ok_or_else(|| {
        format!("{mop} is not a micro-operation; expected [append key value], [w key value] or [r key value]")
    })
}
