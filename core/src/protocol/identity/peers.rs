//! Whom this node takes its peers for: which boot of each it hears, and which it refuses.

use super::{Identity, Purpose, Standing, has_left, is_current};
use crate::io::effect::IdentityNotice;
use crate::io::message::{Body, ConfigLogMessage, IdentityMessage, IdentityRefusal, MembershipMessage, Message};
use crate::io::storage_op::{Fact, KnownPeer};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Epoch, Incarnation, LogPosition, NodeId, Owner};
use alloc::collections::VecDeque;
use serde::{Deserialize, Serialize};

/// So many refused boots of each peer are remembered.
const REFUSED_MAX: usize = 8;
/// Each introduction of a new boot is made durable and answered, until so many wait for the disk. A peer sends one for each word
/// that we refuse meanwhile: behind a disk that stands still they would pile up without end.
const REMEMBERING_MAX: usize = 256;

/// What this process has seen of the log of one life of a peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PeerLog {
    /// The most of it that the peer has called durable.
    heard: LogPosition,
    /// The disk on which it was accepted last.
    pub(super) disk: Option<u64>,
    /// Those on which it was refused, the latest last. Such a disk grows with every start, and so does its count of boots, but
    /// what it has lost stays lost.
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

    /// Whether a message comes from somebody who has left, and does not know it yet.
    pub(crate) fn has_left(&self, cx: &Context<'_>, from: NodeId, message: &Message) -> bool {
        let asks_in = matches!(message.body, Body::Identity(IdentityMessage::AskIn { .. }));
        let is_behind = message.epoch < cx.shared.cluster.epoch();
        self.standing == Standing::Member && has_left(&cx.shared.cluster, from) && is_behind && !asks_in
    }

    /// Whether a message may be heard: only from a member, only by a node that counts, and only from a boot that was
    /// accepted. What is about identity itself is heard before that.
    pub(crate) fn admits(&mut self, cx: &mut Context<'_>, from: NodeId, message: &Message) -> bool {
        // Nearly everything comes from a boot that was accepted, and only members are. How far its log has come is
        // remembered whether or not this node counts already; but not of one that does not, which says who it is and no more.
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
        // Who is there may be asked before anybody knows who it is: after all have restarted nobody does.
        if matches!(message.body, Body::Membership(_)) {
            let is_there = matches!(self.standing, Standing::Founding | Standing::Returning | Standing::Member);
            let is_heard = is_there && is_current(&cx.shared.cluster, from, message.sender.incarnation);
            if is_heard {
                cx.observe(from, message.clock);
            }
            // Whoever was known to an earlier boot may take that for ours, and have nothing else to say for ever.
            let asks = matches!(message.body, Body::Membership(MembershipMessage::Ping { .. }));
            if is_heard && asks && self.standing == Standing::Member {
                cx.send(from, Body::Identity(IdentityMessage::Stranger { boot: message.sender.boot }));
            }
            return is_heard;
        }
        match self.standing {
            Standing::Starting => {
                sometimes!(cx, "identity: spoken to before its boot is durable");
                false
            }
            Standing::Blank(_) => {
                sometimes!(cx, "identity: spoken to although it was refused");
                false
            }
            // What was decided is the same whoever tells it. That this node was let in is among it, and who has to know it if it is
            // back; and for a member that is behind, that the stranger was: it may be that all others have come back in a new life.
            Standing::Founding | Standing::Joining | Standing::Returning | Standing::Member
                if tells_of_changes(&message.body) =>
            {
                cx.observe(from, message.clock);
                true
            }
            // After all have restarted nobody counts who could tell it, and whoever is not told counts by the members of old.
            Standing::Returning if matches!(message.body, Body::ConfigLog(ConfigLogMessage::Fetch { .. })) => {
                cx.observe(from, message.clock);
                true
            }
            Standing::Joining => {
                sometimes!(cx, "identity: spoken to before it was let in");
                false
            }
            Standing::Founding | Standing::Returning | Standing::Member if about_identity => true,
            Standing::Returning => {
                sometimes!(cx, "identity: data before peers have looked at a node that is back");
                false
            }
            Standing::Founding => {
                sometimes!(cx, "identity: data before the founding is complete");
                false
            }
            Standing::Member => {
                sometimes!(cx, "identity: a stranger spoke");
                cx.send(from, Body::Identity(IdentityMessage::Stranger { boot: message.sender.boot }));
                false
            }
        }
    }

    /// Most members are said to be gone, and that may not have been noticed yet: whoever is there has to introduce itself again.
    pub(crate) fn doubt_peers(cx: &mut Context<'_>) {
        for (peer, (_, boot)) in core::mem::take(&mut cx.shared.accepted) {
            cx.send(peer, Body::Identity(IdentityMessage::Stranger { boot }));
        }
    }

    /// Whether a boot is accepted. One that was, and is heard no more, has still acknowledged what it says is durable.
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
        // A late copy of an earlier boot's introduction, or an old disk that came back. The first must not harm the boot
        // that is alive; the second learns of it, because the answer names the boot that it is about.
        let is_earlier = |known: KnownPeer| known.incarnation == introduced.incarnation && introduced.boot < known.boot;
        sometimes!(cx, remembered.is_some_and(is_earlier), "identity: introduction of an earlier boot");
        match self.judge(cx, from, introduced, disk, founding) {
            Ok(()) if remembered == Some(introduced) => {
                sometimes!(cx, "identity: a known boot introduces itself again");
                self.accept(cx, from, introduced);
                self.log_of(from, introduced.incarnation).disk = Some(disk.1);
            }
            Ok(())
                if self.pending.len() >= REMEMBERING_MAX && self.under_way(from).any(|known| known == introduced) => {}
            Ok(()) => {
                sometimes!(cx, remembered.is_some(), "identity: a known peer has restarted");
                let token = cx.persist(Owner::Identity, Fact::Peer { peer: from, known: introduced });
                self.pending.insert(token, Purpose::Remember { peer: from, known: introduced, lineage: disk.1 });
            }
            // It may have been let in by a change that was not read here yet: it will come again.
            Err(IdentityRefusal::OtherIncarnation { .. }) if epoch > cx.shared.cluster.epoch() => {
                sometimes!(cx, "identity: an unknown life of somebody who has read more");
            }
            Err(reason) => {
                let founded_again = matches!(reason, IdentityRefusal::OtherIncarnation { .. });
                sometimes!(cx, founded_again, "identity: a member was founded a second time");
                sometimes!(cx, reason == IdentityRefusal::SeenTwice, "identity: a boot was seen before");
                let has_less = matches!(reason, IdentityRefusal::StateLost { .. });
                sometimes!(cx, has_less, "identity: a peer came back with less");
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

    /// The boots of a peer that are on their way to the disk.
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

    /// Whether a peer is known to stand on another disk: a late word of an earlier boot comes from the same.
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
        // What is on its way to the disk was judged already; a second life must not slip in beside it.
        let lives = self.under_way(from).chain(self.remembered.get(&from).copied());
        // A life that a change has admitted ends every other one, also those that we remember.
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
            // A later boot was accepted while this one was on its way to the disk.
            return;
        }
        let KnownPeer { incarnation, boot, nonce } = known;
        if !is_current(&cx.shared.cluster, peer, incarnation) {
            // A change has ended that life while it was on its way to the disk.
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
            // It has restarted, and so it has forgotten that it knew us.
            sometimes!(cx, "identity: a peer that was accepted has restarted");
            self.known_by.remove(&peer);
        }
        if !self.known_by.contains(&peer) {
            // One message now saves a round trip when we first have something to say.
            self.introduce_to(cx, peer);
            self.introduce_later(cx);
        }
    }
}

fn tells_of_changes(body: &Body) -> bool {
    matches!(body, Body::ConfigLog(ConfigLogMessage::Entries { .. } | ConfigLogMessage::State { .. }))
}

marks! {
    "identity: a boot was seen before",
    "identity: a known boot introduces itself again",
    "identity: a known peer has restarted",
    "identity: a member was founded a second time",
    "identity: a peer came back with less",
    "identity: a peer that was accepted has restarted",
    "identity: a stranger spoke",
    "identity: an unknown life of somebody who has read more",
    "identity: data before peers have looked at a node that is back",
    "identity: data before the founding is complete",
    "identity: introduction of an earlier boot",
    "identity: spoken to although it was refused",
    "identity: spoken to before it was let in",
    "identity: spoken to before its boot is durable",
}
