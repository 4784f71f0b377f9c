//! Registers: a read names its write, but not what came before it.
//!
//! What is certain about the order of versions: the initial one comes before all others, and a transaction that reads
//! a version before its own first write of the key installs a later one (the other way round it would depend on itself:
//! G1c). So reads of the initial version come before every write of the key, and reads of a version before whoever read
//! the same version and then wrote. An order that data does not show is not assumed, unless the caller does
//! ([`super::versions`]).
//!
//! Source: Kingsbury and Alvaro, *Elle* (VLDB 2020), section 5.2.

use super::budget::{Ended, Meter};
use super::direct_anomalies::Troubles;
use super::graph::{Edges, Label};
use super::level::Shape;
use super::lists::Touches;
use super::transactions::{Call, Holds, NONE, Transactions};

/// The version that a key begins with.
const INITIAL: u32 = NONE - 1;

/// Infers the edges of all registers.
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

/// What a read of a register shows.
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

/// The transactions that read a written version of the key before their first write of it: version and transaction.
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
                // Not the first write: whatever was read was counted there.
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
