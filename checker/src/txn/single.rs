//! Anomalies that need no version order: internal inconsistency and lost update.
//!
//! *Internal*: a transaction's read contradicts its own earlier reads and writes of the key. (`Lists` detects the other
//! form: a read that has two appends of one transaction in the wrong order.)
//!
//! *Lost update*: two committed transactions read the same version of a key and then both write the key. Whichever
//! write comes first, the other ignores it.
//!
//! See Cerone, Bernardi and Gotsman (CONCUR 2015), axiom INT, and Bailis et al. (VLDB 2014), section 5.1.1.

use crate::Value;
use crate::history::value::FastMap;

use super::budget::{Ended, Meter};
use super::direct_anomalies::Troubles;
use super::level::Shape;
use super::lists::{BEYOND, Lists};
use super::transactions::{Call, Holds, NONE, Transactions};

/// Checks each transaction for internal consistency, then checks for lost updates.
pub(crate) fn judge(
    read: &Transactions<'_>,
    lists: &Lists,
    troubles: &mut Troubles,
    meter: &mut Meter,
) -> Result<(), Ended> {
    for (at, mop) in read.mops.iter().enumerate() {
        meter.step()?;
        if mop.call == Call::Read && mop.before != NONE && read.txn(mop.txn).is_ok() {
            let contradicts = match read.holds[mop.key as usize] {
                Holds::List => !fits_list(read, at as u32),
                Holds::Register | Holds::Unknown => !fits_register(read, at as u32),
            };
            if contradicts {
                troubles.add_value(read, Shape::Internal, &[mop.txn], at as u32, mop.value);
            }
        }
    }
    lost_updates(read, lists, troubles, meter)
}

/// Returns whether a list read agrees with the transaction's earlier reads and appends.
fn fits_list(read: &Transactions<'_>, at: u32) -> bool {
    let mop = read.mops[at as usize];
    let shown = mop.list();
    let mut end = shown.len();
    let mut before = mop.before;
    while before != NONE {
        let earlier = read.mops[before as usize];
        if earlier.call == Call::Read {
            return shown[..end] == *earlier.list();
        }
        if end == 0 || shown[end - 1] != *earlier.value {
            return false;
        }
        end -= 1;
        before = earlier.before;
    }
    true
}

/// Returns whether a register read returns the value that the transaction last read or wrote.
fn fits_register(read: &Transactions<'_>, at: u32) -> bool {
    let mop = read.mops[at as usize];
    let earlier = read.mops[mop.before as usize];
    earlier.value == mop.value
        || earlier.call == Call::Read && read.is_initial(earlier.value) && read.is_initial(mop.value)
}

/// Returns the read that `write` is based on: the transaction's first read of the key, if `write` is its first write of
/// the key and follows that read.
///
/// For a register, a read of another transaction's value also counts if it follows an earlier write of this
/// transaction. That read is an internal anomaly too, but the lost update still stands.
fn update_of(read: &Transactions<'_>, write: u32) -> Option<u32> {
    let key = read.mops[write as usize].key as usize;
    let mut at = read.mops[write as usize].before;
    let mut first = None::<u32>;
    while at != NONE {
        let earlier = read.mops[at as usize];
        if earlier.call != Call::Read {
            let is_anothers = |first: &u32| read.mops[*first as usize].value != earlier.value;
            return first.filter(|first| read.holds[key] == Holds::Register && is_anothers(first));
        }
        first = Some(at);
        at = earlier.before;
    }
    first
}

fn lost_updates(
    read: &Transactions<'_>,
    lists: &Lists,
    troubles: &mut Troubles,
    meter: &mut Meter,
) -> Result<(), Ended> {
    // Group by key and then by the version read. A trusted list is identified by its prefix length, anything else by
    // its value.
    let mut updates: Vec<(u32, u32, u32)> = Vec::new();
    let mut others: FastMap<(u32, &Value), u32> = FastMap::default();
    for write in &read.writes {
        meter.step()?;
        let mop = read.mops[write.mop as usize];
        if !read.txn(mop.txn).is_ok() {
            continue;
        }
        let Some(first) = update_of(read, write.mop) else { continue };
        let (seen, state) = (read.mops[first as usize], lists.state[first as usize]);
        let version = if state < BEYOND {
            state
        } else {
            meter.take::<((u32, &Value), u32, u64)>(1)?;
            let next = others.len() as u32;
            NONE - *others.entry((mop.key, seen.value)).or_insert(next)
        };
        meter.take::<(u32, u32, u32)>(1)?;
        updates.push((mop.key, version, first));
    }
    updates.sort_unstable();
    for pair in updates.windows(2) {
        let (one, other) = (read.mops[pair[0].2 as usize], read.mops[pair[1].2 as usize]);
        let same = (pair[0].0, pair[0].1) == (pair[1].0, pair[1].1);
        // Two reads with the same trusted prefix may still differ in aborted elements.
        if same && one.txn != other.txn && one.list() == other.list() {
            troubles.add_value(read, Shape::LostUpdate, &[one.txn, other.txn], pair[0].2, one.value);
        }
    }
    Ok(())
}
