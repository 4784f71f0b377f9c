//! One step of one node: hands it an input, reports to the oracles, and carries out its effects.

use super::context::{Context, Said};
use super::event::Heard;
use super::machine::host::{Host, Process};
use super::machine::hosts::Hosts;
use super::machine::storage::{refused, writes_shown};
use super::machine::tree::SimTree;
use super::machine::votes::Promise;
use super::probes::merkle::sums_told;
use crate::action::{Deed, in_full};
use crate::digest::content_hash;
use crate::keys::KeyFacts;
use crate::oracle::{Seen, Written, tells_of_epochs};
use quorate_core::cluster::ClusterState;
use quorate_core::io::effect::{
    ChainNotice, ClientResponse, ClockNotice, ConfigLogNotice, ConfigurationNotice, CoordinatorNotice, IdentityNotice,
    MembershipNotice, Notice, Outcome,
};
use quorate_core::io::message::{Body, ConfigLogMessage, Message, RepairMessage};
use quorate_core::io::storage_op::{Done, Step, StoreOp, StoreOutcome};
use quorate_core::types::id::{CallId, Key, NodeId, StoreToken};

use quorate_core::types::row::{RowKind, RowValue};
use quorate_core::types::time::{Instant, Now};
use quorate_core::types::version::{Actor, Content, Record, Sibling, Stamped, Summary};
use quorate_core::{Effect, Effects, Input, Standing};
use quorate_traces::names::Blob;
use quorate_traces::{FaultKind, NodeTrace};
use std::collections::VecDeque;

type Ended = VecDeque<(StoreToken, StoreOutcome)>;

impl Hosts {
    /// Hands an input to a node and carries out its effects, including the results of reads that complete immediately.
    pub(crate) fn feed(&mut self, cx: &mut Context, node: usize, input: Input) {
        let mut ended = Ended::new();
        let mut lives = self.turn(cx, node, input, &mut ended);
        loop {
            let Some(running) = self.all[node].running().filter(|_| lives) else { return };
            let Some((token, outcome)) = ended.pop_front() else { break };
            let synced = running.store.synced();
            lives = self.turn(cx, node, Input::Stored { token, outcome, synced }, &mut ended);
        }
        self.seal(cx, node);
        self.wake_later(cx, node);
        self.note_reached(cx, node);
    }

    /// Handles one input. Returns `false` if the node crashed during it, or a property was violated.
    fn turn(&mut self, cx: &mut Context, node: usize, input: Input, ended: &mut Ended) -> bool {
        let mut effects = std::mem::take(&mut self.effects);
        let read = self.all[node].clock.read(cx.now);
        let told_of_epochs = tells_of_epochs(&input);
        let (compared, beat) = (sums_told(&input), beat_told(&input));
        let told_at = match &input {
            // Messages from a node that has left are refused, so their clock is not adopted.
            Input::Message { from, message } if !is_about_identity(message) && self.knows(node, *from) => {
                Some(message.clock)
            }
            _ => None,
        };
        self.handle(node, read, input, &mut effects);
        let fatal = match self.all[node].pending_crash {
            Some(_) => self.all[node].fatal_effects(effects.as_slice()),
            None => None,
        };
        self.watch(cx, node, read);
        if let Some(clock) = told_at.filter(|_| effects.as_slice().iter().any(is_deed)) {
            cx.see(Seen::Heard { node, read, clock });
        }
        let is_set_back =
            |effect: &Effect| matches!(effect, Effect::Notice(Notice::Clock(ClockNotice::SetBack { .. })));
        if effects.as_slice().iter().any(is_set_back) {
            cx.see(Seen::SetBack { node, read });
        }
        for effect in effects.drain().take(fatal.unwrap_or(usize::MAX)) {
            if let (true, Effect::Reply { call, response }) = (told_of_epochs, &effect) {
                let outcome = &response.outcome;
                cx.see(Seen::AnsweredForEpochs { node, call: call.sequence as usize, outcome });
            }
            if let (Some((asker, sums)), Effect::Send { message, .. }) = (&compared, &effect)
                && message.body == Body::Repair(RepairMessage::Equal)
            {
                self.check_equal(cx, node, *asker, sums);
            }
            if let Effect::Send { message: Message { body: Body::ConfigLog(said), .. }, .. } = &effect {
                cx.see(Seen::Voter { node, at: cx.now, read: read.monotonic, beat, said });
                self.check_promise(cx, node, &effect);
            }
            self.perform(cx, node, effect, ended);
        }
        self.effects = effects;
        if fatal.is_some() {
            self.crash_as_planned(cx, node);
        }
        fatal.is_none() && !cx.is_broken()
    }

    fn handle(&mut self, node: usize, read: Now, input: Input, effects: &mut Effects) {
        let Process::Up(running) = &mut self.all[node].process else {
            unreachable!("only a running node receives inputs")
        };
        match &mut self.recording {
            Some((recorded, trace)) if *recorded == node => {
                let trace = trace.get_or_insert_with(|| NodeTrace::new(&running.node, ""));
                running.node.handle(read, input.clone(), effects);
                trace.record(read, input, effects);
            }
            Some(_) | None => running.node.handle(read, input, effects),
        }
    }

    fn check_promise(&self, cx: &mut Context, node: usize, effect: &Effect) {
        let Some((promise, running)) = Promise::of(effect).zip(self.all[node].running()) else { return };
        if let Some(what) = promise.unkept(&running.node, running.store.tree()) {
            cx.see(Seen::Unkept { node, what });
        }
    }

    /// Returns whether `other` is a member in the view of `node`.
    fn knows(&self, node: usize, other: NodeId) -> bool {
        let cluster = self.all[node].cluster();
        cluster.is_some_and(|cluster| cluster.names(other))
    }

    /// Returns whether `node` is a replica of the key in its own view.
    fn is_home(&self, node: usize, facts: &KeyFacts) -> bool {
        let host = &self.all[node];
        let cluster = host.cluster();
        cluster.is_some_and(|cluster| cluster.replicas(facts.place.0, facts.place.1).home(host.id).is_some())
    }

    /// Runs the cheap checks that follow every input.
    fn watch(&mut self, cx: &mut Context, node: usize, read: Now) {
        let Some(running) = self.all[node].running() else { return };
        let (clock, standing) = (running.node.clock(), running.node.standing());
        if let Some(clock) = clock {
            cx.see(Seen::Clock { node, at: cx.now, read, clock });
        }
        if standing == Standing::Member && !self.all[node].was_member {
            self.all[node].was_member = true;
        }
    }

    fn perform(&mut self, cx: &mut Context, node: usize, effect: Effect, ended: &mut Ended) {
        match effect {
            Effect::Send { to, message } => {
                if let Body::Repair(RepairMessage::Compare { sums }) = &message.body {
                    self.compares(node, to, sums);
                }
                self.send(cx, node, to, &message);
            }
            Effect::Reply { call, response } => reply(cx, node, self.all[node].cluster(), call, response),
            Effect::Store { token, op } => self.store(cx, node, token, op, ended),
            Effect::Notice(notice) => self.notice(cx, node, notice),
        }
    }

    fn store(&mut self, cx: &mut Context, node: usize, token: StoreToken, op: StoreOp, ended: &mut Ended) {
        let (mut keys, mut writes, mut read) = (Vec::new(), Vec::new(), None);
        match &op {
            StoreOp::Apply { steps } => {
                for step in steps.iter() {
                    let written = written_key(cx, step);
                    if let Some((key, _)) =
                        written.as_ref().filter(|(key, _)| !self.is_home(node, &cx.keys[*key as usize]))
                    {
                        cx.see(Seen::Strays { node, key: *key as usize });
                    }
                    keys.push(written.as_ref().map(|(key, _)| *key));
                    writes.extend(written);
                    writes.extend(kept_keys(cx, step));
                    writes.extend(lost_keys(cx, self.all[node].tree(), step));
                }
            }
            StoreOp::Read { row } => {
                let key = (row.range.kind == RowKind::Data).then(|| cx.keys.number(&row.key));
                read = key.filter(|key| !cx.keys[*key].is_chained());
            }
            StoreOp::Scan { .. } => {}
        }
        cx.tell(|keys| {
            let name = |key: usize| keys[key].name.clone();
            let words = match (&op, read) {
                (StoreOp::Apply { .. }, _) if writes.is_empty() => "writes its metadata".to_owned(),
                (StoreOp::Apply { .. }, _) => {
                    let words = |(key, written): &(u32, Written)| match written {
                        Written::Joined(summary) => format!("merges {} {}", name(*key as usize), summary.newest()),
                        Written::Minted(version) => format!("assigns a dot for {} {version}", name(*key as usize)),
                        Written::Kept(summary) => {
                            format!("stores a hint for {} {}", name(*key as usize), summary.newest())
                        }
                        Written::Dropped => format!("deletes its hint for {}", name(*key as usize)),
                        Written::Vacated => format!("drops its replica of {}", name(*key as usize)),
                    };
                    writes.iter().map(words).collect::<Vec<_>>().join(", ")
                }
                (StoreOp::Read { .. }, Some(key)) => format!("reads {}", name(key)),
                (StoreOp::Read { .. } | StoreOp::Scan { .. }, _) => "reads rows".to_owned(),
            };
            Deed::by(node, words)
        });
        let Process::Up(running) = &mut self.all[node].process else { return };
        let outcome = running.store.submit(token, op);
        match &outcome {
            None => {
                running.keys_waiting.push_back(keys);
                cx.see(Seen::Logged { node, writes });
            }
            // An operation that completes before any batch is written is still only in the WAL's memory, unless it
            // changed nothing.
            Some(StoreOutcome::Applied { done, .. }) => {
                let is_idle = |done: &Done| matches!(done, Done::Merged { old, new } if old == new);
                if !done.iter().all(is_idle) {
                    cx.see(Seen::Logged { node, writes });
                }
                writes_shown(cx, node, &keys, done);
            }
            Some(StoreOutcome::Found { value }) => {
                if let Some(key) = read {
                    let record = value.as_ref().and_then(RowValue::record);
                    let held = record.map_or(Summary::ABSENT, Record::summary);
                    cx.see(Seen::Shown { node, key, held: &held });
                }
            }
            Some(StoreOutcome::Scanned { .. }) => {}
            Some(StoreOutcome::Failed { error }) => refused(cx, *error),
        }
        ended.extend(outcome.map(|outcome| (token, outcome)));
    }

    fn notice(&mut self, cx: &mut Context, node: usize, notice: Notice) {
        match notice {
            Notice::Mark(mark) => cx.mark_by(self.all[node].role(), mark),
            Notice::Identity(notice) => {
                if notice == IdentityNotice::Ready {
                    self.counts(cx, node);
                }
                identity_notice(cx, node, notice);
            }
            Notice::Coordinator(notice) => self.coordinator_notice(cx, node, notice),
            Notice::Configuration(notice) => self.configuration_notice(cx, node, &notice),
            Notice::ConfigLog(ConfigLogNotice::Leads { term, .. }) => {
                cx.mark("notice: a leader was elected");
                cx.see(Seen::Leads { node, generation: self.all[node].generation, term });
            }
            Notice::Clock(notice) => clock_notice(cx, &notice),
            // Coverage points report these.
            Notice::Hints(_) | Notice::Membership(MembershipNotice::Suspected { .. }) => {}
            Notice::Membership(
                found @ (MembershipNotice::Down { node: peer } | MembershipNotice::Alive { node: peer }),
            ) => {
                let is_gone = matches!(found, MembershipNotice::Down { .. });
                cx.see(Seen::Finds { at: cx.now, by: node, node: peer.0 as usize - 1, is_gone });
            }
            Notice::Chain(ChainNotice::Begun { .. }) => {}
            Notice::Chain(ChainNotice::Ordered { key, version, is_met, .. }) => {
                let words = if is_met {
                    "orders the update at the position"
                } else {
                    "finds a different value at the position"
                };
                cx.tell(|_| Deed::by(node, format!("{words} of {version}, {key:?}")));
            }
            Notice::Chain(ChainNotice::Committed { of, up_to }) => self.committed(cx, node, of, up_to),
            Notice::Chain(ChainNotice::AnsweredAlone { of }) => {
                cx.see(Seen::AnsweredAlone { node, place: (of.group, of.partition) });
            }
            Notice::Repair(notice) => self.compared(cx, node, notice),
            Notice::ClockRefused { .. } => {
                cx.mark("notice: a peer's clock was rejected");
                cx.mattered(FaultKind::ClockSkew);
            }
        }
    }

    fn coordinator_notice(&self, cx: &mut Context, node: usize, notice: CoordinatorNotice) {
        match notice {
            CoordinatorNotice::Begun { call, request } => {
                let op = cx.oracles.op_of_call(call.sequence as usize);
                cx.tell(|_| {
                    let request = Some(format!("{request:?}"));
                    Deed { request, op, ..Deed::by(node, "starts coordinating the request".to_owned()) }
                });
                cx.see(Seen::Taken { node, call: call.sequence as usize, counter: request.counter });
            }
            // The call joined an existing request, which already represents its operation.
            CoordinatorNotice::Joined { .. } => {}
            CoordinatorNotice::RepairedInBackground => {
                cx.mark_by(self.all[node].role(), "notice: a lagging replica is repaired in the background");
            }
            CoordinatorNotice::Forwarded { request, once } => {
                let generation = self.all[node].generation;
                cx.see(Seen::Forwarded { node, generation, counter: request.counter, once });
            }
            CoordinatorNotice::TakenOver { once, request } => {
                cx.see(Seen::TakenOver { node, counter: request.counter, once });
            }
            CoordinatorNotice::Chosen { request, key, version } => {
                let (generation, key) = (self.all[node].generation, number_of(cx, &key));
                cx.see(Seen::Chose { node, generation, counter: request.counter, key, version });
            }
            CoordinatorNotice::Withdrawn { request, version } => {
                cx.see(Seen::Withdrew { node, counter: request.counter, version });
            }
            CoordinatorNotice::PhaseDone { request, key, phase, summary, homes } => {
                let key = number_of(cx, &key);
                if cx.keys[key].register {
                    let repliers = self.lives(&homes);
                    let (by, repliers) = ((node, request.counter), &repliers[..]);
                    cx.see(Seen::PhaseDone { by, key, phase, summary, repliers });
                }
            }
        }
    }

    fn configuration_notice(&self, cx: &mut Context, node: usize, notice: &ConfigurationNotice) {
        match *notice {
            ConfigurationNotice::Configured { epoch } => {
                let cluster = self.all[node].cluster();
                let cluster = cluster.expect("a node that applied a change has a cluster state").settled();
                cx.see(Seen::Configured { node, cluster: &cluster });
                if let Some(last) = self.all[node].running().and_then(|running| running.node.last_entry()) {
                    cx.see(Seen::LogEnds { node, read: cluster.last_read(), last });
                }
                self.serves(cx, node, &cluster);
                cx.said.push(Said::Configured { node: node as u32, epoch, cluster });
            }
            // Information from peers runs ahead of the changes that this node has applied, and the service relies only
            // on those.
            ConfigurationNotice::Learned { .. }
            | ConfigurationNotice::Member { .. }
            | ConfigurationNotice::Gap { .. }
            | ConfigurationNotice::Unfit { .. } => {}
        }
    }

    /// Handles a node becoming a full member, and checks whether it did so on a rolled-back disk.
    fn counts(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running() else { return };
        let (Some(sender), Some(cluster)) = (running.node.sender(), running.node.cluster()) else { return };
        // Members that have left are not consulted, whatever they remember.
        let has_left = |id: &u32| cluster.member_row(NodeId(*id)).is_some_and(|row| !row.is_member());
        let members = self.all.len() - (1..=self.all.len() as u32).filter(has_left).count();
        let counted = self.witnesses.as_mut().and_then(|witnesses| witnesses.counts(node, sender.incarnation));
        if let Some((vouchers, told)) = counted {
            // Nor is a member that is unknown both to this node and to all peers that accepted it.
            let members = if cluster.epoch() >= told { members.min(cluster.members_len()) } else { members };
            if 2 * (vouchers + 1) > members {
                cx.deceived(node);
            } else {
                cx.see(Seen::CountsOnCopy { node, vouchers });
            }
        }
    }

    /// Returns each of these nodes with the incarnation whose replies count.
    fn lives(&self, homes: &[NodeId]) -> Vec<Actor> {
        let life = |&node: &NodeId| Actor { node, incarnation: self.all[node.0 as usize - 1].incarnation };
        homes.iter().map(life).collect()
    }

    pub(crate) fn wake(&mut self, cx: &mut Context, node: usize) {
        let now = cx.now;
        let Host { process: Process::Up(running), clock, .. } = &mut self.all[node] else { return };
        if running.wake.is_some_and(|wake| wake <= now) {
            running.wake = None;
        }
        let due = running.node.next_deadline().is_some_and(|deadline| clock.when(deadline, 0) <= now);
        if due {
            self.feed(cx, node, Input::Tick);
        } else {
            self.wake_later(cx, node);
        }
    }

    pub(crate) fn wake_later(&mut self, cx: &mut Context, node: usize) {
        let generation = self.all[node].generation;
        let Host { process: Process::Up(running), clock, .. } = &mut self.all[node] else { return };
        let Some(deadline) = running.node.next_deadline() else { return };
        let at = clock.when(deadline, cx.now);
        if running.wake.is_none_or(|wake| at < wake) {
            running.wake = Some(at);
            cx.at(at, node, super::event::Event::Wake { node: node as u32, generation });
        }
    }
}

/// If `input` is a Raft heartbeat, returns its send time on the leader's clock.
fn beat_told(input: &Input) -> Option<Instant> {
    let Input::Message { message, .. } = input else { return None };
    let Body::ConfigLog(ConfigLogMessage::Heartbeat { sent, .. }) = message.body else { return None };
    Some(sent)
}

fn is_about_identity(message: &Message) -> bool {
    matches!(message.body, Body::Identity(_))
}

/// Returns whether an effect is real work, rather than a notice or part of the identity handshake.
fn is_deed(effect: &Effect) -> bool {
    match effect {
        Effect::Send { message, .. } => !is_about_identity(message),
        Effect::Store { .. } | Effect::Reply { .. } => true,
        Effect::Notice(_) => false,
    }
}

/// Returns the key that a step writes and the effect on it, for the oracles.
fn written_key(cx: &mut Context, step: &Step) -> Option<(u32, Written)> {
    let (Step::Merge { row, .. } | Step::Mint { row, .. }) = step else { return None };
    if row.range.kind != RowKind::Data {
        return None;
    }
    let key = cx.keys.number(&row.key);
    if cx.keys[key].is_chained() {
        return None;
    }
    let written = match step {
        Step::Mint { put, .. } => {
            cx.see(Seen::Merges { key, version: put.version, content: content_hash(&put.content) });
            Written::Minted(put.version)
        }
        Step::Merge { record, .. } => {
            match record {
                // The tombstone of an expired value does not count as different content.
                Record::Stamped(Stamped { content: Content::Tombstone, expiry: Some(_), .. }) => {}
                Record::Stamped(Stamped { version, content, expiry: _ }) => {
                    cx.see(Seen::Merges { key, version: *version, content: content_hash(content) });
                }
                Record::Siblings(siblings) => {
                    for Sibling { version, value, ends: _ } in siblings.values() {
                        let content = content_hash(&Content::Value(value.clone()));
                        cx.see(Seen::Merges { key, version: *version, content });
                    }
                }
            }
            Written::Joined(record.summary())
        }
        Step::Put { .. }
        | Step::Delete { .. }
        | Step::DeleteRange { .. }
        | Step::Expire { .. }
        | Step::Settle { .. }
        | Step::Fact(_)
        | Step::WriteOff(_) => return None,
    };
    Some((key as u32, written))
}

/// Returns the effects of a step on hints and on dropped partitions.
fn kept_keys(cx: &Context, step: &Step) -> Vec<(u32, Written)> {
    match step {
        Step::Merge { row, record } if row.range.kind == RowKind::Hint => {
            vec![(cx.keys.number(&row.key) as u32, Written::Kept(record.summary()))]
        }
        Step::Mint { row, put } if row.range.kind == RowKind::Hint => {
            vec![(cx.keys.number(&row.key) as u32, Written::Kept(Summary::of_event(put.version)))]
        }
        Step::DeleteRange { range, .. } if range.kind == RowKind::Hint => {
            let lies_there = |key: &usize| cx.keys[*key].place == (range.group, range.partition);
            (0..cx.keys.len()).filter(lies_there).map(|key| (key as u32, Written::Dropped)).collect()
        }
        // The node is no longer a replica of the partition.
        Step::DeleteRange { range, .. } if range.kind == RowKind::Data => {
            let lies_there = |key: &usize| cx.keys[*key].place == (range.group, range.partition);
            (0..cx.keys.len()).filter(lies_there).map(|key| (key as u32, Written::Vacated)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the keys that a node writes off because it cannot read them.
fn lost_keys(cx: &Context, tree: &SimTree, step: &Step) -> Vec<(u32, Written)> {
    let Step::WriteOff(off) = step else { return Vec::new() };
    let keys = (0..cx.keys.len()).filter(|&key| off.partitions.contains(&cx.keys[key].place));
    keys.filter(|&key| tree.is_damaged(&cx.keys[key].row())).map(|key| (key as u32, Written::Vacated)).collect()
}

fn number_of(cx: &Context, key: &Key) -> usize {
    cx.keys.number(key.bytes())
}

fn identity_notice(cx: &mut Context, node: usize, notice: IdentityNotice) {
    match notice {
        IdentityNotice::Ready => cx.mark("notice: ready"),
        IdentityNotice::AsksIn { node, incarnation } => {
            cx.mark("notice: a node asks to join");
            cx.said.push(Said::AsksIn { node, incarnation });
        }
        IdentityNotice::PeerRefused { .. } => cx.mark("notice: a peer was refused"),
        IdentityNotice::Blank(reason) => {
            cx.mark("notice: a node is fenced");
            cx.see(Seen::StaysOut { node, reason });
        }
    }
}

fn clock_notice(cx: &mut Context, notice: &ClockNotice) {
    if let ClockNotice::Trust { is_trusted: false, .. } = notice {
        [FaultKind::ClockSkew, FaultKind::ClockStep].into_iter().for_each(|kind| cx.mattered(kind));
    }
}

/// Handles a node's reply to a call.
fn reply(cx: &mut Context, node: usize, cluster: Option<&ClusterState>, call: CallId, response: ClientResponse) {
    let number = call.sequence as usize;
    let op = cx.oracles.op_of_call(number);
    cx.tell(|_| {
        let said = match &response.outcome {
            Outcome::Values(values) => values.iter().map(|value| Blob(value.clone()).to_string()).collect(),
            outcome => vec![in_full(outcome)],
        };
        Deed { op, ..Deed::by(node, format!("answers {}", said.join(", "))) }
    });
    cx.see(Seen::Answered { node, call: number, response: &response, cluster });
    if op.is_some() {
        cx.said.push(Said::Answer { call: number as u32, heard: Heard::Response(Box::new(response)) });
    }
}
