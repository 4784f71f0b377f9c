//! Reads, at any member that serves.
//!
//! Every update that was acknowledged is on the disks of all members, so each of them can answer alone, from what it holds, but
//! for two doubts. *Is the newest that I hold committed?* Where it is not, the read waits until it is: another member may have
//! shown it to somebody, or nobody ever will. *Am I still a member?* Others may go on without this one, and it has not heard. So
//! it answers under a lease ([`crate::lease`]), or once every other member has said after the question that it knows of no later
//! epoch: nobody goes on without one who does.
//!
//! Reads that come while the others are being asked wait for the next round of questions, which asks for all of them.
//!
//! Source: Terrace and Freedman, *Object Storage on CRAQ* (USENIX ATC 2009), section 2.3. There a member asks the last one which
//! version is committed; here it waits for the same word, which is on its way already.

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
    /// A coordinator wants to know what a key holds.
    pub(super) fn read(&mut self, cx: &mut Context<'_>, place: Place, reader: Reader) {
        let me = cx.shared.me;
        let open = self.links.get_mut(&place).filter(|link| link.stage == Stage::Open);
        let Some(link) = open.filter(|link| link.members.serving.contains(&me)) else {
            return Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
        };
        if let Some(newest) = link.newest(&reader.key).map(|update| update.place()).filter(|at| *at > link.committed) {
            sometimes!(cx, "reading: the newest that a member holds is not committed");
            return link.reading.behind.push((newest, reader));
        }
        self.look_up(cx, place, reader);
    }

    /// Finds the value: among the updates, or on the disk.
    fn look_up(&mut self, cx: &mut Context<'_>, place: Place, reader: Reader) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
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

    /// The value is there. It is the answer if this member still is one.
    fn found(&mut self, cx: &mut Context<'_>, place: Place, reader: Reader, held: Option<(Version, Content)>) {
        let (version, value) = match held {
            Some((version, Content::Value(value))) => (version, Some(value)),
            Some((version, Content::Tombstone)) => (version, None),
            None => (Version::ABSENT, None),
        };
        let answer = ChainAnswer::Found { version, value };
        let link = self.links.get_mut(&place).expect("seen by the caller");
        self.read_at = Some(cx.instant());
        let is_sure = cx.shared.lease.holds(cx.instant(), cx.shared.cluster.epoch());
        sometimes!(cx, is_sure, "reading: a member answers alone, under its lease");
        if is_sure || link.members.all().count() == 1 {
            let of = link.of;
            cx.account(|| ChainNotice::AnsweredAlone { of });
            return Self::answer(cx, reader.from, reader.request, answer);
        }
        link.reading.doubted.push((reader, answer));
        Self::confirm(cx, link);
    }

    /// Asks all others whether this is still the chain, if they are not being asked.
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

    /// Asks those again who are silent.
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
            let (_, answers) = link.reading.asked.take().expect("seen above");
            for (reader, answer) in answers {
                Self::answer(cx, reader.from, reader.request, answer);
            }
            Self::confirm(cx, link);
        }
    }

    /// Everybody has more than before: some reads go on.
    pub(super) fn wake_readers(&mut self, cx: &mut Context<'_>, place: Place) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
        let committed = link.committed;
        let woken: Vec<(u64, Reader)> = link.reading.behind.extract_if(.., |(at, _)| *at <= committed).collect();
        woken.into_iter().for_each(|(_, reader)| self.look_up(cx, place, reader));
    }
}

/// What a row of the data holds.
///
/// # Errors
/// It cannot be read.
pub(super) fn held_in(outcome: StoreOutcome) -> Result<Option<(Version, Content)>, ()> {
    match outcome {
        StoreOutcome::Found { value: None } => Ok(None),
        StoreOutcome::Found { value: Some(RowValue::Record(Record::Stamped(Stamped { version, content, .. }))) } => {
            Ok(Some((version, content)))
        }
        StoreOutcome::Found { .. } | StoreOutcome::Failed { .. } => Err(()),
        StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => unreachable!("a row was to be read"),
    }
}

marks! {
    "reading: a member answers alone, under its lease",
    "reading: the newest that a member holds is not committed",
}
