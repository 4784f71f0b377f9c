//! Checks that a new replica, when it becomes in sync, holds everything that its sources held when it was created.
//!
//! The check of acknowledged writes runs only at the end, when anti-entropy and read repair may have hidden the gap.
//! This oracle inspects the disks when the transfer starts and when it completes. Chains are checked by their own
//! oracle.

use super::durable::Durable;
use super::property::{Judgement, Property, broken, node_name, show};
use crate::keys::KeyFacts;
use quorate_core::cluster::{Home, Replicas};
use quorate_core::types::id::Epoch;
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Copies {
    /// Whether the nodes stream data to new replicas themselves. A simulated configuration service fills them with
    /// reads instead.
    are_streamed: bool,
    /// The latest epoch that any node has applied.
    epoch: Epoch,
    /// Replicas that are not yet in sync, by key and node.
    filling: BTreeMap<(usize, usize), Filling>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Filling {
    life: Epoch,
    /// The versions that each source held when the transfer began.
    owed: Vec<(usize, Summary)>,
    /// The number of sources whose data may be missing.
    spared: usize,
}

impl Copies {
    pub(super) fn new(are_streamed: bool) -> Self {
        Self { are_streamed, ..Self::default() }
    }

    /// Records `epoch`, and returns whether it is applied for the first time and must be checked.
    pub(super) fn is_news(&mut self, epoch: Epoch) -> bool {
        let before = self.epoch;
        self.epoch = before.max(epoch);
        self.are_streamed && epoch > before
    }

    /// Records that the disk of `node` may lose data. Nothing that it held or received is required any more.
    pub(super) fn harmed(&mut self, node: usize) {
        for ((_, target), filling) in &mut self.filling {
            filling.owed.retain(|(source, _)| *source != node && *target != node);
        }
    }

    /// Records the new replica set of a key, and checks each replica that has become in sync.
    pub(super) fn placed(
        &mut self,
        (key, facts): (usize, &KeyFacts),
        replicas: Replicas<'_>,
        durable: &Durable,
        is_sound: impl Fn(usize) -> bool,
    ) -> Judgement {
        let index = |home: Home| home.node.0 as usize - 1;
        for home in replicas.homes() {
            let filling = self.filling.remove(&(key, index(home))).filter(|filling| filling.life == home.life);
            if replicas.is_filled_later(home.node) {
                let sources =
                    replicas.old_homes().filter(|source| source.counted).map(index).filter(|at| is_sound(*at));
                let owed = sources.map(|source| (source, durable.held(source, key).clone()));
                // For a register it is enough to have the data of one source from every majority.
                let others = replicas.old_homes().filter(|other| other.node != home.node).count();
                let spared = if facts.register { others.saturating_sub(facts.n().div_ceil(2).into()) } else { 0 };
                let mut filling = filling.unwrap_or_else(|| Filling { life: home.life, owed: owed.collect(), spared });
                // A replica that has since left is no longer a source: its acknowledged writes are on the remaining or
                // new replicas.
                filling.owed.retain(|(source, _)| replicas.old_homes().any(|home| index(home) == *source));
                self.filling.insert((key, index(home)), filling);
            } else if let Some(Filling { owed, spared, .. }) = filling {
                let held = durable.held(index(home), key);
                if let Some((source, had)) = owed.iter().filter(|(_, had)| !held.covers(had)).nth(spared) {
                    let (source, held, had) = (node_name(*source), show(held), show(had));
                    let words = format!(
                        "the new replica on {} is marked in sync with {held}, but source {source} held {had} \
                             when the transfer began",
                        home.node
                    );
                    return broken(Property::WholeCopies, words);
                }
            }
        }
        Ok(())
    }
}
