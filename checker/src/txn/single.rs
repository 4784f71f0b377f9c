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

use super::budget::{BudgetExhausted, Meter};
use super::direct_anomalies::DirectAnomalies;
use super::level::Shape;
use super::lists::{Lists, UNTRUSTED};
use super::transactions::{Call, KeyType, NONE, Transactions};

/// Checks each transaction for internal consistency, then checks for lost updates.
pub(crate) fn check_internal_and_lost_updates(
    parsed: &Transactions<'_>,
    lists: &Lists,
    anomalies: &mut DirectAnomalies,
    meter: &mut Meter,
) -> Result<(), BudgetExhausted> {
    for (at, mop) in parsed.mops.iter().enumerate() {
        meter.step()?;
        if mop.call == Call::Read && mop.previous != NONE && parsed.txn(mop.txn).is_ok() {
            let contradicts = match parsed.key_types[mop.key as usize] {
                KeyType::List => !is_list_read_consistent(parsed, at as u32),
                KeyType::Register | KeyType::Unknown => !is_register_read_consistent(parsed, at as u32),
            };
            if contradicts {
                anomalies.add_value(parsed, Shape::Internal, &[mop.txn], at as u32, mop.value);
            }
        }
    }
    check_lost_updates(parsed, lists, anomalies, meter)
}

/// Returns whether a list read agrees with the transaction's earlier reads and appends.
fn is_list_read_consistent(parsed: &Transactions<'_>, at: u32) -> bool {
    let mop = parsed.mops[at as usize];
    let observed = mop.list();
    let mut end = observed.len();
    let mut before = mop.previous;
    while before != NONE {
        let earlier = parsed.mops[before as usize];
        if earlier.call == Call::Read {
            return observed[..end] == *earlier.list();
        }
        if end == 0 || observed[end - 1] != *earlier.value {
            return false;
        }
        end -= 1;
        before = earlier.previous;
    }
    true
}

/// Returns whether a register read returns the value that the transaction last read or wrote.
fn is_register_read_consistent(parsed: &Transactions<'_>, at: u32) -> bool {
    let mop = parsed.mops[at as usize];
    let earlier = parsed.mops[mop.previous as usize];
    earlier.value == mop.value
        || earlier.call == Call::Read && parsed.is_initial(earlier.value) && parsed.is_initial(mop.value)
}

/// Returns the read that `write` is based on: the transaction's first read of the key, if `write` is its first write of
/// the key and follows that read.
///
/// For a register, a read of another transaction's value also counts if it follows an earlier write of this
/// transaction. That read is an internal anomaly too, but the lost update still stands.
fn base_read_of(parsed: &Transactions<'_>, write: u32) -> Option<u32> {
    let key = parsed.mops[write as usize].key as usize;
    let mut at = parsed.mops[write as usize].previous;
    let mut first = None::<u32>;
    while at != NONE {
        let earlier = parsed.mops[at as usize];
        if earlier.call != Call::Read {
            let is_foreign_value = |first: &u32| parsed.mops[*first as usize].value != earlier.value;
            return first.filter(|first| parsed.key_types[key] == KeyType::Register && is_foreign_value(first));
        }
        first = Some(at);
        at = earlier.previous;
    }
    first
}

fn check_lost_updates(
    parsed: &Transactions<'_>,
    lists: &Lists,
    anomalies: &mut DirectAnomalies,
    meter: &mut Meter,
) -> Result<(), BudgetExhausted> {
    // Group by key and then by the version read. A trusted list is identified by its prefix length, anything else by
    // its value.
    let mut updates: Vec<(u32, u32, u32)> = Vec::new();
    let mut version_ids: FastMap<(u32, &Value), u32> = FastMap::default();
    for write in &parsed.writes {
        meter.step()?;
        let mop = parsed.mops[write.mop as usize];
        if !parsed.txn(mop.txn).is_ok() {
            continue;
        }
        let Some(first) = base_read_of(parsed, write.mop) else { continue };
        let (seen, state) = (parsed.mops[first as usize], lists.prefix_len[first as usize]);
        let version = if state < UNTRUSTED {
            state
        } else {
            meter.reserve::<((u32, &Value), u32, u64)>(1)?;
            let next = version_ids.len() as u32;
            NONE - *version_ids.entry((mop.key, seen.value)).or_insert(next)
        };
        meter.reserve::<(u32, u32, u32)>(1)?;
        updates.push((mop.key, version, first));
    }
    updates.sort_unstable();
    for pair in updates.windows(2) {
        let (one, other) = (parsed.mops[pair[0].2 as usize], parsed.mops[pair[1].2 as usize]);
        let same = (pair[0].0, pair[0].1) == (pair[1].0, pair[1].1);
        // Two reads with the same trusted prefix may still differ in aborted elements.
        if same && one.txn != other.txn && one.list() == other.list() {
            anomalies.add_value(parsed, Shape::LostUpdate, &[one.txn, other.txn], pair[0].2, one.value);
        }
    }
    Ok(())
}
