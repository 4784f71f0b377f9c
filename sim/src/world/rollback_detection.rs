//! Rollback detection model: tracks which peers would notice that a node's disk was restored from an older copy.
//!
//! An unmarked copy of a disk passes as current unless a peer remembers a later state of its node: a later boot number,
//! which peers store on disk, or a later log position, which they keep in memory. A restarted node becomes a full
//! member once a majority, including itself, knows of nothing that it has lost. A copy can therefore go undetected only
//! if that many nodes may have forgotten the later state, or never knew it. In that case the properties that rely on
//! disks are waived; in every other case they all apply.
//!
//! A WAL whose newest batch has rotted, with no intact commit marker after it, counts as such a copy too.
//!
//! What a peer remembers is derived from the messages delivered to it, not from what it reports.

use quorate_core::io::message::Sender;
use quorate_core::types::id::{Boot, Epoch, Incarnation, LogPosition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Tracks what each node remembers about its peers. Kept only for plans in which a rollback can happen.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Witnesses {
    /// Each node's knowledge of each peer, by observer and peer.
    known: BTreeMap<(usize, usize), Known>,
    suspects: BTreeMap<usize, Suspect>,
    /// The incarnation in which each node was last a full member.
    lives: BTreeMap<usize, Incarnation>,
    /// The incarnation of each boot that has introduced itself, by nonce.
    introduced: BTreeMap<u64, Incarnation>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Known {
    life: Incarnation,
    /// The latest boot of that incarnation that the observer has accepted. Stored on its disk.
    boot: Boot,
    /// The boot that the observer currently accepts, and (`durable_position`) the highest log position that boot has
    /// reported as durable. Kept in memory.
    accepted: Option<Boot>,
    heard: LogPosition,
}

/// A node that runs on a rolled-back disk and is not yet a full member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Suspect {
    life: Incarnation,
    /// The log position that the copy reaches, and the boot that started on it.
    start: Option<(LogPosition, Boot)>,
    /// The peers that, at some time since the rollback, may have remembered no later state.
    vouchers: BTreeSet<usize>,
    /// The highest epoch known to any peer that has accepted the node since.
    told: Epoch,
}

impl Witnesses {
    /// Records that a node's disk was replaced by an older copy.
    pub(crate) fn put_back(&mut self, node: usize) {
        self.lost_disk(node);
        self.suspects.insert(node, Suspect::default());
    }

    /// Records that a node's disk was lost, and with it the node's knowledge of its peers.
    pub(crate) fn lost_disk(&mut self, node: usize) {
        self.known.retain(|(who, _), _| *who != node);
        self.suspects.remove(&node);
    }

    /// Records that a process has started.
    pub(crate) fn started(&mut self, node: usize, nodes: usize, sender: Option<Sender>) {
        for ((who, _), known) in &mut self.known {
            if *who == node {
                (known.accepted, known.heard) = (None, LogPosition(0));
            }
        }
        let Self { known, suspects, lives, .. } = self;
        if sender.is_none_or(|sender| lives.get(&node) != Some(&sender.incarnation)) {
            // An incarnation that was never a full member has acknowledged nothing that it could lose.
            suspects.remove(&node);
        }
        let vouches = |who: usize, of: usize, life: Incarnation, (recovered, boot): (LogPosition, Boot)| {
            let known = known.get(&(who, of)).copied().unwrap_or_default();
            known.life != life || (known.boot < boot && known.heard <= recovered)
        };
        if let (Some(suspect), Some(sender)) = (suspects.get_mut(&node), sender) {
            // The data that the copy lacks stays lost, however much is written afterwards.
            let recovered = suspect.start.map_or(sender.position, |(recovered, _)| recovered);
            let start = (recovered, sender.boot);
            (suspect.life, suspect.start) = (sender.incarnation, Some(start));
            let life = suspect.life;
            suspect.vouchers.extend((0..nodes).filter(|&who| who != node && vouches(who, node, life, start)));
        }
        for (&of, suspect) in suspects.iter_mut().filter(|(of, _)| **of != node) {
            if suspect.start.is_some_and(|start| vouches(node, of, suspect.life, start)) {
                suspect.vouchers.insert(node);
            }
        }
    }

    /// Records that a boot introduces itself to a peer.
    pub(crate) fn introduced(&mut self, life: Incarnation, nonce: u64) {
        self.introduced.insert(nonce, life);
    }

    /// Records that `node`, which has applied the changes up to `applied_epoch`, accepts a boot of `peer`. The peer may
    /// have started another incarnation since.
    pub(crate) fn accepts(&mut self, (node, read): (usize, Epoch), of: usize, (boot, nonce): (Boot, u64)) {
        if let Some(suspect) = self.suspects.get_mut(&of) {
            suspect.told = suspect.told.max(read);
        }
        let Some(&life) = self.introduced.get(&nonce) else { return };
        let known = self.known.entry((node, of)).or_default();
        if known.life != life {
            *known = Known { life, ..Known::default() };
        }
        (known.boot, known.accepted) = (known.boot.max(boot), Some(boot));
    }

    /// Records that `node` receives a message from `peer`.
    pub(crate) fn hears(&mut self, node: usize, of: usize, sender: &Sender) {
        // Boot numbers restart with each incarnation, and a late message from an earlier one is ignored.
        let is_accepted = |known: &&mut Known| (known.life, known.accepted) == (sender.incarnation, Some(sender.boot));
        if let Some(known) = self.known.get_mut(&(node, of)).filter(is_accepted) {
            known.heard = known.heard.max(sender.position);
        }
    }

    /// Records that a node has become a full member. If its disk was rolled back, returns the number of peers that may
    /// not remember the lost state, and the highest epoch that it can have learned from them.
    pub(crate) fn counts(&mut self, node: usize, life: Incarnation) -> Option<(usize, Epoch)> {
        self.lives.insert(node, life);
        self.suspects.remove(&node).map(|suspect| (suspect.vouchers.len(), suspect.told))
    }
}
