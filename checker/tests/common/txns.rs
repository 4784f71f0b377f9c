//! Transaction test helpers: a shorthand notation, and small simulated databases that run transactions.

use std::collections::BTreeMap;

use quorate_checker::{History, Kind, NEVER, Operation, Outcome, Value};

use super::Random;

/// A micro-operation. Keys and values are small numbers. A register starts at 0, which is read as nil.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mop {
    Append(u8, u8),
    List(u8, Vec<u8>),
    Write(u8, u8),
    Get(u8, u8),
}

impl Mop {
    pub(crate) fn key(&self) -> u8 {
        match self {
            Mop::Append(key, _) | Mop::List(key, _) | Mop::Write(key, _) | Mop::Get(key, _) => *key,
        }
    }

    pub(crate) fn written(&self) -> Option<(u8, u8)> {
        match self {
            Mop::Append(key, value) | Mop::Write(key, value) => Some((*key, *value)),
            Mop::List(..) | Mop::Get(..) => None,
        }
    }

    fn value(&self) -> Value {
        let number = |value: u8| Value::Int(i64::from(value));
        let (name, value) = match self {
            Mop::Append(_, value) => ("append", number(*value)),
            Mop::List(_, list) => {
                ("r", Value::List(list.iter().map(|value| number(*value)).collect::<Vec<_>>().into()))
            }
            Mop::Write(_, value) => ("w", number(*value)),
            Mop::Get(_, 0) => ("r", Value::Absent),
            Mop::Get(_, value) => ("r", number(*value)),
        };
        Value::List(vec![Value::text(name), Value::text(&key_name(self.key())), value].into())
    }
}

fn key_name(key: u8) -> String {
    char::from(b'x' + key).to_string()
}

/// One transaction.
#[derive(Clone, Debug)]
pub(crate) struct Tx {
    pub(crate) client: u8,
    pub(crate) invoke: i64,
    /// The completion time, or `NEVER` if the outcome is unknown.
    pub(crate) end: i64,
    pub(crate) outcome: Outcome,
    pub(crate) mops: Vec<Mop>,
}

/// Parses shorthand such as `ax1 rx12 wy3 ry_`: append 1 to x, read `[1 2]` from x, write 3 to y, read nil from y. `rx`
/// reads an empty list, and `gx1` reads 1 from a register.
pub(crate) fn mops(text: &str) -> Vec<Mop> {
    let has_writes = text.contains('w') || text.contains('_') || text.contains('g');
    text.split_whitespace()
        .map(|word| {
            let bytes = word.as_bytes();
            let key = bytes[1] - b'x';
            let digits: Vec<u8> = bytes[2..].iter().filter(|byte| **byte != b'_').map(|byte| byte - b'0').collect();
            match bytes[0] {
                b'a' => Mop::Append(key, digits[0]),
                b'w' => Mop::Write(key, digits[0]),
                b'g' => Mop::Get(key, digits.first().copied().unwrap_or(0)),
                _ if has_writes && !text.contains('a') => Mop::Get(key, digits.first().copied().unwrap_or(0)),
                _ => Mop::List(key, digits),
            }
        })
        .collect()
}

impl Tx {
    pub(crate) fn ok(client: u8, invoke: i64, end: i64, text: &str) -> Self {
        Tx { client, invoke, end, outcome: Outcome::Ok, mops: mops(text) }
    }

    pub(crate) fn fail(client: u8, invoke: i64, end: i64, text: &str) -> Self {
        Tx { outcome: Outcome::Fail, ..Tx::ok(client, invoke, end, text) }
    }

    pub(crate) fn info(client: u8, invoke: i64, text: &str) -> Self {
        Tx { outcome: Outcome::Unknown, ..Tx::ok(client, invoke, NEVER, text) }
    }

    /// Returns whether this transaction precedes `other` in real-time or process order, as far as those are enabled.
    pub(crate) fn is_before(&self, other: &Tx, process: bool, realtime: bool) -> bool {
        self.outcome == Outcome::Ok
            && (realtime && self.end < other.invoke
                || process && self.client == other.client && self.invoke < other.invoke)
    }
}

/// Builds a history from transactions. Line numbers are their positions, starting at 1.
pub(crate) fn history(txs: &[Tx]) -> History {
    let mut history = History::new();
    let key = history.key("");
    for (at, tx) in txs.iter().enumerate() {
        let client = history.client(&format!("c{}", tx.client));
        let value = Value::List(tx.mops.iter().map(Mop::value).collect::<Vec<_>>().into());
        let mut operation = Operation::new(client, key, Kind::Txn, value, tx.invoke, tx.end);
        operation.line = at as u32 + 1;
        operation = match tx.outcome {
            Outcome::Ok => operation,
            Outcome::Fail => operation.failed(),
            Outcome::Unknown => operation.unknown(),
        };
        history.push(operation);
    }
    history
}

/// How the simulated database executes transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExecutionMode {
    /// Atomically, at one instant while the transaction is open.
    Serial,
    /// From a snapshot taken when it begins. Of two writers of a key, the first to commit wins.
    Snapshot,
    /// Like `Snapshot`, but the snapshot may be stale.
    StaleSnapshot,
    /// Reads see the latest committed state, and writes are applied at commit.
    ReadCommitted,
    /// Writes are applied and visible immediately, and a failure does not roll them back.
    ReadUncommitted,
}

pub(crate) const ALL_MODES: [ExecutionMode; 5] = [
    ExecutionMode::Serial,
    ExecutionMode::Snapshot,
    ExecutionMode::StaleSnapshot,
    ExecutionMode::ReadCommitted,
    ExecutionMode::ReadUncommitted,
];

/// The parameters of a generated workload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) txns: usize,
    pub(crate) clients: u8,
    pub(crate) keys: u8,
    pub(crate) mops_max: u64,
    pub(crate) lists: bool,
    /// Percentage of reads that are corrupted.
    pub(crate) wrong_percent: u64,
    pub(crate) unknowns: u64,
    pub(crate) failures: u64,
}

type Store = BTreeMap<u8, Vec<u8>>;

struct OpenTxn {
    tx: Tx,
    planned: Vec<(u8, Option<u8>)>,
    snapshot: usize,
    written: Vec<(u8, u8)>,
}

impl OpenTxn {
    /// Executes the next micro-operation against the state that the transaction sees.
    fn step(&mut self, seen: &Store, lists: bool, random: &mut Random, wrong_percent: u64) {
        let (key, write) = self.planned[self.tx.mops.len()];
        if let Some(value) = write {
            self.written.push((key, value));
            self.tx.mops.push(if lists { Mop::Append(key, value) } else { Mop::Write(key, value) });
            return;
        }
        let mut values = seen.get(&key).cloned().unwrap_or_default();
        if random.chance(wrong_percent) {
            match random.below(4) {
                0 => drop(values.pop()),
                1 if values.len() > 1 => {
                    let at = random.below(values.len() as u64 - 1) as usize;
                    values.swap(at, at + 1);
                }
                2 => values.clear(),
                _ => values.push(1 + random.below(8) as u8),
            }
        }
        self.tx.mops.push(if lists {
            Mop::List(key, values)
        } else {
            Mop::Get(key, values.last().copied().unwrap_or(0))
        });
    }
}

/// Applies writes. A register keeps its old values, but only the last is read.
fn apply(store: &mut Store, written: &[(u8, u8)]) {
    for (key, value) in written {
        store.entry(*key).or_default().push(*value);
    }
}

/// Generates transactions and runs them concurrently, interleaving their micro-operations.
pub(crate) fn generate_txns(random: &mut Random, workload: Workload, mode: ExecutionMode) -> Vec<Tx> {
    let mut next_value: BTreeMap<u8, u8> = BTreeMap::new();
    let (mut stores, mut live): (Vec<Store>, Store) = (vec![Store::new()], Store::new());
    let mut writers: Vec<Vec<u8>> = vec![Vec::new()];
    let mut open: Vec<Option<OpenTxn>> = (0..workload.clients).map(|_| None).collect();
    // After an unknown outcome, the client slot continues under a new name.
    let mut names: Vec<u8> = (0..workload.clients).collect();
    let mut next_name = workload.clients;
    let (mut done, mut begun, mut now) = (Vec::new(), 0, 0);
    let mut last_begin: Vec<i64> = vec![-1; usize::from(workload.clients)];
    while done.len() < workload.txns {
        // Simulate a coarse clock: consecutive events may have the same time.
        now += i64::from(random.chance(80));
        let slot = random.below(u64::from(workload.clients)) as usize;
        let Some(mut txn) = open[slot].take() else {
            if begun < workload.txns {
                begun += 1;
                // A client's transactions are sequential, so their start times must differ.
                now += i64::from(now == last_begin[slot]);
                last_begin[slot] = now;
                let client = names[slot];
                let tx = Tx { client, invoke: now, end: NEVER, outcome: Outcome::Ok, mops: Vec::new() };
                let planned = (0..1 + random.below(workload.mops_max))
                    .map(|_| {
                        let key = random.below(u64::from(workload.keys)) as u8;
                        let write = random.chance(50).then(|| {
                            let next = next_value.entry(key).or_insert(0);
                            *next += 1;
                            *next
                        });
                        (key, write)
                    })
                    .collect();
                let age = if mode == ExecutionMode::StaleSnapshot { random.below(3) as usize } else { 0 };
                let snapshot = (stores.len() - 1).saturating_sub(age);
                open[slot] = Some(OpenTxn { tx, planned, snapshot, written: Vec::new() });
            }
            continue;
        };
        // Under read committed, a transaction locks the keys it writes, and aborts if one is already locked.
        let next_key = txn.planned.get(txn.tx.mops.len()).filter(|(_, write)| write.is_some()).map(|(key, _)| *key);
        let is_locked = |other: &Option<OpenTxn>| {
            let written = other.iter().flat_map(|other| &other.written);
            written.into_iter().any(|(key, _)| Some(*key) == next_key)
        };
        if mode == ExecutionMode::ReadCommitted && open.iter().any(is_locked) {
            while txn.tx.mops.len() < txn.planned.len() {
                txn.step(&Store::new(), workload.lists, random, 0);
            }
            txn.tx.outcome = Outcome::Fail;
            txn.tx.end = now;
            done.push(txn.tx);
            continue;
        }
        if mode == ExecutionMode::Serial && random.chance(50) || txn.tx.mops.len() == txn.planned.len() {
            let mut fails = random.chance(workload.failures);
            if mode == ExecutionMode::Serial {
                let mut seen = stores[stores.len() - 1].clone();
                txn.tx.mops.clear();
                while txn.tx.mops.len() < txn.planned.len() {
                    let before = txn.written.len();
                    txn.step(&seen, workload.lists, random, workload.wrong_percent);
                    apply(&mut seen, &txn.written[before..]);
                }
            } else if matches!(mode, ExecutionMode::Snapshot | ExecutionMode::StaleSnapshot) {
                let since = writers[txn.snapshot + 1..].iter().flatten();
                let keys: Vec<u8> = txn.written.iter().map(|(key, _)| *key).collect();
                fails |= since.into_iter().any(|key| keys.contains(key));
            }
            let is_unknown = random.chance(workload.unknowns);
            if !fails && mode != ExecutionMode::ReadUncommitted {
                let mut store = stores[stores.len() - 1].clone();
                apply(&mut store, &txn.written);
                stores.push(store);
                writers.push(txn.written.iter().map(|(key, _)| *key).collect());
            }
            txn.tx.outcome = match (is_unknown, fails) {
                (true, _) => Outcome::Unknown,
                (false, true) => Outcome::Fail,
                (false, false) => Outcome::Ok,
            };
            if is_unknown {
                (names[slot], next_name) = (next_name, next_name + 1);
            } else {
                now += i64::from(random.chance(50));
                txn.tx.end = now;
            }
            done.push(txn.tx);
            continue;
        }
        if mode != ExecutionMode::Serial {
            let mut seen = match mode {
                ExecutionMode::Snapshot | ExecutionMode::StaleSnapshot => stores[txn.snapshot].clone(),
                ExecutionMode::ReadCommitted => stores[stores.len() - 1].clone(),
                ExecutionMode::ReadUncommitted | ExecutionMode::Serial => live.clone(),
            };
            if mode != ExecutionMode::ReadUncommitted {
                apply(&mut seen, &txn.written);
            }
            let before = txn.written.len();
            txn.step(&seen, workload.lists, random, workload.wrong_percent);
            if mode == ExecutionMode::ReadUncommitted {
                apply(&mut live, &txn.written[before..]);
            }
        }
        open[slot] = Some(txn);
    }
    done
}
