//! What one process has heard of its peers, taken from its inputs and not from its state.
//!
//! The oracles for restraint judge by this. It also bounds the node's view of faulty disks, which other oracles accept.

use super::topics::{DISK, MEMBER_STATE, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::DiskReadiness;
use quorate_core::Input;
use quorate_core::io::effect::{MembershipNotice, Notice};
use quorate_core::io::message::{Body, DiskHealth, DiskMessage};
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Peers {
    /// The members that were declared down before this step, and have given no sign of life since.
    silent: BTreeSet<NodeId>,
    /// The time of each peer's last report, if that was of a full disk.
    full_at: BTreeMap<NodeId, u64>,
    were_full: BTreeSet<NodeId>,
    /// The peers whose last report was of a slow or failed disk.
    bad_disks: BTreeSet<NodeId>,
}

impl Subscriber for Peers {
    const TOPICS: Topics = DISK | MEMBER_STATE;

    fn needs_step(&self, check: &Check<'_>) -> bool {
        !self.silent.is_empty() || !check.avoided.is_empty()
    }
}

impl Peers {
    /// Records what the node has learned before its decisions of this step.
    pub(super) fn on_input(&mut self, check: &Check<'_>) {
        if let Some(Input::Message { from: peer, .. } | Input::PeerBack { peer }) = check.input {
            self.silent.remove(peer);
        }
        if let Some((peer, &Body::Disk(DiskMessage::Space { is_full, health, .. }))) = check.received() {
            self.on_report(check, peer, is_full, health);
        }
        if let Some(Input::DiskFull(true)) = check.input {
            self.were_full.insert(check.id);
        }

        for peer in check.view.node.faulty_disks().iter().filter(|peer| **peer != check.id) {
            check.require_always(DiskReadiness, self.bad_disks.contains(peer), || {
                format!("takes the disk of {peer} for faulty, which that node has not reported")
            });
        }
    }

    /// Records the verdicts of the failure detector, which may have come after the decisions of this step.
    pub(super) fn on_effects(&mut self, check: &Check<'_>) {
        for notice in check.notices() {
            match notice {
                Notice::Membership(MembershipNotice::Down { node }) => drop(self.silent.insert(*node)),
                Notice::Membership(MembershipNotice::Alive { node } | MembershipNotice::Suspected { node }) => {
                    self.silent.remove(node);
                }
                _ => {}
            }
        }
    }

    pub(super) fn is_silent(&self, member: NodeId) -> bool {
        self.silent.contains(&member)
    }

    /// Returns whether a member has reported a full disk too recently for that report to have expired.
    pub(super) fn is_full(&self, check: &Check<'_>, member: NodeId) -> bool {
        self.full_at.get(&member).is_some_and(|at| check.now() < at + check.view.config.probe_interval.as_micros())
    }

    pub(super) fn was_full(&self, member: NodeId) -> bool {
        self.were_full.contains(&member)
    }

    fn on_report(&mut self, check: &Check<'_>, peer: NodeId, is_full: bool, health: Option<DiskHealth>) {
        let is_accepted = check.is_admitted_message() && !check.has_forced_recovery;

        self.were_full.extend(is_full.then_some(peer));
        self.full_at.remove(&peer);
        self.full_at.extend((is_full && is_accepted).then_some((peer, check.now())));

        match health {
            Some(DiskHealth::Slow(_) | DiskHealth::Failed) => drop(self.bad_disks.insert(peer)),
            Some(DiskHealth::Normal(_)) if is_accepted => drop(self.bad_disks.remove(&peer)),
            Some(DiskHealth::Normal(_)) | None => {}
        }
    }
}
