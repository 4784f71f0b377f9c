//! Dependency inference for register keys. A read identifies its write, but not the versions before it.
//!
//! Two facts about the version order are certain. The initial version precedes all others. A transaction that reads a
//! version before its own first write of the key installs a later version (otherwise it would depend on itself, which
//! is G1c). So readers of the initial version precede every writer of the key, and readers of a version precede every
//! transaction that read the same version and then wrote. No further order is assumed unless the caller requests it
//! (see `RegisterOrder`).
//!
//! See Kingsbury and Alvaro, *Elle* (VLDB 2020), section 5.2.

use super::budget::{BudgetExhausted, Meter};
use super::direct_anomalies::DirectAnomalies;
use super::graph::{Edges, Label};
use super::level::Shape;
use super::lists::KeyIndex;
use super::transactions::{Call, KeyType, NONE, Transactions};

/// The id of a key's initial version.
const INITIAL: u32 = NONE - 1;

/// Infers the dependency edges of all register keys.
pub(crate) fn infer(
    parsed: &Transactions<'_>,
    edges: &mut Edges,
    anomalies: &mut DirectAnomalies,
    meter: &mut Meter,
) -> Result<(), BudgetExhausted> {
    if !parsed.key_types.contains(&KeyType::Register) {
        return Ok(());
    }
    let index = KeyIndex::new(parsed, meter)?;
    for key in 0..parsed.keys.len() as u32 {
        if parsed.key_types[key as usize] == KeyType::Register {
            infer_key(parsed, index.reads(key), index.writes(key), edges, anomalies, meter)?;
        }
    }
    index.release(meter);
    Ok(())
}

/// The version that a register read observed.
pub(crate) enum Version {
    Initial,
    Written(u32),
    NeverWritten,
}

pub(crate) fn version(parsed: &Transactions<'_>, mop: u32) -> Version {
    let mop = parsed.mops[mop as usize];
    match parsed.find_write(mop.key, mop.value) {
        Some(write) => Version::Written(write),
        None if parsed.is_initial(mop.value) => Version::Initial,
        None => Version::NeverWritten,
    }
}

fn infer_key(
    parsed: &Transactions<'_>,
    reads: &[u32],
    writes: &[u32],
    edges: &mut Edges,
    anomalies: &mut DirectAnomalies,
    meter: &mut Meter,
) -> Result<(), BudgetExhausted> {
    let mut readers: Vec<(u32, u32)> = Vec::with_capacity(reads.len());
    for at in reads {
        meter.step()?;
        let mop = parsed.mops[*at as usize];
        let write = match version(parsed, *at) {
            Version::Initial => {
                readers.push((INITIAL, mop.txn));
                continue;
            }
            Version::NeverWritten => {
                anomalies.add_value(parsed, Shape::NeverWritten, &[mop.txn], *at, mop.value);
                continue;
            }
            Version::Written(write) => write,
        };
        let writer = parsed.writer(write);
        if writer == mop.txn {
            if parsed.writes[write as usize].mop > *at {
                anomalies.add_value(parsed, Shape::FutureRead, &[mop.txn], *at, mop.value);
            }
        } else if parsed.txn(writer).is_failed() {
            anomalies.add_value(parsed, Shape::G1a, &[mop.txn, writer], *at, mop.value);
        } else {
            if !parsed.writes[write as usize].is_final {
                anomalies.add_value(parsed, Shape::G1b, &[mop.txn, writer], *at, mop.value);
            }
            edges.link(writer, mop.txn, Label::Wr, meter)?;
            readers.push((write, mop.txn));
        }
    }
    readers.sort_unstable();
    readers.dedup();
    let mut writers: Vec<u32> = writes.iter().map(|write| parsed.writer(*write)).collect();
    writers.retain(|writer| !parsed.txn(*writer).is_failed());
    writers.sort_unstable();
    writers.dedup();
    let readers_of = |wanted: u32| {
        let first = readers.partition_point(|(version, _)| *version < wanted);
        let after = readers.partition_point(|(version, _)| *version <= wanted);
        readers[first..after].iter().map(|(_, txn)| *txn).collect::<Vec<u32>>()
    };
    edges.link_all(&readers_of(INITIAL), &writers, Label::Rw, meter)?;
    let updates = updates(parsed, writes);
    for same_version in updates.chunk_by(|one, other| one.0 == other.0) {
        let updaters: Vec<u32> = same_version.iter().map(|(_, txn)| *txn).collect();
        edges.link_all(&readers_of(same_version[0].0), &updaters, Label::Rw, meter)?;
    }
    Ok(())
}

/// Returns (version, transaction) pairs for the transactions that read a written version of the key before their first
/// write to it.
fn updates(parsed: &Transactions<'_>, writes: &[u32]) -> Vec<(u32, u32)> {
    let mut updates = Vec::new();
    for write in writes {
        let mop = parsed.mops[parsed.writes[*write as usize].mop as usize];
        let mut before = mop.previous;
        if !parsed.txn(mop.txn).is_ok() {
            continue;
        }
        let start = updates.len();
        while before != NONE {
            let earlier = parsed.mops[before as usize];
            if earlier.call != Call::Read {
                // This is not the transaction's first write of the key; its earlier reads were counted with that one.
                updates.truncate(start);
                break;
            }
            if let Some(seen) = parsed.find_write(mop.key, earlier.value)
                && parsed.writer(seen) != mop.txn
            {
                updates.push((seen, mop.txn));
            }
            before = earlier.previous;
        }
    }
    updates.sort_unstable();
    updates.dedup();
    updates
}
