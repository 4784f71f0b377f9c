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

use super::budget::{BudgetExhausted, Meter};
use super::direct_anomalies::DirectAnomalies;
use super::graph::{Edges, Label};
use super::level::Shape;
use super::transactions::{Call, KeyType, NONE, Transactions};

/// Marks a read that contains elements outside the trusted prefix.
pub(crate) const UNTRUSTED: u32 = NONE - 1;

/// The inferred version order of all list keys.
pub(crate) struct Lists {
    /// For each key, its longest read, or `NONE`.
    pub(crate) longest: Vec<u32>,
    /// For each write, its position among the committed, trusted writes of its key, or `NONE`.
    pub(crate) position: Vec<u32>,
    /// For each read, the number of committed, trusted elements it contains, or `UNTRUSTED`. `NONE` for other
    /// micro-operations.
    pub(crate) prefix_len: Vec<u32>,
}

/// The longest read of a key, with duplicates removed.
struct LongestRead<'a> {
    raw: &'a [Value],
    /// For each distinct element, the index of its write, or `NONE` if it was never written.
    writes: Vec<u32>,
    /// For each prefix length, the number of distinct elements in it. Empty if all elements are distinct.
    distinct: Vec<u32>,
    elements: Vec<&'a Value>,
}

impl<'a> LongestRead<'a> {
    fn new(parsed: &Transactions<'a>, key: u32, raw: &'a [Value], position: &mut [u32]) -> Self {
        let mut longest = LongestRead { raw, writes: Vec::new(), distinct: Vec::new(), elements: Vec::new() };
        let mut unwritten: FastSet<&Value> = FastSet::default();
        for (at, element) in raw.iter().enumerate() {
            let write = parsed.find_write(key, element);
            let is_new = match write {
                Some(write) => std::mem::replace(&mut position[write as usize], 0) == NONE,
                None => unwritten.insert(element),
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
        longest.writes.iter().filter(|write| **write != NONE).for_each(|write| position[*write as usize] = NONE);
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
        parsed: &Transactions<'_>,
        edges: &mut Edges,
        anomalies: &mut DirectAnomalies,
        meter: &mut Meter,
    ) -> Result<Self, BudgetExhausted> {
        meter.reserve::<u32>(parsed.keys.len() + parsed.writes.len() + parsed.mops.len())?;
        let mut lists = Lists {
            longest: vec![NONE; parsed.keys.len()],
            position: vec![NONE; parsed.writes.len()],
            prefix_len: vec![NONE; parsed.mops.len()],
        };
        let index = KeyIndex::new(parsed, meter)?;
        for key in 0..parsed.keys.len() as u32 {
            if parsed.key_types[key as usize] == KeyType::List {
                lists.infer_key(parsed, key, index.reads(key), index.writes(key), edges, anomalies, meter)?;
            }
        }
        index.release(meter);
        Ok(lists)
    }

    #[allow(clippy::too_many_arguments)]
    fn infer_key(
        &mut self,
        parsed: &Transactions<'_>,
        key: u32,
        reads: &[u32],
        appends: &[u32],
        edges: &mut Edges,
        anomalies: &mut DirectAnomalies,
        meter: &mut Meter,
    ) -> Result<(), BudgetExhausted> {
        let length = |mop: &u32| parsed.mops[*mop as usize].list().len();
        // On a tie, take the first longest read.
        let longest_read = reads.iter().copied().rev().max_by_key(length);
        let raw = longest_read.map_or(&[][..], |mop| parsed.mops[mop as usize].list());
        self.longest[key as usize] = longest_read.unwrap_or(NONE);
        meter.reserve::<(u32, u32, &Value)>(raw.len())?;
        let longest = LongestRead::new(parsed, key, raw, &mut self.position);
        let (summaries, trusted) = self.compare_reads(parsed, reads, &longest, anomalies, meter)?;
        let committed = self.assign_positions(parsed, &longest, trusted);
        self.assign_prefix_lens(parsed, &longest, &summaries, trusted, &committed);
        self.check_reads(parsed, &longest, &summaries, anomalies, meter)?;
        self.check_future_reads(parsed, appends, anomalies);
        self.check_program_order(parsed, key, appends, anomalies);
        self.add_edges(parsed, &summaries, appends, &longest, &committed, edges, meter)?;
        meter.release::<(u32, u32, &Value)>(raw.len());
        Ok(())
    }

    /// Compares every read with the longest. Returns a summary per read and the length of the trusted prefix, in
    /// distinct elements.
    fn compare_reads<'a>(
        &mut self,
        parsed: &Transactions<'a>,
        reads: &[u32],
        longest: &LongestRead<'a>,
        anomalies: &mut DirectAnomalies,
        meter: &mut Meter,
    ) -> Result<(Vec<ReadSummary>, usize), BudgetExhausted> {
        let mut trusted = longest.writes.len();
        let mut summaries = Vec::with_capacity(reads.len());
        for mop in reads {
            let list = parsed.mops[*mop as usize].list();
            for _ in 0..=list.len() / 64 {
                meter.step()?;
            }
            if longest.raw.starts_with(list) {
                let count = longest.distinct(list.len());
                if count < list.len() {
                    self.report_duplicate(parsed, *mop, anomalies);
                }
                summaries.push(ReadSummary { mop: *mop, elements: count, is_prefix: true });
                continue;
            }
            let unique = distinct(list);
            if unique.len() < list.len() {
                self.report_duplicate(parsed, *mop, anomalies);
            }
            let common = unique.iter().zip(&longest.elements).take_while(|(one, other)| one == other).count();
            let is_prefix = common == unique.len();
            if !is_prefix {
                trusted = trusted.min(common);
                if common < longest.elements.len() {
                    let other = self.longest[parsed.mops[*mop as usize].key as usize];
                    let txns = [parsed.mops[*mop as usize].txn, parsed.mops[other as usize].txn];
                    anomalies.add_reads(parsed, Shape::IncompatibleOrder, &txns, *mop, &[*mop, other]);
                }
            }
            summaries.push(ReadSummary { mop: *mop, elements: unique.len(), is_prefix });
        }
        Ok((summaries, trusted))
    }

    fn report_duplicate(&self, parsed: &Transactions<'_>, mop: u32, anomalies: &mut DirectAnomalies) {
        let mut seen = FastSet::default();
        let list = parsed.mops[mop as usize].list();
        let duplicate = list.iter().find(|element| !seen.insert(*element)).expect("the list contains a duplicate");
        anomalies.add_value(parsed, Shape::DuplicateElements, &[parsed.mops[mop as usize].txn], mop, duplicate);
    }

    /// Assigns positions to the trusted, committed writes. Returns, for each prefix length, the number of such writes
    /// in it.
    fn assign_positions(&mut self, parsed: &Transactions<'_>, longest: &LongestRead<'_>, trusted: usize) -> Vec<u32> {
        let mut committed = vec![0];
        let mut count = 0;
        for write in &longest.writes[..trusted] {
            if *write != NONE && !parsed.txn(parsed.writer(*write)).is_failed() {
                self.position[*write as usize] = count;
                count += 1;
            }
            committed.push(count);
        }
        committed
    }

    fn assign_prefix_lens(
        &mut self,
        parsed: &Transactions<'_>,
        longest: &LongestRead<'_>,
        summaries: &[ReadSummary],
        trusted: usize,
        committed: &[u32],
    ) {
        assert!(trusted <= longest.writes.len());
        for summary in summaries {
            let is_trusted = summary.is_prefix && summary.elements <= trusted;
            self.prefix_len[summary.mop as usize] = if is_trusted { committed[summary.elements] } else { UNTRUSTED };
            assert!(parsed.mops[summary.mop as usize].call == Call::Read);
        }
    }

    /// Checks each read for aborted (G1a), never-written and intermediate (G1b) values.
    fn check_reads<'a>(
        &self,
        parsed: &Transactions<'a>,
        longest: &LongestRead<'a>,
        summaries: &[ReadSummary],
        anomalies: &mut DirectAnomalies,
        meter: &mut Meter,
    ) -> Result<(), BudgetExhausted> {
        let is_failed = |write: &u32| *write != NONE && parsed.txn(parsed.writer(*write)).is_failed();
        let first_failed = longest.writes.iter().position(is_failed).unwrap_or(usize::MAX);
        let first_unwritten = longest.writes.iter().position(|write| *write == NONE).unwrap_or(usize::MAX);
        for summary in summaries {
            meter.step()?;
            let mop = parsed.mops[summary.mop as usize];
            let key = mop.key;
            if summary.is_prefix {
                if first_unwritten < summary.elements {
                    let element = longest.elements[first_unwritten];
                    anomalies.add_value(parsed, Shape::NeverWritten, &[mop.txn], summary.mop, element);
                }
                if first_failed < summary.elements {
                    let writer = parsed.writer(longest.writes[first_failed]);
                    let element = longest.elements[first_failed];
                    anomalies.add_value(parsed, Shape::G1a, &[mop.txn, writer], summary.mop, element);
                }
            } else {
                for element in mop.list() {
                    match parsed.find_write(key, element) {
                        None => anomalies.add_value(parsed, Shape::NeverWritten, &[mop.txn], summary.mop, element),
                        Some(write) if is_failed(&write) => {
                            let txns = [mop.txn, parsed.writer(write)];
                            anomalies.add_value(parsed, Shape::G1a, &txns, summary.mop, element);
                        }
                        Some(_) => {}
                    }
                }
            }
            if let Some(last) = mop.list().last()
                && let Some(write) = self.last_write(parsed, summary, longest, last)
                && !parsed.writes[write as usize].is_final
                && !is_failed(&write)
                && parsed.writer(write) != mop.txn
            {
                anomalies.add_value(parsed, Shape::G1b, &[mop.txn, parsed.writer(write)], summary.mop, last);
            }
        }
        self.check_dirty_updates(parsed, longest, anomalies);
        Ok(())
    }

    /// Returns the write of a read's last element.
    fn last_write<'a>(
        &self,
        parsed: &Transactions<'a>,
        summary: &ReadSummary,
        longest: &LongestRead<'a>,
        last: &'a Value,
    ) -> Option<u32> {
        // Fast path: for a prefix without duplicates, the longest read already has the write.
        let has_no_duplicates = summary.elements == parsed.mops[summary.mop as usize].list().len();
        if summary.is_prefix && has_no_duplicates && longest.distinct.is_empty() && summary.elements > 0 {
            let write = longest.writes[summary.elements - 1];
            return (write != NONE).then_some(write);
        }
        parsed.find_write(parsed.mops[summary.mop as usize].key, last)
    }

    /// Reports dirty updates: a committed append that follows a failed one.
    fn check_dirty_updates(
        &self,
        parsed: &Transactions<'_>,
        longest: &LongestRead<'_>,
        anomalies: &mut DirectAnomalies,
    ) {
        let mut failed = None;
        for write in longest.writes.iter().copied().filter(|write| *write != NONE) {
            let writer = parsed.writer(write);
            if parsed.txn(writer).is_failed() {
                failed = Some(write);
            } else if let Some(aborted) = failed.filter(|_| parsed.txn(writer).is_ok()) {
                let mop = self.longest[parsed.mops[parsed.writes[write as usize].mop as usize].key as usize];
                let txns = [parsed.mops[mop as usize].txn, parsed.writer(aborted), writer];
                let values = [parsed.written(aborted), parsed.written(write)];
                anomalies.add_values(parsed, Shape::DirtyUpdate, &txns, mop, &values);
                failed = None;
            }
        }
    }

    /// Reports transactions that read an element before appending it themselves.
    fn check_future_reads(&self, parsed: &Transactions<'_>, appends: &[u32], anomalies: &mut DirectAnomalies) {
        // The transaction's reads so far. Of the trusted ones only the longest matters, because each is a prefix of the
        // committed elements.
        let (mut txn, mut longest, mut others): (u32, Option<(u32, u32)>, Vec<u32>) = (NONE, None, Vec::new());
        for write in appends {
            let mop = parsed.mops[parsed.writes[*write as usize].mop as usize];
            if mop.txn != txn {
                (txn, longest) = (mop.txn, None);
                others.clear();
            }
            if mop.previous == NONE || !parsed.txn(txn).is_ok() {
                continue;
            }
            let mut before = mop.previous;
            while before != NONE && parsed.mops[before as usize].call == Call::Read {
                match self.prefix_len[before as usize] {
                    state if state < UNTRUSTED => longest = longest.max(Some((state, before))),
                    _ => others.push(before),
                }
                before = parsed.mops[before as usize].previous;
            }
            let position = self.position[*write as usize];
            let trusted = longest.filter(|(state, _)| position < *state).map(|(_, parsed)| parsed);
            let contains_value = |other: &&u32| parsed.mops[**other as usize].list().contains(mop.value);
            if let Some(future_read) = trusted.or_else(|| others.iter().find(contains_value).copied()) {
                anomalies.add_value(parsed, Shape::FutureRead, &[txn], future_read, mop.value);
            }
        }
    }

    /// Checks that a transaction's appends appear in program order, and that a later one never appears without an
    /// earlier one.
    fn check_program_order(
        &self,
        parsed: &Transactions<'_>,
        key: u32,
        appends: &[u32],
        anomalies: &mut DirectAnomalies,
    ) {
        for pair in appends.array_windows() {
            let [first, then] = pair.map(|write| parsed.mops[parsed.writes[write as usize].mop as usize]);
            let [before, after] = pair.map(|write| self.position[write as usize]);
            if first.txn == then.txn && after != NONE && before > after {
                let mop = self.longest[key as usize];
                let txns = [parsed.mops[mop as usize].txn, first.txn];
                anomalies.add_values(parsed, Shape::Internal, &txns, mop, &[first.value, then.value]);
            }
        }
    }

    #[allow(clippy::too_many_arguments)]
    fn add_edges<'a>(
        &self,
        parsed: &Transactions<'a>,
        summaries: &[ReadSummary],
        appends: &[u32],
        longest: &LongestRead<'a>,
        committed: &[u32],
        edges: &mut Edges,
        meter: &mut Meter,
    ) -> Result<(), BudgetExhausted> {
        let order: Vec<u32> = longest.writes[..committed.len() - 1]
            .iter()
            .copied()
            .filter(|write| *write != NONE && self.position[*write as usize] != NONE)
            .collect();
        let mut rest: Vec<u32> = appends
            .iter()
            .filter(|write| self.position[**write as usize] == NONE)
            .map(|write| parsed.writer(*write))
            .filter(|writer| !parsed.txn(*writer).is_failed())
            .collect();
        rest.sort_unstable();
        rest.dedup();
        for &[first, then] in order.array_windows() {
            edges.link(parsed.writer(first), parsed.writer(then), Label::Ww, meter)?;
        }
        if let Some(last) = order.last() {
            edges.link_all(&[parsed.writer(*last)], &rest, Label::Ww, meter)?;
        }
        let mut at_end = Vec::new();
        for summary in summaries {
            let mop = parsed.mops[summary.mop as usize];
            let state = self.prefix_len[summary.mop as usize];
            if state == UNTRUSTED {
                if let Some(writer) = last_committed(parsed, summary.mop) {
                    edges.link(writer, mop.txn, Label::Wr, meter)?;
                }
                continue;
            }
            let state = state as usize;
            if state > 0 {
                edges.link(parsed.writer(order[state - 1]), mop.txn, Label::Wr, meter)?;
            }
            match order.get(state) {
                Some(next) => edges.link(mop.txn, parsed.writer(*next), Label::Rw, meter)?,
                None => at_end.push(mop.txn),
            }
        }
        at_end.sort_unstable();
        at_end.dedup();
        edges.link_all(&at_end, &rest, Label::Rw, meter)
    }
}

/// Returns the writer of a read's last element, skipping failed transactions.
fn last_committed(parsed: &Transactions<'_>, mop: u32) -> Option<u32> {
    let mop = parsed.mops[mop as usize];
    let writers = mop.list().iter().rev().filter_map(|element| parsed.find_write(mop.key, element));
    writers.map(|write| parsed.writer(write)).find(|writer| !parsed.txn(*writer).is_failed())
}

/// The result of comparing one read with the longest read.
#[derive(Clone, Copy)]
struct ReadSummary {
    mop: u32,
    /// The number of distinct elements in the read.
    elements: usize,
    /// Whether those elements are a prefix of the longest read.
    is_prefix: bool,
}

/// An index of the committed reads and the writes of each key.
pub(crate) struct KeyIndex {
    starts: Vec<[u32; 2]>,
    reads: Vec<u32>,
    writes: Vec<u32>,
}

impl KeyIndex {
    pub(crate) fn new(parsed: &Transactions<'_>, meter: &mut Meter) -> Result<Self, BudgetExhausted> {
        meter.reserve::<u32>(4 * (parsed.keys.len() + 1) + parsed.mops.len())?;
        let mut starts = vec![[0u32; 2]; parsed.keys.len() + 1];
        let is_read = |mop: &super::transactions::Mop<'_>| mop.call == Call::Read && parsed.txn(mop.txn).is_ok();
        for mop in &parsed.mops {
            let counts = &mut starts[mop.key as usize + 1];
            counts[0] += u32::from(is_read(mop));
            counts[1] += u32::from(mop.write != NONE);
        }
        for key in 0..parsed.keys.len() {
            let [reads, writes] = starts[key];
            starts[key + 1][0] += reads;
            starts[key + 1][1] += writes;
        }
        let [all_reads, all_writes] = starts[parsed.keys.len()];
        let mut next = starts.clone();
        let (mut reads, mut writes) = (vec![0; all_reads as usize], vec![0; all_writes as usize]);
        for (at, mop) in parsed.mops.iter().enumerate() {
            let counts = &mut next[mop.key as usize];
            if is_read(mop) {
                reads[counts[0] as usize] = at as u32;
                counts[0] += 1;
            } else if mop.write != NONE {
                writes[counts[1] as usize] = mop.write;
                counts[1] += 1;
            }
        }
        Ok(KeyIndex { starts, reads, writes })
    }

    pub(crate) fn reads(&self, key: u32) -> &[u32] {
        let key = key as usize;
        &self.reads[self.starts[key][0] as usize..self.starts[key + 1][0] as usize]
    }

    pub(crate) fn writes(&self, key: u32) -> &[u32] {
        let key = key as usize;
        &self.writes[self.starts[key][1] as usize..self.starts[key + 1][1] as usize]
    }

    pub(crate) fn release(self, meter: &mut Meter) {
        meter.release::<u32>(2 * self.starts.len() + self.reads.len() + self.writes.len());
    }
}
