//! Peer validation: decides which boot of each peer this node accepts messages from, and which it rejects.

use super::{Identity, Purpose, Standing, has_left, is_current};
use crate::io::effect::IdentityNotice;
use crate::io::message::{Body, ConfigLogMessage, IdentityMessage, IdentityRefusal, MembershipMessage, Message};
use crate::io::storage_op::{Fact, KnownPeer};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Epoch, Incarnation, LogPosition, NodeId, Owner};
use alloc::collections::VecDeque;
use serde::{Deserialize, Serialize};

/// Maximum number of rejected disk lineages remembered per peer.
const REFUSED_MAX: usize = 8;
/// Number of pending writes above which repeated introductions are dropped. Below it, each introduction of a new boot
/// is persisted and answered. A peer sends one for every message rejected meanwhile, so with a stalled disk they would
/// pile up without bound.
const REMEMBERING_MAX: usize = 256;

/// This process's view of the log of one incarnation of a peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PeerLog {
    /// The highest position that the peer has advertised as durable.
    heard: LogPosition,
    /// The lineage of the disk with which the peer was last accepted.
    pub(super) disk: Option<u64>,
    /// Rejected disk lineages, latest last. Such a disk's log and boot counter grow with every restart, but its lost
    /// data stays lost.
    refused: VecDeque<u64>,
}

impl PeerLog {
    fn refuse(&mut self, lineage: u64) {
        self.refused.retain(|&other| other != lineage);
        self.refused.push_back(lineage);
        if self.refused.len() > REFUSED_MAX {
            self.refused.pop_front();
        }
    }
}

impl Identity {
    pub(super) fn log_of(&mut self, peer: NodeId, life: Incarnation) -> &mut PeerLog {
        self.logs.entry((peer, life)).or_default()
    }

    /// Returns whether a message comes from a removed member that has not yet learned of its removal.
    pub(crate) fn has_left(&self, cx: &Context<'_>, from: NodeId, message: &Message) -> bool {
        let asks_in = matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. }));
        let is_behind = message.epoch < cx.shared.cluster.epoch();
        self.standing == Standing::Member && has_left(&cx.shared.cluster, from) && is_behind && !asks_in
    }

    /// Returns whether a message may be processed. Ordinary messages require that this node is serving and that the
    /// sender is a member whose boot was accepted. Identity, membership and configuration messages are admitted
    /// earlier.
    pub(crate) fn admits(&mut self, cx: &mut Context<'_>, from: NodeId, message: &Message) -> bool {
        // Fast path: nearly all messages come from an accepted boot, and only members are accepted. The sender's log
        // position is recorded even if this node is not serving yet. Identity messages are excluded: a sender that is
        // not serving advertises no position.
        let about_identity = matches!(message.body, Body::Identity(_));
        let is_known = !about_identity && self.knows(cx, from, message);
        if is_known && self.standing == Standing::Member {
            cx.observe(from, message.clock);
            return true;
        }
        let asks_in = matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. }));
        if from == cx.shared.me || !(cx.shared.cluster.names(from) || asks_in) {
            return false;
        }
        // Failure detection must work before identities are confirmed, because after a full cluster restart none are.
        if matches!(message.body, Body::Membership(_)) {
            let is_there = matches!(self.standing, Standing::Founding | Standing::Returning | Standing::Member);
            let is_heard = is_there && is_current(&cx.shared.cluster, from, message.sender.incarnation);
            if is_heard {
                cx.observe(from, message.clock);
            }
            // A peer that our previous boot accepted may assume that this boot has too, and may never send anything but
            // pings. Ask it to introduce itself.
            let asks = matches!(message.body, Body::Membership(MembershipMessage::Ping { .. }));
            if is_heard && asks && self.standing == Standing::Member {
                cx.send(from, Body::Identity(IdentityMessage::Stranger { boot: message.sender.boot }));
            }
            return is_heard;
        }
        match self.standing {
            Standing::Starting => {
                sometimes!(cx, "identity: message before the boot is durable");
                false
            }
            Standing::Blank(_) => {
                sometimes!(cx, "identity: message to a fenced node");
                false
            }
            // Committed entries are the same from any sender. They tell a joining node that it was admitted, a
            // restarted node which members must confirm it, and a lagging member that an unknown sender was admitted;
            // all its peers may have new incarnations.
            Standing::Founding | Standing::Joining | Standing::Returning | Standing::Member
                if tells_of_changes(&message.body) =>
            {
                cx.observe(from, message.clock);
                true
            }
            // After a full cluster restart no node is serving, so restarted nodes must answer fetches. Otherwise a
            // lagging node would compute its majority from an outdated member list.
            Standing::Returning if matches!(message.body, Body::ConfigLog(ConfigLogMessage::Fetch { .. })) => {
                cx.observe(from, message.clock);
                true
            }
            Standing::Joining => {
                sometimes!(cx, "identity: message before the node is admitted");
                false
            }
            Standing::Founding | Standing::Returning | Standing::Member if about_identity => true,
            Standing::Returning => {
                sometimes!(cx, "identity: data message before a restart is confirmed");
                false
            }
            Standing::Founding => {
                sometimes!(cx, "identity: data message before bootstrap is complete");
                false
            }
            Standing::Member => {
                sometimes!(cx, "identity: message from a boot that was not accepted");
                cx.send(from, Body::Identity(IdentityMessage::Stranger { boot: message.sender.boot }));
                false
            }
        }
    }

    /// Drops all accepted boots and asks those peers to introduce themselves again. Used when most members are declared
    /// lost, which may not have been detected yet.
    pub(crate) fn doubt_peers(cx: &mut Context<'_>) {
        for (peer, (_, boot)) in core::mem::take(&mut cx.shared.accepted) {
            cx.send(peer, Body::Identity(IdentityMessage::Stranger { boot }));
        }
    }

    /// Returns whether the sender's boot is accepted, and records its durable position. The position of a recorded boot
    /// that is no longer accepted still counts, because that boot acknowledged those writes.
    fn knows(&mut self, cx: &Context<'_>, from: NodeId, Message { sender, .. }: &Message) -> bool {
        let boot = (sender.incarnation, sender.boot);
        let is_accepted = cx.shared.accepted.get(&from) == Some(&boot);
        if is_accepted || self.remembered.get(&from).is_some_and(|known| (known.incarnation, known.boot) == boot) {
            let log = self.log_of(from, sender.incarnation);
            log.heard = sender.position.max(log.heard);
        }
        is_accepted
    }

    pub(super) fn on_introduce(
        &mut self,
        cx: &mut Context<'_>,
        (from, epoch): (NodeId, Epoch),
        introduced: KnownPeer,
        disk: (LogPosition, u64),
        founding: u64,
    ) {
        let remembered = self.remembered.get(&from).copied();
        // This is either a delayed introduction from an earlier boot or an old disk that has returned. The rejection
        // names the boot it refers to, so it fences the old disk but cannot harm the live boot.
        let is_earlier = |known: KnownPeer| known.incarnation == introduced.incarnation && introduced.boot < known.boot;
        sometimes!(cx, remembered.is_some_and(is_earlier), "identity: introduction from an earlier boot");
        match self.judge(cx, from, introduced, disk, founding) {
            Ok(()) if remembered == Some(introduced) => {
                sometimes!(cx, "identity: recorded boot introduces itself again");
                self.accept(cx, from, introduced);
                self.log_of(from, introduced.incarnation).disk = Some(disk.1);
            }
            Ok(())
                if self.pending.len() >= REMEMBERING_MAX && self.under_way(from).any(|known| known == introduced) => {}
            Ok(()) => {
                sometimes!(cx, remembered.is_some(), "identity: recorded peer has restarted");
                let token = cx.persist(Owner::Identity, Fact::Peer { peer: from, known: introduced });
                self.pending.insert(token, Purpose::Remember { peer: from, known: introduced, lineage: disk.1 });
            }
            // It may have been admitted by a change that this node has not applied yet. It will retry.
            Err(IdentityRefusal::OtherIncarnation { .. }) if epoch > cx.shared.cluster.epoch() => {
                sometimes!(cx, "identity: unknown incarnation from a peer with a newer epoch");
            }
            Err(reason) => {
                let founded_again = matches!(reason, IdentityRefusal::OtherIncarnation { .. });
                sometimes!(cx, founded_again, "identity: member is bootstrapped a second time");
                sometimes!(cx, reason == IdentityRefusal::SeenTwice, "identity: boot number is reused");
                let has_less = matches!(reason, IdentityRefusal::StateLost { .. });
                sometimes!(cx, has_less, "identity: peer returns with lost data");
                let life = introduced.incarnation;
                if has_less || reason == IdentityRefusal::SeenTwice && self.is_other_disk(from, life, disk.1) {
                    self.log_of(from, life).refuse(disk.1);
                }
                cx.notice(IdentityNotice::PeerRefused { peer: from, reason });
                let KnownPeer { boot, nonce, .. } = introduced;
                cx.send(from, Body::Identity(IdentityMessage::Refused { boot, nonce, reason }));
            }
        }
    }

    /// Returns the boots of a peer that are being persisted.
    fn under_way(&self, of: NodeId) -> impl Iterator<Item = KnownPeer> {
        self.pending.values().filter_map(move |purpose| match purpose {
            Purpose::Remember { peer, known, .. } if *peer == of => Some(*known),
            Purpose::Remember { .. }
            | Purpose::Start
            | Purpose::Complete
            | Purpose::Return
            | Purpose::ForcedReturn(_) => None,
        })
    }

    /// Returns whether the peer is known to run on a disk other than `lineage`. A delayed message from an earlier boot
    /// has the same lineage.
    fn is_other_disk(&self, peer: NodeId, life: Incarnation, lineage: u64) -> bool {
        let under_way = |purpose: &Purpose| match purpose {
            Purpose::Remember { peer: other, lineage: of, .. } => (*other, *of) == (peer, lineage),
            Purpose::Start | Purpose::Complete | Purpose::Return | Purpose::ForcedReturn(_) => false,
        };
        let accepted = self.logs.get(&(peer, life)).and_then(|log| log.disk);
        accepted.is_some_and(|known| known != lineage) && !self.pending.values().any(under_way)
    }

    fn judge(
        &self,
        cx: &Context<'_>,
        from: NodeId,
        introduced: KnownPeer,
        (recovered, lineage): (LogPosition, u64),
        founding: u64,
    ) -> Result<(), IdentityRefusal> {
        if founding != cx.shared.fingerprint {
            return Err(IdentityRefusal::OtherFounding);
        }
        // Include boots that are still being persisted, so that a second incarnation cannot be accepted alongside them.
        let lives = self.under_way(from).chain(self.remembered.get(&from).copied());
        // An incarnation admitted by a committed change supersedes all others, including recorded ones.
        let admitted = cx.shared.cluster.life(from).map(|life| life.incarnation);
        if let Some(known) = admitted.filter(|admitted| *admitted != introduced.incarnation) {
            return Err(IdentityRefusal::OtherIncarnation { known });
        }
        let current = |known: &KnownPeer| admitted.is_none_or(|admitted| admitted == known.incarnation);
        let Some(known) = lives.filter(current).max_by_key(|known| known.boot) else {
            return Ok(());
        };
        if known.incarnation != introduced.incarnation {
            return Err(IdentityRefusal::OtherIncarnation { known: known.incarnation });
        }
        if introduced.boot < known.boot || (introduced.boot == known.boot && introduced.nonce != known.nonce) {
            return Err(IdentityRefusal::SeenTwice);
        }
        let Some(&PeerLog { heard, ref refused, .. }) = self.logs.get(&(from, known.incarnation)) else {
            return Ok(());
        };
        if introduced.boot > known.boot && (recovered < heard || refused.contains(&lineage)) {
            return Err(IdentityRefusal::StateLost { heard });
        }
        Ok(())
    }

    pub(super) fn accept(&mut self, cx: &mut Context<'_>, peer: NodeId, known: KnownPeer) {
        let later =
            |remembered: &KnownPeer| remembered.incarnation == known.incarnation && remembered.boot > known.boot;
        if self.remembered.get(&peer).is_some_and(later) {
            // A later boot was accepted while this one was being persisted.
            return;
        }
        let KnownPeer { incarnation, boot, nonce } = known;
        if !is_current(&cx.shared.cluster, peer, incarnation) {
            // A configuration change superseded this incarnation while it was being persisted.
            return;
        }
        self.remembered.insert(peer, known);
        cx.lease_guard.on_accept(peer, nonce, &cx.shared.config);
        let before = cx.shared.accepted.insert(peer, (incarnation, boot));
        cx.send(peer, Body::Identity(IdentityMessage::Known { boot, nonce }));
        if before == Some((incarnation, boot)) {
            return;
        }
        if before.is_some() {
            // The peer has restarted, so it has forgotten that it accepted this node.
            sometimes!(cx, "identity: accepted peer has restarted");
            self.known_by.remove(&peer);
        }
        if !self.known_by.contains(&peer) {
            // Introducing this node now saves a round trip on its first request.
            self.introduce_to(cx, peer);
            self.introduce_later(cx);
        }
    }
}

fn tells_of_changes(body: &Body) -> bool {
    matches!(body, Body::ConfigLog(ConfigLogMessage::Entries { .. } | ConfigLogMessage::State { .. }))
}

marks! {
    "identity: boot number is reused",
    "identity: recorded boot introduces itself again",
    "identity: recorded peer has restarted",
    "identity: member is bootstrapped a second time",
    "identity: peer returns with lost data",
    "identity: accepted peer has restarted",
    "identity: message from a boot that was not accepted",
    "identity: unknown incarnation from a peer with a newer epoch",
    "identity: data message before a restart is confirmed",
    "identity: data message before bootstrap is complete",
    "identity: introduction from an earlier boot",
    "identity: message to a fenced node",
    "identity: message before the node is admitted",
    "identity: message before the boot is durable",
}
