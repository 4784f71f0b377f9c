//! Dependency inference for list-append keys. A read returns the key's whole history, so reads order the appends.
//!
//! The longest read of a key gives its version order, and every other read should be a prefix of it. If two reads
//! conflict, only the prefix common to all reads is trusted. An append that appears in no trusted read follows all
//! those that do, because a state without it was read. A key with a single append is therefore ordered even if it is
//! never read.
//!
//! Failed appends are not part of the committed order. A read that contains one is an aborted read (G1a).
//!
//! The cost is linear: each read is compared once with the longest read of its key, and only the longest is hashed.
//!
//! See Kingsbury and Alvaro, *Elle* (VLDB 2020), sections 4.2 and 5.

use crate::Value;
use crate::history::value::FastSet;

use super::budget::{Ended, Meter};
use super::direct_anomalies::Troubles;
use super::graph::{Edges, Label};
use super::level::Shape;
use super::transactions::{Call, Holds, NONE, Transactions};

/// Marks a read that contains elements outside the trusted prefix.
pub(crate) const BEYOND: u32 = NONE - 1;

/// The inferred version order of all list keys.
pub(crate) struct Lists {
    /// For each key, its longest read, or `NONE`.
    pub(crate) longest: Vec<u32>,
    /// For each write, its position among the committed, trusted writes of its key, or `NONE`.
    pub(crate) place: Vec<u32>,
    /// For each read, the number of committed, trusted elements it contains, or `UNTRUSTED`. `NONE` for other
    /// micro-operations.
    pub(crate) state: Vec<u32>,
}

/// The longest read of a key, with duplicates removed.
struct Longest<'a> {
    raw: &'a [Value],
    /// For each distinct element, the index of its write, or `NONE` if it was never written.
    writes: Vec<u32>,
    /// For each prefix length, the number of distinct elements in it. Empty if all elements are distinct.
    distinct: Vec<u32>,
    elements: Vec<&'a Value>,
}

impl<'a> Longest<'a> {
    fn new(read: &Transactions<'a>, key: u32, raw: &'a [Value], place: &mut [u32]) -> Self {
        let mut longest = Longest { raw, writes: Vec::new(), distinct: Vec::new(), elements: Vec::new() };
        let mut foreign: FastSet<&Value> = FastSet::default();
        for (at, element) in raw.iter().enumerate() {
            let write = read.find(key, element);
            let is_new = match write {
                Some(write) => std::mem::replace(&mut place[write as usize], 0) == NONE,
                None => foreign.insert(element),
            };
            if !is_new && longest.distinct.is_empty() {
                longest.distinct = (0..=at as u32).collect();
            }
            if is_new {
                longest.writes.push(write.unwrap_or(NONE));
                longest.elements.push(element);
            }
            if !longest.distinct.is_empty() {
                longest.distinct.push(longest.writes.len() as u32);
            }
        }
        // `position` served only as a visited set here; reset it.
        longest.writes.iter().filter(|write| **write != NONE).for_each(|write| place[*write as usize] = NONE);
        longest
    }

    /// Returns the number of distinct elements among the first `prefix`.
    fn distinct(&self, prefix: usize) -> usize {
        if self.distinct.is_empty() { prefix } else { self.distinct[prefix] as usize }
    }
}

/// Returns the first occurrence of each element.
fn distinct(list: &[Value]) -> Vec<&Value> {
    let mut seen = FastSet::default();
    list.iter().filter(|element| seen.insert(*element)).collect()
}

impl Lists {
    pub(crate) fn infer(
        read: &Transactions<'_>,
        edges: &mut Edges,
        troubles: &mut Troubles,
        meter: &mut Meter,
    ) -> Result<Self, Ended> {
        meter.take::<u32>(read.keys.len() + read.writes.len() + read.mops.len())?;
        let mut lists = Lists {
            longest: vec![NONE; read.keys.len()],
            place: vec![NONE; read.writes.len()],
            state: vec![NONE; read.mops.len()],
        };
        let touches = Touches::new(read, meter)?;
        for key in 0..read.keys.len() as u32 {
            if read.holds[key as usize] == Holds::List {
                lists.key(read, key, touches.reads(key), touches.writes(key), edges, troubles, meter)?;
            }
        }
        touches.give(meter);
        Ok(lists)
    }

    #[allow(clippy::too_many_arguments)]
    fn key(
        &mut self,
        read: &Transactions<'_>,
        key: u32,
        reads: &[u32],
        appends: &[u32],
        edges: &mut Edges,
        troubles: &mut Troubles,
        meter: &mut Meter,
    ) -> Result<(), Ended> {
        let length = |mop: &u32| read.mops[*mop as usize].list().len();
        // On a tie, take the first longest read.
        let longest_read = reads.iter().copied().rev().max_by_key(length);
        let raw = longest_read.map_or(&[][..], |mop| read.mops[mop as usize].list());
        self.longest[key as usize] = longest_read.unwrap_or(NONE);
        meter.take::<(u32, u32, &Value)>(raw.len())?;
        let longest = Longest::new(read, key, raw, &mut self.place);
        let (shown, trusted) = self.compare(read, reads, &longest, troubles, meter)?;
        let committed = self.trust(read, &longest, trusted);
        self.states(read, &longest, &shown, trusted, &committed);
        self.judge_reads(read, &longest, &shown, troubles, meter)?;
        self.future_reads(read, appends, troubles);
        self.own_order(read, key, appends, troubles);
        self.link(read, &shown, appends, &longest, &committed, edges, meter)?;
        meter.give::<(u32, u32, &Value)>(raw.len());
        Ok(())
    }

    /// Compares every read with the longest. Returns a summary per read and the length of the trusted prefix, in
    /// distinct elements.
    fn compare<'a>(
        &mut self,
        read: &Transactions<'a>,
        reads: &[u32],
        longest: &Longest<'a>,
        troubles: &mut Troubles,
        meter: &mut Meter,
    ) -> Result<(Vec<Shown>, usize), Ended> {
        let mut trusted = longest.writes.len();
        let mut shown = Vec::with_capacity(reads.len());
        for mop in reads {
            let list = read.mops[*mop as usize].list();
            for _ in 0..=list.len() / 64 {
                meter.step()?;
            }
            if longest.raw.starts_with(list) {
                let count = longest.distinct(list.len());
                if count < list.len() {
                    self.duplicate(read, *mop, troubles);
                }
                shown.push(Shown { mop: *mop, elements: count, is_prefix: true });
                continue;
            }
            let own = distinct(list);
            if own.len() < list.len() {
                self.duplicate(read, *mop, troubles);
            }
            let common = own.iter().zip(&longest.elements).take_while(|(one, other)| one == other).count();
            let is_prefix = common == own.len();
            if !is_prefix {
                trusted = trusted.min(common);
                if common < longest.elements.len() {
                    let other = self.longest[read.mops[*mop as usize].key as usize];
                    let txns = [read.mops[*mop as usize].txn, read.mops[other as usize].txn];
                    troubles.add(read, Shape::IncompatibleOrder, &txns, *mop, &[*mop, other]);
                }
            }
            shown.push(Shown { mop: *mop, elements: own.len(), is_prefix });
        }
        Ok((shown, trusted))
    }

    fn duplicate(&self, read: &Transactions<'_>, mop: u32, troubles: &mut Troubles) {
        let mut seen = FastSet::default();
        let list = read.mops[mop as usize].list();
        let twice = list.iter().find(|element| !seen.insert(*element)).expect("the list contains a duplicate");
        troubles.add_value(read, Shape::DuplicateElements, &[read.mops[mop as usize].txn], mop, twice);
    }

    /// Assigns positions to the trusted, committed writes. Returns, for each prefix length, the number of such writes
    /// in it.
    fn trust(&mut self, read: &Transactions<'_>, longest: &Longest<'_>, trusted: usize) -> Vec<u32> {
        let mut committed = vec![0];
        let mut count = 0;
        for write in &longest.writes[..trusted] {
            if *write != NONE && !read.txn(read.writer(*write)).is_failed() {
                self.place[*write as usize] = count;
                count += 1;
            }
            committed.push(count);
        }
        committed
    }

    fn states(
        &mut self,
        read: &Transactions<'_>,
        longest: &Longest<'_>,
        shown: &[Shown],
        trusted: usize,
        committed: &[u32],
    ) {
        debug_assert!(trusted <= longest.writes.len());
        for of_read in shown {
            let is_trusted = of_read.is_prefix && of_read.elements <= trusted;
            self.state[of_read.mop as usize] = if is_trusted { committed[of_read.elements] } else { BEYOND };
            debug_assert!(read.mops[of_read.mop as usize].call == Call::Read);
        }
    }

    /// Checks each read for aborted (G1a), never-written and intermediate (G1b) values.
    fn judge_reads<'a>(
        &self,
        read: &Transactions<'a>,
        longest: &Longest<'a>,
        shown: &[Shown],
        troubles: &mut Troubles,
        meter: &mut Meter,
    ) -> Result<(), Ended> {
        let is_failed = |write: &u32| *write != NONE && read.txn(read.writer(*write)).is_failed();
        let first_failed = longest.writes.iter().position(is_failed).unwrap_or(usize::MAX);
        let first_foreign = longest.writes.iter().position(|write| *write == NONE).unwrap_or(usize::MAX);
        for of_read in shown {
            meter.step()?;
            let mop = read.mops[of_read.mop as usize];
            let key = mop.key;
            if of_read.is_prefix {
                if first_foreign < of_read.elements {
                    let element = longest.elements[first_foreign];
                    troubles.add_value(read, Shape::NeverWritten, &[mop.txn], of_read.mop, element);
                }
                if first_failed < of_read.elements {
                    let writer = read.writer(longest.writes[first_failed]);
                    let element = longest.elements[first_failed];
                    troubles.add_value(read, Shape::G1a, &[mop.txn, writer], of_read.mop, element);
                }
            } else {
                for element in mop.list() {
                    match read.find(key, element) {
                        None => troubles.add_value(read, Shape::NeverWritten, &[mop.txn], of_read.mop, element),
                        Some(write) if is_failed(&write) => {
                            let txns = [mop.txn, read.writer(write)];
                            troubles.add_value(read, Shape::G1a, &txns, of_read.mop, element);
                        }
                        Some(_) => {}
                    }
                }
            }
            if let Some(last) = mop.list().last()
                && let Some(write) = self.last_write(read, of_read, longest, last)
                && !read.writes[write as usize].is_final
                && !is_failed(&write)
                && read.writer(write) != mop.txn
            {
                troubles.add_value(read, Shape::G1b, &[mop.txn, read.writer(write)], of_read.mop, last);
            }
        }
        self.dirty_updates(read, longest, troubles);
        Ok(())
    }

    /// Returns the write of a read's last element.
    fn last_write<'a>(
        &self,
        read: &Transactions<'a>,
        of_read: &Shown,
        longest: &Longest<'a>,
        last: &'a Value,
    ) -> Option<u32> {
        // Fast path: for a prefix without duplicates, the longest read already has the write.
        let is_plain = of_read.elements == read.mops[of_read.mop as usize].list().len();
        if of_read.is_prefix && is_plain && longest.distinct.is_empty() && of_read.elements > 0 {
            let write = longest.writes[of_read.elements - 1];
            return (write != NONE).then_some(write);
        }
        read.find(read.mops[of_read.mop as usize].key, last)
    }

    /// Reports dirty updates: a committed append that follows a failed one.
    fn dirty_updates(&self, read: &Transactions<'_>, longest: &Longest<'_>, troubles: &mut Troubles) {
        let mut failed = None;
        for write in longest.writes.iter().copied().filter(|write| *write != NONE) {
            let writer = read.writer(write);
            if read.txn(writer).is_failed() {
                failed = Some(write);
            } else if let Some(below) = failed.filter(|_| read.txn(writer).is_ok()) {
                let mop = self.longest[read.mops[read.writes[write as usize].mop as usize].key as usize];
                let txns = [read.mops[mop as usize].txn, read.writer(below), writer];
                let values = [read.written(below), read.written(write)];
                troubles.add_values(read, Shape::DirtyUpdate, &txns, mop, &values);
                failed = None;
            }
        }
    }

    /// Reports transactions that read an element before appending it themselves.
    fn future_reads(&self, read: &Transactions<'_>, appends: &[u32], troubles: &mut Troubles) {
        // The transaction's reads so far. Of the trusted ones only the longest matters, because each is a prefix of the
        // committed elements.
        let (mut txn, mut longest, mut others): (u32, Option<(u32, u32)>, Vec<u32>) = (NONE, None, Vec::new());
        for write in appends {
            let mop = read.mops[read.writes[*write as usize].mop as usize];
            if mop.txn != txn {
                (txn, longest) = (mop.txn, None);
                others.clear();
            }
            if mop.before == NONE || !read.txn(txn).is_ok() {
                continue;
            }
            let mut before = mop.before;
            while before != NONE && read.mops[before as usize].call == Call::Read {
                match self.state[before as usize] {
                    state if state < BEYOND => longest = longest.max(Some((state, before))),
                    _ => others.push(before),
                }
                before = read.mops[before as usize].before;
            }
            let place = self.place[*write as usize];
            let trusted = longest.filter(|(state, _)| place < *state).map(|(_, read)| read);
            let shows = |other: &&u32| read.mops[**other as usize].list().contains(mop.value);
            if let Some(shown) = trusted.or_else(|| others.iter().find(shows).copied()) {
                troubles.add_value(read, Shape::FutureRead, &[txn], shown, mop.value);
            }
        }
    }

    /// Checks that a transaction's appends appear in program order, and that a later one never appears without an
    /// earlier one.
    fn own_order(&self, read: &Transactions<'_>, key: u32, appends: &[u32], troubles: &mut Troubles) {
        for pair in appends.windows(2) {
            let [first, then] = [pair[0], pair[1]].map(|write| read.mops[read.writes[write as usize].mop as usize]);
            let [before, after] = [pair[0], pair[1]].map(|write| self.place[write as usize]);
            if first.txn == then.txn && after != NONE && before > after {
                let mop = self.longest[key as usize];
                let txns = [read.mops[mop as usize].txn, first.txn];
                troubles.add_values(read, Shape::Internal, &txns, mop, &[first.value, then.value]);
            }
        }
    }

    #[allow(clippy::too_many_arguments)]
    fn link<'a>(
        &self,
        read: &Transactions<'a>,
        shown: &[Shown],
        appends: &[u32],
        longest: &Longest<'a>,
        committed: &[u32],
        edges: &mut Edges,
        meter: &mut Meter,
    ) -> Result<(), Ended> {
        let order: Vec<u32> = longest.writes[..committed.len() - 1]
            .iter()
            .copied()
            .filter(|write| *write != NONE && self.place[*write as usize] != NONE)
            .collect();
        let mut rest: Vec<u32> = appends
            .iter()
            .filter(|write| self.place[**write as usize] == NONE)
            .map(|write| read.writer(*write))
            .filter(|writer| !read.txn(*writer).is_failed())
            .collect();
        rest.sort_unstable();
        rest.dedup();
        for pair in order.windows(2) {
            edges.link(read.writer(pair[0]), read.writer(pair[1]), Label::Ww, meter)?;
        }
        if let Some(last) = order.last() {
            edges.link_all(&[read.writer(*last)], &rest, Label::Ww, meter)?;
        }
        let mut at_end = Vec::new();
        for of_read in shown {
            let mop = read.mops[of_read.mop as usize];
            let state = self.state[of_read.mop as usize];
            if state == BEYOND {
                if let Some(writer) = last_committed(read, of_read.mop) {
                    edges.link(writer, mop.txn, Label::Wr, meter)?;
                }
                continue;
            }
            let state = state as usize;
            if state > 0 {
                edges.link(read.writer(order[state - 1]), mop.txn, Label::Wr, meter)?;
            }
            match order.get(state) {
                Some(next) => edges.link(mop.txn, read.writer(*next), Label::Rw, meter)?,
                None => at_end.push(mop.txn),
            }
        }
        at_end.sort_unstable();
        at_end.dedup();
        edges.link_all(&at_end, &rest, Label::Rw, meter)
    }
}

/// Returns the writer of a read's last element, skipping failed transactions.
fn last_committed(read: &Transactions<'_>, mop: u32) -> Option<u32> {
    let mop = read.mops[mop as usize];
    let writers = mop.list().iter().rev().filter_map(|element| read.find(mop.key, element));
    writers.map(|write| read.writer(write)).find(|writer| !read.txn(*writer).is_failed())
}

/// The result of comparing one read with the longest read.
#[derive(Clone, Copy)]
struct Shown {
    mop: u32,
    /// The number of distinct elements in the read.
    elements: usize,
    /// Whether those elements are a prefix of the longest read.
    is_prefix: bool,
}

/// An index of the committed reads and the writes of each key.
pub(crate) struct Touches {
    starts: Vec<[u32; 2]>,
    reads: Vec<u32>,
    writes: Vec<u32>,
}

impl Touches {
    pub(crate) fn new(read: &Transactions<'_>, meter: &mut Meter) -> Result<Self, Ended> {
        meter.take::<u32>(4 * (read.keys.len() + 1) + read.mops.len())?;
        let mut starts = vec![[0u32; 2]; read.keys.len() + 1];
        let is_read = |mop: &super::transactions::Mop<'_>| mop.call == Call::Read && read.txn(mop.txn).is_ok();
        for mop in &read.mops {
            let of_key = &mut starts[mop.key as usize + 1];
            of_key[0] += u32::from(is_read(mop));
            of_key[1] += u32::from(mop.write != NONE);
        }
        for key in 0..read.keys.len() {
            let [reads, writes] = starts[key];
            starts[key + 1][0] += reads;
            starts[key + 1][1] += writes;
        }
        let [all_reads, all_writes] = starts[read.keys.len()];
        let mut next = starts.clone();
        let (mut reads, mut writes) = (vec![0; all_reads as usize], vec![0; all_writes as usize]);
        for (at, mop) in read.mops.iter().enumerate() {
            let of_key = &mut next[mop.key as usize];
            if is_read(mop) {
                reads[of_key[0] as usize] = at as u32;
                of_key[0] += 1;
            } else if mop.write != NONE {
                writes[of_key[1] as usize] = mop.write;
                of_key[1] += 1;
            }
        }
        Ok(Touches { starts, reads, writes })
    }

    pub(crate) fn reads(&self, key: u32) -> &[u32] {
        let key = key as usize;
        &self.reads[self.starts[key][0] as usize..self.starts[key + 1][0] as usize]
    }

    pub(crate) fn writes(&self, key: u32) -> &[u32] {
        let key = key as usize;
        &self.writes[self.starts[key][1] as usize..self.starts[key + 1][1] as usize]
    }

    pub(crate) fn give(self, meter: &mut Meter) {
        meter.give::<u32>(2 * self.starts.len() + self.reads.len() + self.writes.len());
    }
}
