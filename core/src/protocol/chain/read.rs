//! Chain reads, served by any serving member (CRAQ).
//!
//! Every acknowledged update is on the disk of every member, so each can answer from its own copy after two checks:
//!
//! 1. The key's latest local update must be committed. If it is not, the read waits for the commit, because another
//!    member may already have returned that value, or it may never commit.
//! 2. The node must still be a member: the chain may have continued without it. It answers under a read lease, or after
//!    every other member has confirmed, later than the read, that it knows of no newer epoch. The chain cannot continue
//!    without this node unless one of them does.
//!
//! Reads that arrive during a confirmation round are batched into the next round.
//!
//! Source: Terrace and Freedman, *Object Storage on CRAQ* (USENIX ATC 2009), section 2.3. In CRAQ a member asks the
//! tail which version is committed; here it waits for the tail's commit notification, which is sent anyway.

use super::link::{Link, Stage};
use super::read_queue::{Reader, Reading};
use super::{Asking, Chain, Storing};
use crate::io::effect::ChainNotice;
use crate::io::message::{Body, ChainAnswer, ChainMessage};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::state::merkle::Place;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::NodeId;
use crate::types::row::{Row, RowValue};
use crate::types::version::{Content, Record, Stamped, Version};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

impl Chain {
    /// Handles a read request from a coordinator.
    pub(super) fn read(&mut self, cx: &mut Context<'_>, place: Place, reader: Reader) {
        let me = cx.shared.me;
        let open = self.links.get_mut(&place).filter(|link| link.stage == Stage::Open);
        let Some(link) = open.filter(|link| link.members.serving.contains(&me)) else {
            return Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
        };
        if let Some(newest) = link.newest(&reader.key).map(|update| update.place()).filter(|at| *at > link.committed) {
            sometimes!(cx, "reading: a key's latest update is not committed yet");
            return link.reading.behind.push((newest, reader));
        }
        self.look_up(cx, place, reader);
    }

    /// Looks up the value in the committed updates, or else on disk.
    fn look_up(&mut self, cx: &mut Context<'_>, place: Place, reader: Reader) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        match link.newest_committed(&reader.key).and_then(Link::held_by) {
            Some(held) => self.found(cx, place, reader, Some(held)),
            None => {
                let row = Row::data(place.0, place.1, reader.key.clone());
                let asking = Asking { place, born: link.born };
                let token = cx.store(crate::types::id::Owner::Chain, StoreOp::Read { row });
                self.storing.insert(token, (asking, Storing::Read(reader)));
            }
        }
    }

    pub(super) fn on_read(&mut self, cx: &mut Context<'_>, place: Place, reader: Reader, outcome: StoreOutcome) {
        match held_in(outcome) {
            Ok(held) => self.found(cx, place, reader, held),
            Err(()) => {
                self.damaged(cx, place);
                Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
            }
        }
    }

    /// Replies with the value once this node's membership is certain.
    fn found(&mut self, cx: &mut Context<'_>, place: Place, reader: Reader, held: Option<(Version, Content)>) {
        let (version, value) = match held {
            Some((version, Content::Value(value))) => (version, Some(value)),
            Some((version, Content::Tombstone)) => (version, None),
            None => (Version::ABSENT, None),
        };
        let answer = ChainAnswer::Found { version, value };
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        self.read_at = Some(cx.instant());
        let is_sure = cx.shared.lease.holds(cx.instant(), cx.shared.cluster.epoch());
        sometimes!(cx, is_sure, "reading: a member serves a local read under its lease");
        if is_sure || link.members.all().count() == 1 {
            let of = link.of;
            cx.account(|| ChainNotice::AnsweredAlone { of });
            return Self::answer(cx, reader.from, reader.request, answer);
        }
        link.reading.doubted.push((reader, answer));
        Self::confirm(cx, link);
    }

    /// Starts a round that asks all other members to confirm the epoch, unless one is in flight or no read needs it.
    pub(super) fn confirm(cx: &mut Context<'_>, link: &mut Link) {
        let Reading { doubted, asked, round, .. } = &mut link.reading;
        if asked.is_some() || doubted.is_empty() {
            return;
        }
        *round += 1;
        let others: BTreeSet<NodeId> = link.members.all().filter(|member| *member != cx.shared.me).collect();
        let question = ChainMessage::Confirm { of: link.of, round: *round };
        others.iter().for_each(|member| cx.send(*member, Body::Chain(question.clone())));
        *asked = Some((others, core::mem::take(doubted)));
    }

    /// Resends the confirmation request to the members that have not replied.
    pub(super) fn confirm_again(cx: &mut Context<'_>, link: &Link) {
        let Some((missing, _)) = &link.reading.asked else { return };
        let question = ChainMessage::Confirm { of: link.of, round: link.reading.round };
        missing.iter().for_each(|member| cx.send(*member, Body::Chain(question.clone())));
    }

    pub(super) fn on_confirmed(&mut self, cx: &mut Context<'_>, place: Place, from: NodeId, round: u64) {
        let Some(link) = self.links.get_mut(&place).filter(|link| link.reading.round == round) else { return };
        let Some((missing, _)) = &mut link.reading.asked else { return };
        missing.remove(&from);
        if missing.is_empty() {
            let (_, answers) = link.reading.asked.take().expect("checked above");
            for (reader, answer) in answers {
                Self::answer(cx, reader.from, reader.request, answer);
            }
            Self::confirm(cx, link);
        }
    }

    /// Resumes the reads that were waiting for updates that have now committed.
    pub(super) fn wake_readers(&mut self, cx: &mut Context<'_>, place: Place) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        let committed = link.committed;
        let woken: Vec<(u64, Reader)> = link.reading.behind.extract_if(.., |(at, _)| *at <= committed).collect();
        woken.into_iter().for_each(|(_, reader)| self.look_up(cx, place, reader));
    }
}

/// Extracts the version and content from the read of a data row.
///
/// # Errors
/// The row is unreadable or is not a chain record.
pub(super) fn held_in(outcome: StoreOutcome) -> Result<Option<(Version, Content)>, ()> {
    match outcome {
        StoreOutcome::Found { value: None } => Ok(None),
        StoreOutcome::Found { value: Some(RowValue::Record(Record::Stamped(Stamped { version, content, .. }))) } => {
            Ok(Some((version, content)))
        }
        StoreOutcome::Found { .. } | StoreOutcome::Failed { .. } => Err(()),
        StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => {
            unreachable!("a single-row read cannot return a scan or write outcome")
        }
    }
}

marks! {
    "reading: a member serves a local read under its lease",
    "reading: a key's latest update is not committed yet",
}
