//! E6: a copy that begins to count holds all that its sources held when it was made.
//!
//! The ledger looks at the end, when comparisons and reads have made up for whatever a copy lacked while it counted. This looks at
//! the disks in the two moments that matter. Chains have their own rule ([`super::chains`]).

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
    /// Whether nodes fill copies themselves; a service that the run plays does it by reads.
    are_streamed: bool,
    /// The latest change that any node acts by.
    epoch: Epoch,
    /// Copies that do not count yet, by key and node.
    filling: BTreeMap<(usize, usize), Filling>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Filling {
    life: Epoch,
    /// What each source held.
    owed: Vec<(usize, Summary)>,
    /// So many of them need not have brought it.
    spared: usize,
}

impl Copies {
    pub(super) fn new(are_streamed: bool) -> Self {
        Self { are_streamed, ..Self::default() }
    }

    /// Whether a change is acted by for the first time, and has to be looked at.
    pub(super) fn is_news(&mut self, epoch: Epoch) -> bool {
        let before = self.epoch;
        self.epoch = before.max(epoch);
        self.are_streamed && epoch > before
    }

    /// A disk may lose what it has: nothing that it held is owed, nor anything that it was brought.
    pub(super) fn harmed(&mut self, node: usize) {
        for ((_, target), filling) in &mut self.filling {
            filling.owed.retain(|(source, _)| *source != node && *target != node);
        }
    }

    /// These are the homes of a key from now on.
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
                // Of a register one source in every majority is enough.
                let others = replicas.old_homes().filter(|other| other.node != home.node).count();
                let spared = if facts.register { others.saturating_sub(facts.n().div_ceil(2).into()) } else { 0 };
                let mut filling = filling.unwrap_or_else(|| Filling { life: home.life, owed: owed.collect(), spared });
                // A home that has moved away meanwhile is no source: what was acknowledged is with those that stay or came.
                filling.owed.retain(|(source, _)| replicas.old_homes().any(|home| index(home) == *source));
                self.filling.insert((key, index(home)), filling);
            } else if let Some(Filling { owed, spared, .. }) = filling {
                let held = durable.held(index(home), key);
                if let Some((source, had)) = owed.iter().filter(|(_, had)| !held.covers(had)).nth(spared) {
                    let (source, held, had) = (node_name(*source), show(held), show(had));
                    let words =
                        format!("the new copy of {} counts with {held}; {source} held {had} before it", home.node);
                    return broken(Property::WholeCopies, words);
                }
            }
        }
        Ok(())
    }
}
