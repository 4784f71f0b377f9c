//! Who would notice that a disk was put back.
//!
//! A copy of a disk that nobody has marked passes for what it was, unless somebody remembers more of its owner: a later boot,
//! which members have on their own disks, or more of its log, which they keep in memory. A node that has started again counts
//! once a majority, itself included, knows of nothing that it has lost. So a copy can deceive a cluster only where that many
//! may have forgotten, or never knew. Then nothing is demanded any more that leans on disks; anywhere else everything is.
//!
//! A log whose newest batch has rotted, and has no sound mark behind it, is such a copy as well.
//!
//! What somebody remembers follows here from what was delivered, not from what he says.

use quorate_core::io::message::Sender;
use quorate_core::types::id::{Boot, Epoch, Incarnation, LogPosition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// See the module's page. Kept for plans alone in which there may be such a copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Witnesses {
    /// What a node knows of another: who, and of whom.
    known: BTreeMap<(usize, usize), Known>,
    suspects: BTreeMap<usize, Suspect>,
    /// The life in which each node has counted last.
    lives: BTreeMap<usize, Incarnation>,
    /// Of which life the boots were that have introduced themselves, by their nonces.
    introduced: BTreeMap<u64, Incarnation>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Known {
    life: Incarnation,
    /// The latest boot of that life that it has accepted; on its disk.
    boot: Boot,
    /// The boot that it accepts, and how much of its log that has called durable; in its memory.
    accepted: Option<Boot>,
    heard: LogPosition,
}

/// A node on a copy that was put back, until it counts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Suspect {
    life: Incarnation,
    /// How far the copy reaches, and the boot that has begun on it.
    start: Option<(LogPosition, Boot)>,
    /// Who may have forgotten more than that, at some time since.
    vouchers: BTreeSet<usize>,
    /// How many changes of the cluster were known to any of those who have accepted it since.
    told: Epoch,
}

impl Witnesses {
    /// An older copy of a node's disk is put in its place.
    pub(crate) fn put_back(&mut self, node: usize) {
        self.lost_disk(node);
        self.suspects.insert(node, Suspect::default());
    }

    /// A node's disk was taken away, with what it knew.
    pub(crate) fn lost_disk(&mut self, node: usize) {
        self.known.retain(|(who, _), _| *who != node);
        self.suspects.remove(&node);
    }

    /// A process has begun.
    pub(crate) fn started(&mut self, node: usize, nodes: usize, sender: Option<Sender>) {
        for ((who, _), known) in &mut self.known {
            if *who == node {
                (known.accepted, known.heard) = (None, LogPosition(0));
            }
        }
        let Self { known, suspects, lives, .. } = self;
        if sender.is_none_or(|sender| lives.get(&node) != Some(&sender.incarnation)) {
            // A life that has never counted has nothing to deny.
            suspects.remove(&node);
        }
        let vouches = |who: usize, of: usize, life: Incarnation, (recovered, boot): (LogPosition, Boot)| {
            let known = known.get(&(who, of)).copied().unwrap_or_default();
            known.life != life || (known.boot < boot && known.heard <= recovered)
        };
        if let (Some(suspect), Some(sender)) = (suspects.get_mut(&node), sender) {
            // What a copy has lost stays lost, however much is written behind it.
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

    /// A boot introduces itself to somebody.
    pub(crate) fn introduced(&mut self, life: Incarnation, nonce: u64) {
        self.introduced.insert(nonce, life);
    }

    /// A node that has read the changes up to `read` tells another that it knows that boot of it, which may have begun another
    /// life since.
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

    /// A message arrives.
    pub(crate) fn hears(&mut self, node: usize, of: usize, sender: &Sender) {
        // Each life counts its boots anew, and a late message of an earlier one is not heard.
        let is_accepted = |known: &&mut Known| (known.life, known.accepted) == (sender.incarnation, Some(sender.boot));
        if let Some(known) = self.known.get_mut(&(node, of)).filter(is_accepted) {
            known.heard = known.heard.max(sender.position);
        }
    }

    /// A node counts from now on. If it is on a copy of its disk, tells how many others may have forgotten what that has lost,
    /// and up to which change it can know the cluster from them.
    pub(crate) fn counts(&mut self, node: usize, life: Incarnation) -> Option<(usize, Epoch)> {
        self.lives.insert(node, life);
        self.suspects.remove(&node).map(|suspect| (suspect.vouchers.len(), suspect.told))
    }
}
