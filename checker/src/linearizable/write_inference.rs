//! Write inference: attributes reads to writes by sweeping over time.
//!
//! Even if a value is written twice, a read of it may have only one possible source. The online checker forgets a write
//! once no open or future operation can observe it, and a forgotten write causes no ambiguity. Deletes and values that
//! recur later therefore do not force a search. The result is only an attribution; the verdict and its witness come
//! from the zones algorithm, as for any other key.

use crate::history::value::FastMap;
use crate::history::{History, NEVER, OperationId, Outcome, Time};
use crate::linearizable::online::{Answer, Confirmed, OnlineKey, Stop};
use crate::model::read_groups::{Cluster, Clusters, NONE};
use crate::model::rules::{FailedCas, Identity, Rules, interval};

/// The outcome of write inference.
pub(crate) enum Swept {
    /// Every result was attributed to one write.
    Clusters(Clusters),
    /// Some result could have come from more than one write.
    Undecided,
    /// The result of this operation is impossible, given the operations before it.
    Illegal(OperationId, Stop),
}

/// Attributes the operations of one register key to writes.
pub(crate) fn attribute(history: &History, ids: &[OperationId], rules: &Rules) -> Swept {
    let mut events: Vec<(Time, bool, u32)> = Vec::with_capacity(ids.len() * 2);
    for (at, id) in ids.iter().enumerate() {
        let (start, end) = interval(history, *id);
        events.push((start, false, at as u32));
        // Report an unknown outcome immediately, because the operation will never provide more information.
        events.push((if end == NEVER { start } else { end }, true, at as u32));
    }
    events.sort_unstable();
    let mut key = OnlineKey::new(rules.init.clone(), None);
    key.keep_confirmed();
    let mut of = vec![NONE; ids.len()];
    let mut inequalities = Vec::new();
    for (_, is_return, at) in events {
        let id = ids[at as usize];
        let operation = history.operation(id);
        if !is_return {
            key.on_invoke(u64::from(id), operation);
            continue;
        }
        match key.on_return(u64::from(id), operation, rules.failed_cas) {
            Ok(_) if key.undecided => return Swept::Undecided,
            Ok(Answer::Judged(cluster)) => of[at as usize] = cluster.unwrap_or(NONE),
            Ok(Answer::NotJudged) => {
                debug_assert!(rules.failed_cas == FailedCas::Mismatch && operation.outcome == Outcome::Fail);
                inequalities.push(id);
            }
            Err(stop) => return Swept::Illegal(id, stop),
        }
    }
    Swept::Clusters(gather(ids, of, inequalities, key.take_confirmed()))
}

/// Builds the read groups, renumbering the confirmed groups from the initial one.
fn gather(
    ids: &[OperationId],
    mut of: Vec<u32>,
    inequalities: Vec<OperationId>,
    confirmed: Vec<Confirmed>,
) -> Clusters {
    let numbers: FastMap<u32, u32> = confirmed.iter().zip(0..).map(|(one, at)| (one.cluster, at)).collect();
    let all = confirmed.iter().map(|one| {
        let writer = if one.writer == u64::MAX { NONE } else { one.writer as OperationId };
        Cluster::confirmed(writer, one.source.map_or(NONE, |source| numbers[&source]))
    });
    let all: Vec<Cluster> = all.collect();
    for cluster in of.iter_mut().filter(|cluster| **cluster != NONE) {
        *cluster = numbers[cluster];
    }
    // A write with an unknown outcome is confirmed only through its observers, so assign it to its group here.
    for (number, cluster) in all.iter().enumerate().filter(|(_, cluster)| cluster.writer != NONE) {
        let at = ids.binary_search(&cluster.writer).expect("the writer belongs to this key");
        of[at] = number as u32;
    }
    Clusters { all, of, inequalities, identity: Identity::Value, is_guessed: false }
}
