//! Peer validation: decides which boot of each peer this node accepts messages from, and which it rejects.

use super::{Identity, IdentityStatus, PendingWrite, has_left, is_current};
use crate::io::effect::IdentityNotice;
use crate::io::message::{
    Body, ConfigLogMessage, ForwardMessage, IdentityMessage, IdentityRefusal, MembershipMessage, Message,
};
use crate::io::storage_op::PeerPosition;
use crate::io::storage_op::{Fact, KnownPeer};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, Incarnation, LogPosition, NodeId, Owner};
use crate::types::limits::Limit;
use alloc::collections::VecDeque;
use serde::{Deserialize, Serialize};

/// Maximum number of rejected disk lineages remembered per peer.
const MAX_REJECTED_LINEAGES: usize = 8;

/// This process's view of the log of one incarnation of a peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PeerLog {
    /// The highest position that the peer has advertised as durable.
    durable_position: LogPosition,
    /// The lineage of the disk with which the peer was last accepted.
    pub(super) accepted_lineage: Option<u64>,
    /// Rejected disk lineages, latest last. Such a disk's log and boot counter grow with every restart, but its lost
    /// data stays lost.
    rejected_lineages: VecDeque<u64>,
}

impl PeerLog {
    pub(super) fn recover(saved: &PeerPosition) -> ((NodeId, Incarnation), Self) {
        ((saved.peer, saved.incarnation), Self { durable_position: saved.position, ..Self::default() })
    }

    fn reject(&mut self, lineage: u64) {
        self.rejected_lineages.retain(|&other| other != lineage);
        self.rejected_lineages.push_back(lineage);
        if self.rejected_lineages.len() > MAX_REJECTED_LINEAGES {
            self.rejected_lineages.pop_front();
        }
    }
}

impl Identity {
    pub(super) fn log_of(&mut self, peer: NodeId, incarnation: Incarnation) -> &mut PeerLog {
        self.logs.entry((peer, incarnation)).or_default()
    }

    pub(super) fn peer_positions(&self) -> impl Iterator<Item = PeerPosition> {
        self.logs.iter().map(|(&(peer, incarnation), log)| PeerPosition {
            peer,
            incarnation,
            position: log.durable_position,
        })
    }

    /// Returns whether a message comes from a removed member that has not yet learned of its removal.
    pub(crate) fn is_from_removed_member(&self, cx: &Context<'_>, from: NodeId, message: &Message) -> bool {
        let is_join_request = matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. }));
        let is_behind = message.epoch < cx.shared.cluster.epoch();
        self.is_confirmed() && has_left(&cx.shared.cluster, from) && is_behind && !is_join_request
    }

    /// Returns whether a member that missed this node's admission asks for the changes. It cannot introduce itself to a
    /// node that it does not know.
    pub(crate) fn is_fetch_of_own_admission(&self, cx: &Context<'_>, from: NodeId, message: &Message) -> bool {
        let cluster = &cx.shared.cluster;
        self.is_confirmed()
            && matches!(message.body, Body::ConfigLog(ConfigLogMessage::Fetch { .. }))
            && is_current(cluster, from, message.sender.incarnation)
            && cluster.admitted_incarnation(cx.shared.me).is_some_and(|admission| message.epoch < admission.admitted)
    }

    /// Returns whether a message may be processed. Ordinary messages require that this node is serving and that the
    /// sender is a member whose boot was accepted. Identity, membership and configuration messages are admitted
    /// earlier.
    pub(crate) fn admits(&mut self, cx: &mut Context<'_>, from: NodeId, message: &Message) -> bool {
        // Fast path: nearly all messages come from an accepted boot, and only members are accepted. The sender's log
        // position is recorded even if this node is not serving yet. Identity messages are excluded: a sender that is
        // not serving advertises no position.
        let about_identity = matches!(message.body, Body::Identity(_));
        let is_accepted_boot = !about_identity && self.observe_sender(cx, from, message);
        if is_accepted_boot && (self.status == IdentityStatus::Member || self.admits_in_region(cx, &message.body)) {
            cx.observe_peer_hlc(from, message.clock);
            return true;
        }
        if is_accepted_boot && self.status == IdentityStatus::Finalizing {
            cx.observe_peer_hlc(from, message.clock);
            // A forwarded write is declined; see below.
            return matches!(message.body, Body::ConfigLog(_) | Body::Membership(_))
                || is_forwarded_write(&message.body);
        }
        let is_join_request = matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. }));
        if from == cx.shared.me || !(cx.shared.cluster.is_member(from) || is_join_request) {
            return false;
        }
        // Failure detection must work before identities are confirmed, because after a full cluster restart none are.
        if matches!(message.body, Body::Membership(_)) {
            let is_participating =
                matches!(self.status, IdentityStatus::Bootstrapping | IdentityStatus::Returning) || self.is_confirmed();
            let is_admitted = is_participating && is_current(&cx.shared.cluster, from, message.sender.incarnation);
            if is_admitted {
                cx.observe_peer_hlc(from, message.clock);
            }
            // A peer that our previous boot accepted may assume that this boot has too, and may never send anything but
            // pings. Ask it to introduce itself.
            let is_ping = matches!(message.body, Body::Membership(MembershipMessage::Ping { .. }));
            if is_admitted && is_ping && self.is_confirmed() {
                cx.send(from, Body::Identity(IdentityMessage::Stranger { boot: message.sender.boot }));
            }
            return is_admitted;
        }
        let is_forwarded_write = is_forwarded_write(&message.body);
        match self.status {
            IdentityStatus::Starting => {
                sometimes!(cx, "identity: message before the boot is durable");
                false
            }
            IdentityStatus::Blank(_) => {
                sometimes!(cx, "identity: message to a fenced node");
                false
            }
            // Committed entries are the same from any sender. They tell a joining node that it was admitted, a
            // restarted node which members must confirm it, and a lagging member that an unknown sender was admitted;
            // all its peers may have new incarnations.
            IdentityStatus::Bootstrapping
            | IdentityStatus::Joining
            | IdentityStatus::Returning
            | IdentityStatus::Finalizing
            | IdentityStatus::Member
                if carries_committed_changes(&message.body) =>
            {
                cx.observe_peer_hlc(from, message.clock);
                true
            }
            // After a full cluster restart no node is serving, so restarted nodes must answer fetches. Otherwise a
            // lagging node would compute its majority from an outdated member list.
            IdentityStatus::Returning if matches!(message.body, Body::ConfigLog(ConfigLogMessage::Fetch { .. })) => {
                cx.observe_peer_hlc(from, message.clock);
                true
            }
            IdentityStatus::Joining => {
                sometimes!(cx, "identity: message before the node is admitted");
                false
            }
            IdentityStatus::Bootstrapping
            | IdentityStatus::Returning
            | IdentityStatus::Finalizing
            | IdentityStatus::Member
                if about_identity =>
            {
                true
            }
            // A forwarded write is declined, because its sender may ask no other node until then.
            IdentityStatus::Returning if is_forwarded_write && is_accepted_boot => {
                cx.observe_peer_hlc(from, message.clock);
                true
            }
            IdentityStatus::Returning => {
                sometimes!(cx, "identity: data message before a restart is confirmed");
                if !is_accepted_boot && (self.serves_region(cx) || is_forwarded_write) {
                    cx.send(from, Body::Identity(IdentityMessage::Stranger { boot: message.sender.boot }));
                }
                false
            }
            IdentityStatus::Bootstrapping => {
                sometimes!(cx, "identity: data message before bootstrap is complete");
                false
            }
            IdentityStatus::Finalizing | IdentityStatus::Member => {
                sometimes!(cx, "identity: message from a boot that was not accepted");
                cx.send(from, Body::Identity(IdentityMessage::Stranger { boot: message.sender.boot }));
                false
            }
        }
    }

    /// Repeats all introductions in a new history. Most members are presumed lost, which may not have been detected yet.
    pub(crate) fn on_history_changed(&mut self, cx: &mut Context<'_>) {
        cx.shared.accepted_peers.clear();
        self.accepted_by.clear();
        self.rounds = 0;
        self.announce(cx);
    }

    /// Returns whether the sender's boot is accepted, and records its durable position. The position of a recorded boot
    /// that is no longer accepted still counts, because that boot acknowledged those writes.
    fn observe_sender(&mut self, cx: &Context<'_>, from: NodeId, Message { sender, .. }: &Message) -> bool {
        let boot = (sender.incarnation, sender.boot);
        let is_accepted = cx.shared.accepted_peers.get(&from) == Some(&boot);
        if is_accepted || self.recorded_peers.get(&from).is_some_and(|known| (known.incarnation, known.boot) == boot) {
            let log = self.log_of(from, sender.incarnation);
            log.durable_position = sender.position.max(log.durable_position);
        }
        is_accepted
    }

    pub(super) fn on_introduce(
        &mut self,
        cx: &mut Context<'_>,
        (from, epoch): (NodeId, Epoch),
        introduced: KnownPeer,
        disk: (LogPosition, u64),
        fingerprint: u64,
    ) {
        let recorded = self.recorded_peers.get(&from).copied();
        // This is either a delayed introduction from an earlier boot or an old disk that has returned. The rejection
        // names the boot it refers to, so it fences the old disk but cannot harm the live boot.
        let is_earlier = |known: KnownPeer| known.incarnation == introduced.incarnation && introduced.boot < known.boot;
        sometimes!(cx, recorded.is_some_and(is_earlier), "identity: introduction from an earlier boot");
        match self.validate_introduction(cx, from, introduced, disk, fingerprint) {
            Ok(()) if recorded == Some(introduced) => {
                sometimes!(cx, "identity: recorded boot introduces itself again");
                self.accept(cx, from, introduced);
                self.log_of(from, introduced.incarnation).accepted_lineage = Some(disk.1);
            }
            Ok(())
                if self.pending_boots(from).any(|known| known == introduced)
                    && cx.shared.config.limits.is_reached(Limit::PeerWrites, self.pending.len()) => {}
            Ok(()) => {
                sometimes!(cx, recorded.is_some(), "identity: recorded peer has restarted");
                let token = cx.persist(Owner::Identity, Fact::Peer { peer: from, known: introduced });
                self.pending.insert(token, PendingWrite::RecordPeer { peer: from, known: introduced, lineage: disk.1 });
            }
            // It may have been admitted by a change that this node has not applied yet. It will retry.
            Err(IdentityRefusal::OtherIncarnation { .. }) if epoch > cx.shared.cluster.epoch() => {
                sometimes!(cx, "identity: unknown incarnation from a peer with a newer epoch");
            }
            Err(reason) => {
                let is_other_incarnation = matches!(reason, IdentityRefusal::OtherIncarnation { .. });
                sometimes!(cx, is_other_incarnation, "identity: member is bootstrapped a second time");
                sometimes!(cx, reason == IdentityRefusal::SeenTwice, "identity: boot number is reused");
                let has_lost_state = matches!(reason, IdentityRefusal::StateLost { .. });
                sometimes!(cx, has_lost_state, "identity: peer returns with lost data");
                let incarnation = introduced.incarnation;
                if has_lost_state
                    || reason == IdentityRefusal::SeenTwice && self.is_other_disk(from, incarnation, disk.1)
                {
                    self.log_of(from, incarnation).reject(disk.1);
                }
                cx.notice(IdentityNotice::PeerRefused { peer: from, reason });
                let KnownPeer { boot, nonce, .. } = introduced;
                cx.send(from, Body::Identity(IdentityMessage::Refused { boot, nonce, reason }));
            }
        }
    }

    /// Returns the boots of a peer that are being persisted.
    fn pending_boots(&self, node: NodeId) -> impl Iterator<Item = KnownPeer> {
        self.pending.values().filter_map(move |purpose| match purpose {
            PendingWrite::RecordPeer { peer, known, .. } if *peer == node => Some(*known),
            PendingWrite::RecordPeer { .. }
            | PendingWrite::Start
            | PendingWrite::Complete
            | PendingWrite::Return
            | PendingWrite::ForcedReturn(_)
            | PendingWrite::Fence
            | PendingWrite::RegionalReturn
            | PendingWrite::Positions
            | PendingWrite::Probe => None,
        })
    }

    /// Returns whether the peer is known to run on a disk other than `lineage`. A delayed message from an earlier boot
    /// has the same lineage.
    fn is_other_disk(&self, peer: NodeId, incarnation: Incarnation, lineage: u64) -> bool {
        let is_pending = |purpose: &PendingWrite| match purpose {
            PendingWrite::RecordPeer { peer: other, lineage: of, .. } => (*other, *of) == (peer, lineage),
            PendingWrite::Start
            | PendingWrite::Complete
            | PendingWrite::Return
            | PendingWrite::ForcedReturn(_)
            | PendingWrite::Fence
            | PendingWrite::RegionalReturn
            | PendingWrite::Positions
            | PendingWrite::Probe => false,
        };
        let accepted = self.logs.get(&(peer, incarnation)).and_then(|log| log.accepted_lineage);
        accepted.is_some_and(|known| known != lineage) && !self.pending.values().any(is_pending)
    }

    fn validate_introduction(
        &self,
        cx: &Context<'_>,
        from: NodeId,
        introduced: KnownPeer,
        (recovered, lineage): (LogPosition, u64),
        fingerprint: u64,
    ) -> Result<(), IdentityRefusal> {
        if fingerprint != cx.shared.fingerprint {
            return Err(IdentityRefusal::OtherBootstrap);
        }
        // Include boots that are still being persisted, so that a second incarnation cannot be accepted alongside them.
        let known_boots = self.pending_boots(from).chain(self.recorded_peers.get(&from).copied());
        // An incarnation admitted by a committed change supersedes all others, including recorded ones.
        let admitted = cx.shared.cluster.admitted_incarnation(from).map(|admission| admission.incarnation);
        if let Some(known) = admitted.filter(|admitted| *admitted != introduced.incarnation) {
            return Err(IdentityRefusal::OtherIncarnation { known });
        }
        let current = |known: &KnownPeer| admitted.is_none_or(|admitted| admitted == known.incarnation);
        let Some(known) = known_boots.filter(current).max_by_key(|known| known.boot) else {
            return Ok(());
        };
        if known.incarnation != introduced.incarnation {
            return Err(IdentityRefusal::OtherIncarnation { known: known.incarnation });
        }
        if introduced.boot < known.boot || (introduced.boot == known.boot && introduced.nonce != known.nonce) {
            return Err(IdentityRefusal::SeenTwice);
        }
        let Some(&PeerLog { durable_position, ref rejected_lineages, .. }) = self.logs.get(&(from, known.incarnation))
        else {
            return Ok(());
        };
        if introduced.boot > known.boot && (recovered < durable_position || rejected_lineages.contains(&lineage)) {
            return Err(IdentityRefusal::StateLost { heard: durable_position });
        }
        Ok(())
    }

    pub(super) fn accept(&mut self, cx: &mut Context<'_>, peer: NodeId, known: KnownPeer) {
        let later = |recorded: &KnownPeer| recorded.incarnation == known.incarnation && recorded.boot > known.boot;
        if self.recorded_peers.get(&peer).is_some_and(later) {
            // A later boot was accepted while this one was being persisted.
            return;
        }
        let KnownPeer { incarnation, boot, nonce } = known;
        if !is_current(&cx.shared.cluster, peer, incarnation) {
            // A configuration change superseded this incarnation while it was being persisted.
            return;
        }
        self.recorded_peers.insert(peer, known);
        cx.shared.lease_guard.on_accept(peer, nonce, &cx.shared.config);
        let before = cx.shared.accepted_peers.insert(peer, (incarnation, boot));
        cx.send(peer, Body::Identity(IdentityMessage::Known { boot, nonce }));
        if before == Some((incarnation, boot)) {
            return;
        }
        cx.shared.health.on_restarted(peer);
        if before.is_some() {
            // The peer has restarted, so it has forgotten that it accepted this node.
            sometimes!(cx, "identity: accepted peer has restarted");
            self.accepted_by.remove(&peer);
        }
        if !self.accepted_by.contains(&peer) {
            // Introducing this node now saves a round trip on its first request.
            self.introduce_to(cx, peer);
            self.introduce_later(cx);
        }
    }
}

fn carries_committed_changes(body: &Body) -> bool {
    matches!(body, Body::ConfigLog(ConfigLogMessage::Entries { .. } | ConfigLogMessage::State { .. }))
}

fn is_forwarded_write(body: &Body) -> bool {
    matches!(body, Body::Forward(ForwardMessage::Write { .. } | ForwardMessage::Remove { .. }))
}
