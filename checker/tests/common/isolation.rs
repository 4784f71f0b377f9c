//! Brute-force oracle for isolation levels. It tries every order of transactions, of versions, and of snapshots and
//! commits. It is slow, simple, and independent of the library.

use quorate_checker::Outcome;
use quorate_checker::txn::{Isolation, Level, Order};

use super::txns::{Mop, Tx};

/// One choice of which transactions committed, and the ordering constraints that apply.
struct Scenario<'a> {
    txs: &'a [Tx],
    committed_txns: Vec<usize>,
    process: bool,
    realtime: bool,
}

/// Returns whether some choice of outcomes for the unknown transactions satisfies `level`.
pub(crate) fn holds(txs: &[Tx], level: Level) -> bool {
    if !reads_only_written_values(txs) {
        return false;
    }
    let unknown: Vec<usize> = (0..txs.len()).filter(|at| txs[*at].outcome == Outcome::Unknown).collect();
    (0..1u32 << unknown.len()).any(|choice| {
        let chosen = |at: &usize| match txs[*at].outcome {
            Outcome::Ok => true,
            Outcome::Fail => false,
            Outcome::Unknown => {
                choice >> unknown.iter().position(|other| other == at).expect("every unknown transaction is listed") & 1
                    == 1
            }
        };
        let committed_txns: Vec<usize> = (0..txs.len()).filter(chosen).collect();
        // An unknown transaction that was observed must have committed, even at levels that allow aborted reads.
        if unknown.iter().any(|at| !committed_txns.contains(at) && is_observed(txs, *at)) {
            return false;
        }
        let scenario = Scenario {
            txs,
            committed_txns,
            process: level.order >= Order::Process,
            realtime: level.order == Order::Realtime,
        };
        match level.isolation {
            Isolation::Serializable => scenario.is_serializable(&mut Vec::new(), &mut Vec::new()),
            Isolation::SnapshotIsolation => {
                scenario.is_internally_consistent() && scenario.is_snapshot_isolated(&mut SnapshotSearch::default())
            }
            Isolation::ReadUncommitted | Isolation::ReadCommitted | Isolation::RepeatableRead => {
                scenario.has_valid_version_order(level.isolation)
            }
        }
    })
}

/// Returns whether a committed transaction observed a write of transaction `at`.
fn is_observed(txs: &[Tx], at: usize) -> bool {
    let written: Vec<(u8, u8)> = txs[at].mops.iter().filter_map(Mop::written).collect();
    txs.iter().filter(|tx| tx.outcome == Outcome::Ok).flat_map(|tx| &tx.mops).any(|mop| match mop {
        Mop::List(key, list) => list.iter().any(|value| written.contains(&(*key, *value))),
        Mop::Get(key, value) => written.contains(&(*key, *value)),
        Mop::Append(..) | Mop::Write(..) => false,
    })
}

/// Returns whether committed reads contain only written values, and no element twice.
fn reads_only_written_values(txs: &[Tx]) -> bool {
    let written: Vec<(u8, u8)> = txs.iter().flat_map(|tx| tx.mops.iter().filter_map(Mop::written)).collect();
    txs.iter().filter(|tx| tx.outcome == Outcome::Ok).flat_map(|tx| &tx.mops).all(|mop| match mop {
        Mop::List(key, list) => {
            list.iter().enumerate().all(|(at, value)| written.contains(&(*key, *value)) && !list[..at].contains(value))
        }
        Mop::Get(key, value) => *value == 0 || written.contains(&(*key, *value)),
        Mop::Append(..) | Mop::Write(..) => true,
    })
}

/// Returns a key's values in write order: a list's elements, or a register's history, of which the last is current.
fn values_of(state: &[(u8, u8)], key: u8) -> Vec<u8> {
    state.iter().filter(|(of, _)| *of == key).map(|(_, value)| *value).collect()
}

/// Runs a transaction on a state. Returns its writes, or `None` if its reads would have returned something else.
fn run(tx: &Tx, state: &[(u8, u8)]) -> Option<Vec<(u8, u8)>> {
    let mut seen = state.to_vec();
    for mop in &tx.mops {
        let known = tx.outcome == Outcome::Ok;
        match mop {
            Mop::Append(key, value) | Mop::Write(key, value) => seen.push((*key, *value)),
            Mop::List(key, list) if known && values_of(&seen, *key) != *list => return None,
            Mop::Get(key, value) if known && values_of(&seen, *key).last().copied().unwrap_or(0) != *value => {
                return None;
            }
            Mop::List(..) | Mop::Get(..) => {}
        }
    }
    Some(seen.split_off(state.len()))
}

#[derive(Default)]
struct SnapshotSearch {
    /// The committed writes, in commit order.
    log: Vec<(u8, u8)>,
    /// The transactions that have begun but not committed, each with its writes.
    open: Vec<(usize, Vec<(u8, u8)>)>,
    begun: Vec<usize>,
    committed: Vec<usize>,
}

impl Scenario<'_> {
    fn must_precede(&self, one: usize, other: usize) -> bool {
        one != other && self.txs[one].is_before(&self.txs[other], self.process, self.realtime)
    }

    /// Returns whether some serial order of the transactions explains every read.
    fn is_serializable(&self, done: &mut Vec<usize>, state: &mut Vec<(u8, u8)>) -> bool {
        if done.len() == self.committed_txns.len() {
            return true;
        }
        for at in &self.committed_txns {
            let is_next = !done.contains(at)
                && self.committed_txns.iter().all(|other| done.contains(other) || !self.must_precede(*other, *at));
            if !is_next {
                continue;
            }
            let Some(writes) = run(&self.txs[*at], state) else { continue };
            done.push(*at);
            let length = state.len();
            state.extend(writes);
            if self.is_serializable(done, state) {
                return true;
            }
            state.truncate(length);
            done.pop();
        }
        false
    }

    /// Returns whether snapshot isolation holds: in some order of begins and commits, each transaction reads the state
    /// committed when it began, and none overwrites a write committed since.
    fn is_snapshot_isolated(&self, at: &mut SnapshotSearch) -> bool {
        if at.committed.len() == self.committed_txns.len() {
            return true;
        }
        for next in self.committed_txns.iter().copied() {
            if at.begun.contains(&next)
                || !self
                    .committed_txns
                    .iter()
                    .all(|other| at.committed.contains(other) || !self.must_precede(*other, next))
            {
                continue;
            }
            let Some(writes) = run(&self.txs[next], &at.log) else { continue };
            at.begun.push(next);
            at.open.push((next, writes));
            if self.is_snapshot_isolated(at) {
                return true;
            }
            at.open.pop();
            at.begun.pop();
        }
        for position in 0..at.open.len() {
            let (next, writes) = at.open.remove(position);
            let keys: Vec<u8> = writes.iter().map(|(key, _)| *key).collect();
            // An open transaction that writes the same key would later commit over this one, which is forbidden.
            let conflicts = at.open.iter().any(|(_, others)| others.iter().any(|(key, _)| keys.contains(key)));
            if !conflicts {
                let length = at.log.len();
                at.log.extend(&writes);
                at.committed.push(next);
                if self.is_snapshot_isolated(at) {
                    return true;
                }
                at.committed.pop();
                at.log.truncate(length);
            }
            at.open.insert(position, (next, writes));
        }
        false
    }

    /// Returns whether no transaction contradicts its own earlier reads and writes.
    fn is_internally_consistent(&self) -> bool {
        self.committed_txns.iter().filter(|at| self.txs[**at].outcome == Outcome::Ok).all(|at| {
            let mops = &self.txs[*at].mops;
            (0..mops.len()).all(|position| match &mops[position] {
                Mop::List(key, list) => {
                    let earlier: Vec<&Mop> = mops[..position].iter().filter(|mop| mop.key() == *key).collect();
                    let read = earlier.iter().rposition(|mop| matches!(mop, Mop::List(..)));
                    let mut expected = match read.map(|at| earlier[at]) {
                        Some(Mop::List(_, list)) => list.clone(),
                        _ => Vec::new(),
                    };
                    let own = earlier[read.map_or(0, |at| at + 1)..].iter().filter_map(|mop| mop.written());
                    expected.extend(own.map(|(_, value)| value));
                    if read.is_some() { *list == expected } else { list.ends_with(&expected) }
                }
                Mop::Get(key, value) => {
                    let last = mops[..position].iter().rev().find(|mop| mop.key() == *key);
                    match last {
                        Some(Mop::Get(_, other) | Mop::Write(_, other)) => other == value,
                        _ => true,
                    }
                }
                Mop::Append(..) | Mop::Write(..) => true,
            })
        })
    }

    /// Returns the writes to a key by committed transactions.
    fn writes(&self, key: u8) -> Vec<(u8, usize)> {
        let of = |at: &usize| {
            let at = *at;
            self.txs[at]
                .mops
                .iter()
                .filter_map(Mop::written)
                .filter(move |(of, _)| *of == key)
                .map(move |(_, value)| (value, at))
        };
        self.committed_txns.iter().flat_map(of).collect()
    }

    /// Checks one of Adya's levels: some version order of each key has no forbidden phenomenon.
    fn has_valid_version_order(&self, isolation: Isolation) -> bool {
        if isolation >= Isolation::ReadCommitted && !self.has_only_committed_reads() {
            return false;
        }
        let mut keys: Vec<u8> = self.txs.iter().flat_map(|tx| tx.mops.iter().map(Mop::key)).collect();
        keys.sort_unstable();
        keys.dedup();
        self.try_version_orders(isolation, &keys, &mut Vec::new())
    }

    fn try_version_orders(&self, isolation: Isolation, keys: &[u8], chosen: &mut Vec<(u8, Vec<(u8, usize)>)>) -> bool {
        let Some((key, rest)) = keys.split_first() else { return self.is_acyclic(isolation, chosen) };
        permutations(&mut self.writes(*key), 0, &mut |order| {
            if !self.agrees_with_reads(isolation, *key, order) {
                return false;
            }
            chosen.push((*key, order.to_vec()));
            let found = self.try_version_orders(isolation, rest, chosen);
            chosen.pop();
            found
        })
    }

    /// Returns whether a version order agrees with the list reads. Register reads do not constrain it.
    fn agrees_with_reads(&self, isolation: Isolation, key: u8, order: &[(u8, usize)]) -> bool {
        let order: Vec<u8> = order.iter().map(|(value, _)| *value).collect();
        let lists = self.lists(key);
        if isolation >= Isolation::ReadCommitted {
            return lists.iter().all(|list| order.starts_with(list));
        }
        // Aborted elements may be read, but they are not versions. If reads conflict, their common prefix must still
        // start the order.
        let lists: Vec<Vec<u8>> =
            lists.iter().map(|list| list.iter().copied().filter(|value| order.contains(value)).collect()).collect();
        let raw_lists: Vec<&[u8]> = self.lists(key);
        let compatible =
            raw_lists.iter().all(|one| raw_lists.iter().all(|other| one.starts_with(other) || other.starts_with(one)));
        if compatible {
            return lists.iter().all(|list| order.starts_with(list));
        }
        let common = (0..)
            .take_while(|at| {
                raw_lists.iter().all(|list| list.get(*at) == raw_lists[0].get(*at) && raw_lists[0].get(*at).is_some())
            })
            .count();
        let common: Vec<u8> = raw_lists[0][..common].iter().copied().filter(|value| order.contains(value)).collect();
        order.starts_with(&common)
    }

    fn lists(&self, key: u8) -> Vec<&[u8]> {
        let ok = self.committed_txns.iter().filter(|at| self.txs[**at].outcome == Outcome::Ok);
        let mops = ok.flat_map(|at| &self.txs[*at].mops);
        mops.filter_map(|mop| match mop {
            Mop::List(of, list) if *of == key => Some(&list[..]),
            _ => None,
        })
        .collect()
    }

    /// Returns whether there is no aborted read (G1a), intermediate read (G1b) or read of a transaction's own later
    /// write.
    fn has_only_committed_reads(&self) -> bool {
        self.committed_txns.iter().filter(|at| self.txs[**at].outcome == Outcome::Ok).all(|at| {
            self.txs[*at].mops.iter().enumerate().all(|(position, mop)| {
                let (key, seen): (u8, &[u8]) = match mop {
                    Mop::List(key, list) => (*key, list),
                    Mop::Get(key, value) if *value != 0 => (*key, std::slice::from_ref(value)),
                    _ => return true,
                };
                let writer = |value: u8| self.writes(key).iter().find(|(of, _)| *of == value).map(|(_, by)| *by);
                let own_later =
                    |value: u8| self.txs[*at].mops[position..].iter().any(|mop| mop.written() == Some((key, value)));
                let last = seen.last().copied();
                let is_final = last.is_none_or(|value| {
                    writer(value).is_none_or(|by| {
                        let last_write =
                            self.txs[by].mops.iter().rev().find_map(|mop| mop.written().filter(|(of, _)| *of == key));
                        by == *at || last_write == Some((key, value))
                    })
                });
                seen.iter().all(|value| writer(*value).is_some() && !own_later(*value)) && is_final
            })
        })
    }

    fn is_acyclic(&self, isolation: Isolation, orders: &[(u8, Vec<(u8, usize)>)]) -> bool {
        let count = self.txs.len();
        let mut before = vec![vec![false; count]; count];
        for one in &self.committed_txns {
            for other in &self.committed_txns {
                before[*one][*other] = self.must_precede(*one, *other);
            }
        }
        for (key, order) in orders {
            for (at, (_, one)) in order.iter().enumerate() {
                order[at + 1..].iter().for_each(|(_, other)| before[*one][*other] |= one != other);
            }
            if isolation == Isolation::ReadUncommitted {
                continue;
            }
            for reader in self.committed_txns.iter().copied().filter(|at| self.txs[*at].outcome == Outcome::Ok) {
                for mop in self.txs[reader].mops.iter().filter(|mop| mop.key() == *key) {
                    // The number of versions, in order, that the read reflects.
                    let seen = match mop {
                        Mop::List(_, list) => list.len(),
                        Mop::Get(_, 0) => 0,
                        Mop::Get(_, value) => {
                            1 + order
                                .iter()
                                .position(|(of, _)| of == value)
                                .expect("the value was written by a committed transaction")
                        }
                        Mop::Append(..) | Mop::Write(..) => continue,
                    };
                    if seen > 0 {
                        before[order[seen - 1].1][reader] |= order[seen - 1].1 != reader;
                    }
                    if isolation == Isolation::RepeatableRead {
                        order[seen..].iter().for_each(|(_, writer)| before[reader][*writer] |= *writer != reader);
                    }
                }
            }
        }
        for middle in 0..count {
            for one in 0..count {
                for other in 0..count {
                    before[one][other] |= before[one][middle] && before[middle][other];
                }
            }
        }
        (0..count).all(|at| !before[at][at])
    }
}

fn permutations<T: Copy>(items: &mut [T], from: usize, visit: &mut dyn FnMut(&[T]) -> bool) -> bool {
    if from == items.len() {
        return visit(items);
    }
    (from..items.len()).any(|at| {
        items.swap(from, at);
        let found = permutations(items, from + 1, visit);
        items.swap(from, at);
        found
    })
}
