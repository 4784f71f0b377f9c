//! Transactions as the judge sees them: micro-operations in one flat list, keys and written values numbered.
//!
//! Everything here is said by the history itself; nothing is inferred. A key is a list if somebody appends to it and a
//! register if somebody writes it. Each value is written at most once to a key: without that no read names its write,
//! so a second write is an error of the input, with its line.

use crate::Value;
use crate::format::read::ReadError;
pub(crate) use crate::history::Micro as Call;
use crate::history::value::FastMap;
use crate::history::{ClientId, History, Kind, OperationId, Outcome, Time, micro};

use super::budget::{Ended, Meter};

/// No index.
pub(crate) const NONE: u32 = u32::MAX;

/// What a key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holds {
    /// Nobody writes it, so nobody knows.
    Unknown,
    List,
    Register,
}

/// What is assumed about the order of a register's versions, besides what is certain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RegisterOrder {
    /// Nothing.
    #[default]
    Free,
    /// Each key is sequential: versions follow the order of each client.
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
    /// [`crate::NEVER`] if its outcome is unknown.
    pub(crate) end: Time,
    /// Its micro-operations.
    pub(crate) first: u32,
    pub(crate) after: u32,
}

impl Txn {
    /// Did it surely take effect, and are its answers to be explained?
    pub(crate) fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    /// Did it surely not take effect?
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
    /// The number of what it writes; [`NONE`] for a read.
    pub(crate) write: u32,
    /// The micro-operation before it on the same key in the same transaction, or [`NONE`].
    pub(crate) before: u32,
    pub(crate) value: &'a Value,
}

impl<'a> Mop<'a> {
    /// What a read of a list shows.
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
    /// Is it the last write of its transaction to its key?
    pub(crate) is_final: bool,
}

/// All of them.
pub(crate) struct Transactions<'a> {
    pub(crate) history: &'a History,
    pub(crate) init: &'a Value,
    pub(crate) txns: Vec<Txn>,
    pub(crate) mops: Vec<Mop<'a>>,
    pub(crate) keys: Vec<&'a Value>,
    pub(crate) holds: Vec<Holds>,
    pub(crate) writes: Vec<Write>,
    by_value: FastMap<(u32, &'a Value), u32>,
}

/// The history cannot be judged: it is wrong, or there is too much of it.
#[derive(Debug)]
pub(crate) enum Unread {
    Malformed(ReadError),
    Ended(Ended),
}

impl From<Ended> for Unread {
    fn from(ended: Ended) -> Self {
        Unread::Ended(ended)
    }
}

/// What one written value takes in the table, with its mark there.
type Slot<'a> = ((u32, &'a Value), u32, u8);

/// What one key takes: its value, what it holds, its last micro-operation, and about two places in a table.
type Key = (u64, Holds, u32, [(u64, u32, u8); 2]);

impl<'a> Transactions<'a> {
    pub(crate) fn read(history: &'a History, init: &'a Value, meter: &mut Meter) -> Result<Self, Unread> {
        let mut read = Transactions {
            history,
            init,
            txns: Vec::new(),
            mops: Vec::new(),
            keys: Vec::new(),
            holds: Vec::new(),
            writes: Vec::new(),
            by_value: FastMap::default(),
        };
        read.make_room(meter)?;
        let mut numbers: FastMap<&'a Value, u32> = FastMap::default();
        // The last micro-operation on each key; only those of the current transaction count.
        let mut last: Vec<u32> = Vec::new();
        for (id, operation) in history.operations().iter().enumerate() {
            meter.step()?;
            let line = u64::from(operation.line);
            let wrong = |reason: String| Unread::Malformed(ReadError::at(line, reason));
            if operation.kind != Kind::Txn {
                return Err(wrong("a call that is no transaction, in a history of transactions".to_string()));
            }
            let Value::List(mops) = &operation.value else {
                return Err(wrong("the value of a transaction is a list of micro-operations".to_string()));
            };
            let keys = read.keys.len();
            let (first, txn) = (read.mops.len() as u32, read.txns.len() as u32);
            for mop in mops.iter() {
                let (call, key, value) = parts(mop).map_err(&wrong)?;
                let key = *numbers.entry(key).or_insert_with(|| {
                    read.keys.push(key);
                    read.holds.push(Holds::Unknown);
                    last.push(NONE);
                    read.keys.len() as u32 - 1
                });
                let before = Some(last[key as usize]).filter(|at| *at != NONE && *at >= first).unwrap_or(NONE);
                let at = read.mops.len() as u32;
                last[key as usize] = at;
                let mut mop = Mop { call, key, txn, write: NONE, before, value };
                if call != Call::Read {
                    mop.write = read.write(&mop, at).map_err(&wrong)?;
                }
                read.mops.push(mop);
            }
            if read.keys.len() > keys {
                meter.take::<Key>(read.keys.len() - keys)?;
            }
            let (outcome, after) = (operation.outcome, read.mops.len() as u32);
            let (client, invoke, end) = (operation.client, operation.invoke, operation.end());
            read.txns.push(Txn { id: id as OperationId, client, outcome, invoke, end, first, after });
        }
        read.settle().map_err(Unread::Malformed)?;
        Ok(read)
    }

    /// Everything at once, so that nothing has to move while it grows.
    fn make_room(&mut self, meter: &mut Meter) -> Result<(), Ended> {
        let (mut mops, mut writes) = (0, 0);
        for operation in self.history.operations() {
            meter.step()?;
            let all = operation.value.items().unwrap_or_default();
            mops += all.len();
            writes += all.iter().filter(|mop| micro(mop).is_some_and(|(call, ..)| call != Call::Read)).count();
        }
        meter.take::<Txn>(self.history.len())?;
        self.txns.reserve_exact(self.history.len());
        meter.take::<Mop<'_>>(mops)?;
        self.mops.reserve_exact(mops);
        meter.take::<Write>(writes)?;
        self.writes.reserve_exact(writes);
        // A table is a power of two and at most seven eighths full.
        meter.take::<Slot<'_>>((writes * 8 / 7 + 1).next_power_of_two())?;
        self.by_value.reserve(writes);
        Ok(())
    }

    /// Numbers a write and tells what its key holds.
    fn write(&mut self, mop: &Mop<'a>, at: u32) -> Result<u32, String> {
        let key = self.keys[mop.key as usize];
        let holds = if mop.call == Call::Append { Holds::List } else { Holds::Register };
        let known = &mut self.holds[mop.key as usize];
        if *known == Holds::Unknown {
            *known = holds;
        }
        if *known != holds {
            return Err(format!("key {key} is appended to and written: it is either a list or a register"));
        }
        if holds == Holds::Register && mop.value == self.init {
            return Err(format!("{} is written to key {key}, but that is what keys hold at first", mop.value));
        }
        let number = self.writes.len() as u32;
        if let Some(other) = self.by_value.insert((mop.key, mop.value), number) {
            let other = self.line_of_mop(self.writes[other as usize].mop);
            let first = if other > 0 { format!(" (first on line {other})") } else { String::new() };
            let instead = if holds == Holds::Register { "; --model multi-register tries orders instead" } else { "" };
            return Err(format!(
                "{} is written to key {key} twice{first}: no read could tell which of the two it shows{instead}",
                mop.value
            ));
        }
        // An earlier write of the same transaction to the same key is not its last.
        let mut before = mop.before;
        while before != NONE {
            let earlier = self.mops[before as usize];
            if earlier.write != NONE {
                self.writes[earlier.write as usize].is_final = false;
                break;
            }
            before = earlier.before;
        }
        self.writes.push(Write { mop: at, is_final: true });
        Ok(number)
    }

    /// Keys that nobody writes hold what the others hold, or what reads show; lists are read as lists.
    fn settle(&mut self) -> Result<(), ReadError> {
        let lists = self.holds.contains(&Holds::List);
        for mop in self.mops.iter().filter(|mop| mop.call == Call::Read && matches!(mop.value, Value::List(_))) {
            let holds = &mut self.holds[mop.key as usize];
            if *holds == Holds::Unknown && self.txns[mop.txn as usize].is_ok() {
                *holds = Holds::List;
            }
        }
        for holds in &mut self.holds {
            if *holds == Holds::Unknown {
                *holds = if lists { Holds::List } else { Holds::Register };
            }
        }
        for mop in self.mops.iter().filter(|mop| mop.call == Call::Read) {
            let is_list = matches!(mop.value, Value::List(_) | Value::Absent | Value::Any);
            let txn = &self.txns[mop.txn as usize];
            if !is_list && txn.is_ok() && self.holds[mop.key as usize] == Holds::List {
                let (key, value) = (self.keys[mop.key as usize], mop.value);
                let line = u64::from(self.history.operation(txn.id).line);
                return Err(ReadError::at(line, format!("a read of the list {key} shows {value}, which is no list")));
            }
        }
        Ok(())
    }

    fn line_of_mop(&self, mop: u32) -> u32 {
        // The transaction of a write that is being read is not in the list yet: it follows the last one.
        let txn = self.mops.get(mop as usize).map_or(self.txns.len(), |mop| mop.txn as usize);
        self.history.operations().get(txn).map_or(0, |operation| operation.line)
    }

    /// The number of a value written to a key.
    pub(crate) fn find(&self, key: u32, value: &'a Value) -> Option<u32> {
        self.by_value.get(&(key, value)).copied()
    }

    /// The transaction of a write.
    pub(crate) fn writer(&self, write: u32) -> u32 {
        self.mops[self.writes[write as usize].mop as usize].txn
    }

    /// What a write wrote.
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

    /// Is this what a register holds at first?
    pub(crate) fn is_initial(&self, value: &Value) -> bool {
        value == self.init || self.init.is_absent() && *value == Value::Any
    }
}

/// The parts of one micro-operation as read: its name, key and value.
pub(crate) fn parts(mop: &Value) -> Result<(Call, &Value, &Value), String> {
    micro(mop).ok_or_else(|| format!("{mop} is no micro-operation: [append key value], [w key value] or [r key value]"))
}
