//! `add --host`: admits every node of a host that asks to join, and waits until their replicas are in sync.
//!
//! All are admitted before the wait, so that the first does not receive the data of the whole host. The cluster does
//! not know how many nodes the host runs, so the command ends only when no further one has asked for some time.

use super::admit::Admission;
use super::{Outcome, Poll, Stopwatch};
use crate::operator::host::host_of;
use crate::operator::obstacle::Obstacle;
use crate::operator::refusal::Refusal;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HostAdmission {
    host: String,
    /// The names of all nodes that any survey has shown on the host.
    seen: BTreeSet<String>,
    unfinished: BTreeMap<String, Admission>,
    without_newcomers: Stopwatch,
    pub(super) blocked_by: Option<Obstacle>,
}

impl HostAdmission {
    pub(super) fn new(host: String) -> Self {
        Self { host, ..Self::default() }
    }

    pub(super) fn poll(&mut self, poll: &mut Poll<'_>) -> Result<Outcome, Refusal> {
        let survey = poll.survey;
        if !survey.is_from_member() {
            return poll.wait_for_metadata(None);
        }

        let members = survey.members_on(&self.host).map(|member| &member.name);
        let newcomers = survey.newcomers.iter().filter(|newcomer| host_of(&newcomer.address) == self.host);
        for name in members.chain(newcomers.map(|newcomer| &newcomer.name)) {
            if self.seen.insert(name.clone()) {
                self.unfinished.insert(name.clone(), Admission::new(name.clone(), false));
            }
        }

        let is_member = |name: &String| survey.member(name).is_some();
        let are_all_members = self.unfinished.keys().all(is_member);
        let is_complete = self.without_newcomers.has_lasted(are_all_members, poll.now, poll.timeouts.detection);

        while let Some((name, admission)) = self.unfinished.iter_mut().min_by_key(|(name, _)| is_member(name)) {
            let Outcome::Waiting(mut progress) = admission.poll(poll)? else {
                self.blocked_by = self.blocked_by.take().or(admission.blocked_by.take());
                let name = name.clone();
                self.unfinished.remove(&name);
                continue;
            };
            let out_of_sync = survey.members_on(&self.host).map(|member| member.out_of_sync()).sum();
            progress.remaining = progress.remaining.map(|own| own.max(out_of_sync));
            return Ok(Outcome::Waiting(progress));
        }

        match (is_complete, self.seen.is_empty()) {
            (false, _) => poll.wait(None, None),
            (true, true) => Err(survey.no_such_host(&self.host)),
            (true, false) => Ok(Outcome::Done),
        }
    }
}
