//! Dependency inference for register keys. A read identifies its write, but not the versions before it.
//!
//! Two facts about the version order are certain. The initial version precedes all others. A transaction that reads a
//! version before its own first write of the key installs a later version (otherwise it would depend on itself, which
//! is G1c). So readers of the initial version precede every writer of the key, and readers of a version precede every
//! transaction that read the same version and then wrote. No further order is assumed unless the caller requests it
//! (see `RegisterOrder`).
//!
//! See Kingsbury and Alvaro, *Elle* (VLDB 2020), section 5.2.

use super::budget::{Ended, Meter};
use super::direct_anomalies::Troubles;
use super::graph::{Edges, Label};
use super::level::Shape;
use super::lists::Touches;
use super::transactions::{Call, Holds, NONE, Transactions};

/// The id of a key's initial version.
const INITIAL: u32 = NONE - 1;

/// Infers the dependency edges of all register keys.
pub(crate) fn infer(
    read: &Transactions<'_>,
    edges: &mut Edges,
    troubles: &mut Troubles,
    meter: &mut Meter,
) -> Result<(), Ended> {
    if !read.holds.contains(&Holds::Register) {
        return Ok(());
    }
    let touches = Touches::new(read, meter)?;
    for key in 0..read.keys.len() as u32 {
        if read.holds[key as usize] == Holds::Register {
            of_key(read, touches.reads(key), touches.writes(key), edges, troubles, meter)?;
        }
    }
    touches.give(meter);
    Ok(())
}

/// The version that a register read observed.
pub(crate) enum Version {
    Initial,
    Written(u32),
    Foreign,
}

pub(crate) fn version(read: &Transactions<'_>, mop: u32) -> Version {
    let mop = read.mops[mop as usize];
    match read.find(mop.key, mop.value) {
        Some(write) => Version::Written(write),
        None if read.is_initial(mop.value) => Version::Initial,
        None => Version::Foreign,
    }
}

fn of_key(
    read: &Transactions<'_>,
    reads: &[u32],
    writes: &[u32],
    edges: &mut Edges,
    troubles: &mut Troubles,
    meter: &mut Meter,
) -> Result<(), Ended> {
    let mut readers: Vec<(u32, u32)> = Vec::with_capacity(reads.len());
    for at in reads {
        meter.step()?;
        let mop = read.mops[*at as usize];
        let write = match version(read, *at) {
            Version::Initial => {
                readers.push((INITIAL, mop.txn));
                continue;
            }
            Version::Foreign => {
                troubles.add_value(read, Shape::NeverWritten, &[mop.txn], *at, mop.value);
                continue;
            }
            Version::Written(write) => write,
        };
        let writer = read.writer(write);
        if writer == mop.txn {
            if read.writes[write as usize].mop > *at {
                troubles.add_value(read, Shape::FutureRead, &[mop.txn], *at, mop.value);
            }
        } else if read.txn(writer).is_failed() {
            troubles.add_value(read, Shape::G1a, &[mop.txn, writer], *at, mop.value);
        } else {
            if !read.writes[write as usize].is_final {
                troubles.add_value(read, Shape::G1b, &[mop.txn, writer], *at, mop.value);
            }
            edges.link(writer, mop.txn, Label::Wr, meter)?;
            readers.push((write, mop.txn));
        }
    }
    readers.sort_unstable();
    readers.dedup();
    let mut writers: Vec<u32> = writes.iter().map(|write| read.writer(*write)).collect();
    writers.retain(|writer| !read.txn(*writer).is_failed());
    writers.sort_unstable();
    writers.dedup();
    let of_version = |wanted: u32| {
        let first = readers.partition_point(|(version, _)| *version < wanted);
        let after = readers.partition_point(|(version, _)| *version <= wanted);
        readers[first..after].iter().map(|(_, txn)| *txn).collect::<Vec<u32>>()
    };
    edges.link_all(&of_version(INITIAL), &writers, Label::Rw, meter)?;
    let updates = updates(read, writes);
    for of_one in updates.chunk_by(|one, other| one.0 == other.0) {
        let updaters: Vec<u32> = of_one.iter().map(|(_, txn)| *txn).collect();
        edges.link_all(&of_version(of_one[0].0), &updaters, Label::Rw, meter)?;
    }
    Ok(())
}

/// Returns (version, transaction) pairs for the transactions that read a written version of the key before their first
/// write to it.
fn updates(read: &Transactions<'_>, writes: &[u32]) -> Vec<(u32, u32)> {
    let mut updates = Vec::new();
    for write in writes {
        let mop = read.mops[read.writes[*write as usize].mop as usize];
        let mut before = mop.before;
        if !read.txn(mop.txn).is_ok() {
            continue;
        }
        let start = updates.len();
        while before != NONE {
            let earlier = read.mops[before as usize];
            if earlier.call != Call::Read {
                // This is not the transaction's first write of the key; its earlier reads were counted with that one.
                updates.truncate(start);
                break;
            }
            if let Some(seen) = read.find(mop.key, earlier.value)
                && read.writer(seen) != mop.txn
            {
                updates.push((seen, mop.txn));
            }
            before = earlier.before;
        }
    }
    updates.sort_unstable();
    updates.dedup();
    updates
}
